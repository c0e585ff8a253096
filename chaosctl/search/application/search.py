"""Try all faults in one run of an application, and group the trials that went wrong by their likely cause.

A *trial* is one request with one fault. The search first plans its trials from *samples*, the messages of requests
without a fault. Each message that all samples share is a *point*, and each fault at a point is a *candidate*.

A request should have *effects*, such as a payment. A *symptom* is what is wrong after a trial, such as a payment that
is missing or was made twice. A trial with a symptom is only a *suspect*: all trials share the servers, so another trial
may be to blame. `explore.py` later repeats it in a run of its own.

The search also lists what it has not tested. `gaps` prevent a pass, and the notes in `not_tested` do not.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from chaosctl.checkers.evidence import count_text
from chaosctl.history.effects import Contract, Trace
from chaosctl.history.trials import Symptom, TrialRecord, symptom_of
from chaosctl.runner.requests import MessageKind, TrialClient
from chaosctl.runner.trials import MAX_OUTCOME_ATTEMPTS, SAMPLE_COUNT, Sample, Trials
from chaosctl.search.application.points import Candidate, Point, candidates_at, points_of
from chaosctl.search.explore import ExploreOptions
from chaosctl.text import printable
from chaosctl.units import NS_PER_S

MAX_NAMED_MESSAGES = 3

TRIALS_PER_LOG_LINE = 20
"""Progress is printed after this many trials, for logs without a terminal."""


class Progress(Protocol):
    """Tells the user how far the search is."""

    def show(self, text: str) -> None:
        """Replace the status line."""

    def say(self, text: str) -> None:
        """Print a line that stays."""


class Cause(NamedTuple):
    """What the trials of one bug probably share."""

    operation: str
    title: str | None
    """The symptom in words. None if it has gone away."""
    program: str | None
    """The service that had to cope with the fault. None if an effect happened twice."""
    is_healed: bool


@dataclass
class Suspect:
    """A trial that had a symptom, and the run times at which that was first and last seen."""

    candidate: Candidate
    symptom: Symptom
    first_ns: int
    last_ns: int
    is_healed: bool = False
    """Whether the symptom has gone away. The work was merely late, or it was stuck until a later fault freed it."""

    @property
    def lasted_ns(self) -> int:
        return self.last_ns - self.first_ns

    @property
    def cause(self) -> Cause:
        """The key by which suspects are grouped. It leaves out details that would split one bug into many groups."""
        # If work is lost, the bug is in the program that the fault hit. A duplicate is different: a fault in any
        # program can cause a message to be sent again. The bug is then in the one consumer that does not notice.
        program = None if self.symptom.kind == "twice" else self.candidate.program
        # The title of late work names the effects that were missing when we happened to look. That differs by chance.
        title = None if self.is_healed else self.symptom.title
        return Cause(self.candidate.point.operation, title, program, self.is_healed)


class FaultSearch:
    """The state of a search. It stays valid if `run` is cancelled."""

    def __init__(self, contracts: Mapping[str, Contract], options: ExploreOptions, progress: Progress) -> None:
        self.points: list[Point] = []
        self.planned: list[Candidate] = []
        self.trials: dict[Candidate, TrialRecord] = {}
        self.not_tested: list[str] = []
        """Sentences on what the search leaves out by design. Unlike `gaps`, they do not prevent a pass."""
        self._contracts = contracts
        self._options = options
        self._progress = progress
        self._suspects: dict[Candidate, Suspect] = {}
        self._announced_causes: set[Cause] = set()
        self._services_without_faults: list[str] = []
        self._why_stopped = "the search was interrupted"

    async def run(self, trials: Trials) -> None:
        """Plan the faults from the samples that `trials` has taken, and try them one by one."""
        await self._plan(trials)
        self._progress.say(f"Trying {len(self.planned)} faults at {len(self.points)} messages.")
        for number, candidate in enumerate(self.planned, 1):
            if why := self._reason_to_stop(trials):
                self._why_stopped = why
                break

            status = printable(f"{number} of {len(self.planned)}: {candidate}")
            if number % TRIALS_PER_LOG_LINE == 0:
                self._progress.say(status)
            else:
                self._progress.show(status)

            self.trials[candidate] = await trials.run(candidate.fault())
            self.review(trials.application.traces, trials.clock.now_ns())
        self._progress.say("Waiting for late work.")

    def review(self, traces: Sequence[Trace], now_ns: int) -> None:
        """Update the suspects from `traces`, the effects found so far for each request.

        This looks at the earlier trials too, because a missing effect or a duplicate may have arrived since.
        """
        for candidate, trial in self.trials.items():
            if symptom := symptom_of(trial, traces, self._contracts):
                earlier = self._suspects.get(candidate)
                first_ns = now_ns
                if earlier is not None and earlier.symptom.kind == symptom.kind:
                    first_ns = earlier.first_ns
                self._suspects[candidate] = Suspect(candidate, symptom, first_ns, now_ns)
                self._announce(self._suspects[candidate])
            elif candidate in self._suspects:
                self._suspects[candidate].is_healed = True

    def groups(self) -> list[list[Suspect]]:
        """Return the suspects by cause. In each group, the symptom that lasted longest comes first."""
        groups: defaultdict[Cause, list[Suspect]] = defaultdict(list)
        for suspect in sorted(self._suspects.values(), key=lambda suspect: (suspect.is_healed, -suspect.lasted_ns)):
            groups[suspect.cause].append(suspect)
        return list(groups.values())

    def gaps(self) -> Iterator[str]:
        """Yield a sentence for everything that should have been tested and was not."""
        if not self.planned:
            yield "No fault was tried."
        for service in self._services_without_faults:
            yield f"{service} takes part in each request, but got no fault: none of its messages came every time."
        if untried := len(self.planned) - len(self.trials):
            yield f"{count_text(untried, 'fault')} did not run, because {self._why_stopped}."
        for candidate, trial in self.trials.items():
            if trial.missed:
                yield f"The message did not come again, even after a restart: {candidate}."

    async def _plan(self, trials: Trials) -> None:
        """Choose the points and their faults from requests without a fault, and list what that leaves out."""
        requests = trials.requests
        points: list[Point] = []
        seen_kinds: set[MessageKind] = set()  # The messages that occur in at least one sample.
        active_services: set[str] = set()  # The services that take part in every sample of some outcome.
        for operation in trials.samples:
            for samples in await self._samples_by_outcome(trials, operation):
                points += [point for point in points_of(operation, samples, requests) if point not in points]
                seen_kinds.update(requests.kind_of(message) for sample in samples for message in sample)
                active_services |= set.intersection(*(_active_services(sample, requests) for sample in samples))

        # A request may repeat a message many times. `--occurrences` limits the repeats that get faults, except commits.
        self.points = [point for point in points if point.commits or point.nth <= self._options.occurrences]
        self.planned = candidates_at(self.points, trials.plan)

        covered_kinds = {point.kind for point in points}
        self._note_untested("Messages that also occur without a request", requests.idle - covered_kinds)
        self._note_untested("Messages that only some requests cause", seen_kinds - covered_kinds - requests.idle)
        repeated_kinds = {point.kind for point in points if point not in self.points}
        self._note_untested("Repeats beyond --occurrences", repeated_kinds)

        # A service may have no point at all. If it takes part in every request, we should have tested it, and that is
        # a gap. If it does not, like a nightly job, it only gets a note.
        covered_services = {end for kind in covered_kinds for end in (kind.source, kind.dest)}
        self._services_without_faults = sorted(active_services - covered_services)
        if unfollowed := [service for service in trials.plan.placement if service not in covered_services]:
            self.not_tested.append(f"Services in which no request could be followed: {', '.join(unfollowed)}.")

    async def _samples_by_outcome(self, trials: Trials, operation: str) -> list[list[Sample]]:
        """Return the samples of an operation, in one group for each way in which it can end.

        For example, an order may end as paid or as refunded. Only the second has the messages of the refund. If we
        mixed the two, those messages would not be in every sample, and would get no faults.
        """
        groups = []
        for outcome, samples in (await trials.sample_outcomes(operation)).items():
            if len(samples) >= SAMPLE_COUNT:
                groups.append(samples[:SAMPLE_COUNT])
            else:
                self.not_tested.append(
                    f'The outcome "{outcome}" of {operation}, which {len(samples)} of {MAX_OUTCOME_ATTEMPTS} requests '
                    "had without a fault. To test its messages, let an operation cause it."
                )
        if not groups:  # The operation has only one outcome, or none of its outcomes came often enough.
            return [trials.samples[operation]]
        return groups

    def _note_untested(self, heading: str, kinds: set[MessageKind]) -> None:
        """Add a sentence to `not_tested` that names the shortest of these messages."""
        if not kinds:
            return
        names = sorted(map(str, kinds), key=lambda name: (len(name), name))
        listed = names[:MAX_NAMED_MESSAGES]
        if len(names) > MAX_NAMED_MESSAGES:
            listed.append(f"and {len(names) - MAX_NAMED_MESSAGES} more")
        self.not_tested.append(f"{heading}: {'; '.join(listed)}.")

    def _reason_to_stop(self, trials: Trials) -> str | None:
        if trials.is_broken:
            return "even a restart did not repair the application"
        if len(self.trials) == self._options.limit:
            return "--limit was reached"
        if self._options.seconds is not None and trials.clock.now_ns() >= self._options.seconds * NS_PER_S:
            return "--time was over"
        return None

    def _announce(self, suspect: Suspect) -> None:
        if suspect.cause not in self._announced_causes:
            self._announced_causes.add(suspect.cause)
            heading = "Late or lost" if suspect.symptom.kind == "incomplete" else "Found"
            elapsed_s = suspect.last_ns / NS_PER_S
            text = f"{heading} after {elapsed_s:.0f} s: {suspect.symptom.title} Fault: {suspect.candidate}"
            self._progress.say(printable(text))


def _active_services(sample: Sample, requests: TrialClient) -> set[str]:
    """Return the senders and receivers of the messages that the idle application does not have."""
    kinds = {requests.kind_of(message) for message in sample} - requests.idle
    return {kind.source for kind in kinds} | {kind.dest for kind in kinds}
