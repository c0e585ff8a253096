"""Tries all faults in one run, and sorts the trials that went wrong by their likely cause.

A trial is one request with one fault; `points.py` lists the faults. A symptom is what is wrong with the request's
effects, such as a payment that is missing or was made twice. A trial with a symptom is only a suspect, because all
trials share the servers. `explore.py` confirms it alone.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from chaosctl.checkers.check import count_text
from chaosctl.history.effects import Contract, Trace
from chaosctl.history.trials import Symptom, Trial, symptom_of
from chaosctl.runner.requests import MessageKind, Requests
from chaosctl.runner.trials import MAX_DRAWS, SAMPLES, Sample, Trials
from chaosctl.search.application.points import Candidate, Point, candidates_at, points_of
from chaosctl.search.explore import Breadth
from chaosctl.text import printable

MAX_NAMED_MESSAGES = 3

MILESTONE = 20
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
    title: str
    program: str
    is_healed: bool


@dataclass
class Suspect:
    """A trial that had a symptom, and the run times at which that was first and last seen."""

    candidate: Candidate
    symptom: Symptom
    first_ns: int
    last_ns: int
    is_healed: bool = False
    """The symptom went away. The work was late, or only a later fault brought it back."""

    @property
    def lasted_ns(self) -> int:
        return self.last_ns - self.first_ns

    @property
    def cause(self) -> Cause:
        # Work is lost where the fault is. But any program can repeat a message, and its consumer is to blame.
        program = "" if self.symptom.kind == "twice" else self.candidate.program
        # How far late work had come at a reading is chance.
        title = "" if self.is_healed else self.symptom.title
        return Cause(self.candidate.point.operation, title, program, self.is_healed)


class FaultSearch:
    """The state of a search. It stays valid if `run` is cancelled."""

    def __init__(self, contracts: Mapping[str, Contract], breadth: Breadth, progress: Progress) -> None:
        self.points: list[Point] = []
        self.planned: list[Candidate] = []
        self.trials: dict[Candidate, Trial] = {}
        self.not_tested: list[str] = []
        self._contracts = contracts
        self._breadth = breadth
        self._progress = progress
        self._suspects: dict[Candidate, Suspect] = {}
        self._announced: set[Cause] = set()
        self._unfollowed: list[str] = []
        self._why_stopped = "the search was interrupted"

    async def run(self, trials: Trials) -> None:
        """Plan the faults from the warm-up, and try them."""
        await self._plan(trials)
        self._progress.say(f"Trying {len(self.planned)} faults at {len(self.points)} messages.")
        for number, candidate in enumerate(self.planned, 1):
            if why := self._why_stop(trials):
                self._why_stopped = why
                break

            status = printable(f"{number} of {len(self.planned)}: {candidate}")
            if number % MILESTONE == 0:
                self._progress.say(status)
            else:
                self._progress.show(status)

            self.trials[candidate] = await trials.run(candidate.fault())
            self.review(trials.application.traces, trials.clock.now_ns())
        self._progress.say("Waiting for late work.")

    def review(self, traces: Sequence[Trace], now_ns: int) -> None:
        """Look at all trials again: a missing effect may have come since, and a duplicate too."""
        for candidate, trial in self.trials.items():
            if symptom := symptom_of(trial, traces, self._contracts):
                earlier = self._suspects.get(candidate)
                first_ns = earlier.first_ns if earlier and earlier.symptom.kind == symptom.kind else now_ns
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
        """Yield a sentence for all that should have been tested and was not."""
        if not self.planned:
            yield "No fault was tried."
        for service in self._unfollowed:
            yield f"{service} takes part in each request, but got no fault: none of its messages came every time."
        if left := len(self.planned) - len(self.trials):
            yield f"{count_text(left, 'fault')} did not run, because {self._why_stopped}."
        for candidate, trial in self.trials.items():
            if trial.missed:
                yield f"The message did not come again, even after a restart: {candidate}."

    async def _plan(self, trials: Trials) -> None:
        """Choose the points and their faults from requests without a fault, and list what that leaves out."""
        requests = trials.requests
        points: list[Point] = []
        seen: set[MessageKind] = set()
        involved: set[str] = set()
        for operation in trials.samples:
            for samples in await self._samples_by_outcome(trials, operation):
                points += [point for point in points_of(operation, samples, requests) if point not in points]
                seen.update(requests.kind_of(message) for sample in samples for message in sample)
                involved |= set.intersection(*(_active_services(sample, requests) for sample in samples))
        self.points = [point for point in points if point.commits or point.nth <= self._breadth.occurrences]
        self.planned = candidates_at(self.points, trials.plan)

        covered = {point.kind for point in points}
        self._leave_out("Messages that also occur without a request", requests.idle - covered)
        self._leave_out("Messages that only some requests cause", seen - covered - requests.idle)
        self._leave_out("Repeats beyond --occurrences", {point.kind for point in points if point not in self.points})
        ends = {end for kind in covered for end in (kind.source, kind.dest)}
        # A service that no request sets to work, such as a nightly job, is named but does not prevent a pass.
        self._unfollowed = sorted(involved - ends)
        if absent := [service for service in trials.plan.placement if service not in ends]:
            self.not_tested.append(f"Services in which no request could be followed: {', '.join(absent)}.")

    async def _samples_by_outcome(self, trials: Trials, operation: str) -> list[list[Sample]]:
        """Return groups of requests that took the same path. A compensation has messages that a success lacks."""
        groups = []
        for outcome, samples in (await trials.sample_outcomes(operation)).items():
            if len(samples) >= SAMPLES:
                groups.append(samples[:SAMPLES])
            else:
                self.not_tested.append(
                    f'The outcome "{outcome}" of {operation}, which {len(samples)} of {MAX_DRAWS} requests had '
                    "without a fault. To test its messages, let an operation cause it."
                )
        return groups or [trials.samples[operation]]

    def _leave_out(self, what: str, kinds: set[MessageKind]) -> None:
        """Add a sentence to `not_tested` that names the shortest of these messages."""
        if not kinds:
            return
        names = sorted(map(str, kinds), key=lambda name: (len(name), name))
        listed = names[:MAX_NAMED_MESSAGES]
        if len(names) > MAX_NAMED_MESSAGES:
            listed.append(f"and {len(names) - MAX_NAMED_MESSAGES} more")
        self.not_tested.append(f"{what}: {'; '.join(listed)}.")

    def _why_stop(self, trials: Trials) -> str:
        if trials.is_broken:
            return "even a restart did not repair the application"
        if len(self.trials) == self._breadth.limit:
            return "--limit was reached"
        if self._breadth.seconds is not None and trials.clock.now_ns() >= self._breadth.seconds * 1e9:
            return "--time was over"
        return ""

    def _announce(self, suspect: Suspect) -> None:
        if suspect.cause not in self._announced:
            self._announced.add(suspect.cause)
            word = "Late or lost" if suspect.symptom.kind == "incomplete" else "Found"
            text = f"{word} after {suspect.last_ns / 1e9:.0f} s: {suspect.symptom.title} Fault: {suspect.candidate}"
            self._progress.say(printable(text))


def _active_services(sample: Sample, requests: Requests) -> set[str]:
    """Return the senders and receivers of the messages that the idle application does not have."""
    kinds = {requests.kind_of(message) for message in sample} - requests.idle
    return {kind.source for kind in kinds} | {kind.dest for kind in kinds}
