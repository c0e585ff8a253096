"""Select the faults that the search of an application will try, and note what they leave untested.

The runner has sent each operation a few times without a fault, and has kept the messages of each request as a sample.
`sites.py` finds the messages that all samples share, and `candidates.py` the faults for each. A message that only some
samples have gets no fault, and the report says so.
"""

from chaosctl.runner.drivers.trial_client import MessageKind, TrialClient
from chaosctl.runner.drivers.trials import MAX_OUTCOME_ATTEMPTS, SAMPLE_COUNT, Sample, Trials
from chaosctl.runner.plan import Plan
from chaosctl.search.application.candidates import Candidate, list_candidates
from chaosctl.search.application.sites import Site, find_sites

MAX_NAMED_MESSAGES = 3
"""How many untested messages a note names."""


class FaultSelection:
    """The faults to try, and what they leave out. It is empty until `select` has run."""

    def __init__(self, plan: Plan, max_occurrences: int) -> None:
        self.sites: list[Site] = []
        self.candidates: list[Candidate] = []
        self.untested_notes: list[str] = []
        """Sentences on what is left out by design. They do not prevent a pass."""
        self.missed_services: list[str] = []
        """Services that take part in every request, and yet have no site. They do prevent a pass."""
        self._plan = plan
        self._max_occurrences = max_occurrences

    async def select(self, runner: Trials) -> None:
        """Fill in the selection. This may send further requests, to sample each way in which an operation can end."""
        client = runner.client
        all_sites: list[Site] = []
        sampled_kinds: set[MessageKind] = set()
        always_active_services: set[str] = set()
        for operation in runner.samples:
            for samples in await self._sample_each_outcome(runner, operation):
                all_sites += [site for site in find_sites(operation, samples, client) if site not in all_sites]
                sampled_kinds.update(client.kind_of(message) for sample in samples for message in sample)
                always_active_services |= set.intersection(*(_active_services(sample, client) for sample in samples))

        # A request may repeat a message many times. `--occurrences` limits the repeats that get faults, except commits.
        self.sites = [site for site in all_sites if site.commits or site.nth <= self._max_occurrences]
        self.candidates = list_candidates(self.sites, self._plan)

        covered_kinds = {site.message for site in all_sites}
        repeated_kinds = {site.message for site in all_sites if site not in self.sites}
        self._note_untested("Messages that also occur without a request", client.background_kinds - covered_kinds)
        self._note_untested(
            "Messages that only some requests cause", sampled_kinds - covered_kinds - client.background_kinds
        )
        self._note_untested("Repeats beyond --occurrences", repeated_kinds)

        covered_services = _services_of(covered_kinds)
        self.missed_services = sorted(always_active_services - covered_services)
        if uncovered := [service for service in self._plan.subject.placement if service not in covered_services]:
            self.untested_notes.append(f"Services in which no request could be followed: {', '.join(uncovered)}.")

    async def _sample_each_outcome(self, runner: Trials, operation: str) -> list[list[Sample]]:
        """Return the samples of an operation, in one group for each way in which it can end.

        For example, an order may end as paid or as refunded. Only the second has the messages of the refund. If we
        mixed the two, those messages would not be in every sample, and would get no faults.
        """
        groups = []
        for outcome, samples in (await runner.sample_outcomes(operation)).items():
            if len(samples) >= SAMPLE_COUNT:
                groups.append(samples[:SAMPLE_COUNT])
            else:
                self.untested_notes.append(
                    f'The outcome "{outcome}" of {operation}, which {len(samples)} of {MAX_OUTCOME_ATTEMPTS} requests '
                    "had without a fault. To test its messages, let an operation cause it."
                )
        if not groups:  # The operation has only one outcome, or none of its outcomes came often enough.
            return [runner.samples[operation]]
        return groups

    def _note_untested(self, heading: str, kinds: set[MessageKind]) -> None:
        """Add a note that names the shortest of these messages."""
        if not kinds:
            return
        names = sorted(map(str, kinds), key=lambda name: (len(name), name))
        listed = names[:MAX_NAMED_MESSAGES]
        if len(names) > MAX_NAMED_MESSAGES:
            listed.append(f"and {len(names) - MAX_NAMED_MESSAGES} more")
        self.untested_notes.append(f"{heading}: {'; '.join(listed)}.")


def _active_services(sample: Sample, client: TrialClient) -> set[str]:
    """Return the services that do more during a sample than in the idle application."""
    return _services_of({client.kind_of(message) for message in sample} - client.background_kinds)


def _services_of(kinds: set[MessageKind]) -> set[str]:
    return {kind.source for kind in kinds} | {kind.dest for kind in kinds}
