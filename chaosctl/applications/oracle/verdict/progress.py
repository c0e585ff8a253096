"""How much of its plan has a search carried out?

A planned trial may never run, as when the time is over. Or it runs but its fault is not injected, as when the message
at which the fault waits does not come.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.applications.records.exploration import Search, TriedRequest
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.records.warm_up import KnownRequest, WarmUp


def gaps_of_unfinished_scenarios(trials: Sequence[Trial]) -> Iterator[str]:
    """Yield one gap for each reason why the scenario's assertions have no result in some trials."""
    names = [trial.name for trial in trials if trial.scenario.has_timed_out]
    if names:
        yield (
            f"The scenario timed out before its assertions in {count_text(len(names), 'trial')}, while chaosctl held a "
            "response. Raise or remove the timeout of the scenario's HTTP client. "
            f"The first such trial: {names[0]}."
        )
    # An outage explains the error, and is a symptom of its own.
    names = [trial.name for trial in trials if trial.scenario.is_inconclusive and not trial.outage]
    if names:
        yield (
            f"The scenario failed in {count_text(len(names), 'trial')}, after one of its later writes got a server "
            "error. The fault may have caused that error. "
            f"The first such trial: {names[0]}."
        )


class PlanProgress:
    """The plan of a search beside its recorded trials."""

    def __init__(self, search: Search, trials: list[Trial]) -> None:
        self._search = search
        self._trials = trials
        self._by_name = {trial.name: trial for trial in trials}

    def tried_count(self) -> int:
        """Return how many trials have happened."""
        return sum(not trial.not_injected_reason for trial in self._trials)

    def by_request(self, warm_up: WarmUp) -> list[TriedRequest]:
        """Return for each request of the plan how many faults and races it got, and how many trials are left."""
        rows = {request.name: TriedRequest(name=request.name) for request in warm_up.requests}
        planned = set()
        for entry in self._search.plan:
            trial = self._by_name.get(entry.name)
            requests = rows.keys() & set(entry.fault.requests)
            planned |= requests
            for request in requests:
                if trial is None:
                    rows[request].left += 1
                elif trial.not_injected_reason:
                    continue
                elif trial.race:
                    rows[request].races += 1
                else:
                    rows[request].faults += 1
        return [row for name, row in rows.items() if name in planned]

    def not_tried_by_reason(self) -> dict[str, list[str]]:
        """Return the names of the planned trials that did not happen, by the reason.

        A race `is_serialized` if the program made its second request wait. Such a race is left out if its fallback,
        which holds an earlier message, has taken its place in the plan.
        """
        planned = {entry.name for entry in self._search.plan}
        names_by_reason = defaultdict(list)
        for entry in self._search.plan:
            trial = self._by_name.get(entry.name)
            if trial is None:
                names_by_reason[self._why_not_run()].append(entry.name)
                continue
            is_replaced = trial.injection.is_serialized and entry.fallback and entry.fallback.name in planned
            if trial.not_injected_reason and not is_replaced:
                names_by_reason[f"could not be injected: {trial.not_injected_reason}"].append(entry.name)
        return dict(names_by_reason)

    def pairs_not_raced(self, tested: list[KnownRequest]) -> Iterator[str]:
        """Yield each pair of requests for which no race could be planned, or for which none was injected."""
        why_by_pair = {}
        for request in tested:
            # The neighbours are the next requests of the scenario. `why` is empty if a race with them is possible.
            for other, why in request.neighbours.items():
                if why:
                    why_by_pair[request.name, other] = why

        races = [trial for trial in self._trials if trial.race]
        raced_or_listed = {frozenset(trial.requests) for trial in races if not trial.not_injected_reason}
        for trial in races:
            pair = frozenset(trial.requests)
            # A search that has stopped early may have another race of the pair among the trials that it left.
            if pair not in raced_or_listed and not self._search.why_stopped:
                raced_or_listed.add(pair)
                first, second = trial.requests
                why_by_pair[first, second] = trial.not_injected_reason

        for (first, second), why in why_by_pair.items():
            rival = "itself" if first == second else second
            yield f"{first} could not be raced with {rival}: {why}."

    # The gaps, which prevent a pass.

    def gaps_of_unfinished_plan(self) -> Iterator[str]:
        """Yield a gap if a part of the plan is left, or if nothing at all was tested."""
        left_count = sum(entry.name not in self._by_name for entry in self._search.plan)
        if left_count:
            yield f"{count_text(left_count, 'trial')} {self._why_not_run()}."
        elif not (self._search.plan or self._search.why_stopped):
            yield "No trial was planned: chaosctl saw no request that changes data. Add such a request to the scenario."
        elif all(trial.not_injected_reason for trial in self._by_name.values()):
            yield "No trial was run."

    def gaps_of_missed_faults(self) -> Iterator[str]:
        """Yield a gap for each commit, race or failover that the plan `covers`, if none of its trials was injected.

        Several trials may cover one commit, such as a reset and a crash at it. One of them is enough.
        """
        required = []
        for entry in self._search.plan:
            if entry.covers and entry.name in self._by_name:
                required.append((entry, self._by_name[entry.name]))
        covered = set()
        for entry, trial in required:
            # A race also counts as covered if the program made the second request wait, and so prevents that race.
            if not trial.not_injected_reason or trial.injection.is_serialized:
                covered.add(entry.covers)
        reported = set()
        for entry, trial in required:
            if entry.covers not in covered and entry.covers not in reported:
                reported.add(entry.covers)  # One sentence is enough for all its trials.
                yield f"A trial was not injected: {entry.name}. The reason: {trial.not_injected_reason}."

    def gaps_of_read_errors(self) -> Iterator[str]:
        for trial in self._trials:
            if trial.observation.read_error:
                yield f"The changes could not be read: {trial.observation.read_error}"

    def _why_not_run(self) -> str:
        return f"did not run, because {self._search.why_stopped or 'instances of the application were lost'}"
