"""Try all faults in one run of an application, and group the trials that went wrong by their likely cause.

A *trial* is one request with one fault. For example, the worker crashes just as it commits the payment of an order.
Afterwards the order has two payments: that is the trial's *symptom*. The trial is still only a *suspect*, because all
trials share the servers, and an earlier one may be to blame. `confirmation.py` later repeats it in a run of its own.

One bug usually shows in many trials, such as in every crash between the payment and its acknowledgement. So the
suspects are grouped by `Cause`, and each group is reported once.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.effects import Trace
from chaosctl.analysis.history.trials import Symptom, TrialRecord, symptom_of
from chaosctl.runner.application.application import contracts_of
from chaosctl.runner.drivers.trials import Trials
from chaosctl.runner.plan import Plan
from chaosctl.search.application.candidates import Candidate
from chaosctl.search.application.selection import FaultSelection
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S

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
    symptom_title: str | None
    """None if the symptom has gone away."""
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
        return Cause(self.candidate.site.operation, title, program, self.is_healed)


class FaultSearch:
    """The state of a search. It stays valid if `run` is cancelled."""

    def __init__(self, plan: Plan, options: ExploreOptions, progress: Progress) -> None:
        self.selection = FaultSelection(plan, options.occurrences)
        self.finished_trials: dict[Candidate, TrialRecord] = {}
        self._contracts = contracts_of(plan.experiment)
        self._options = options
        self._progress = progress
        self._suspects: dict[Candidate, Suspect] = {}
        self._announced_causes: set[Cause] = set()
        self._why_stopped = "the search was interrupted"

    async def run(self, runner: Trials) -> None:
        """Select the faults, and try them one by one."""
        await self.selection.select(runner)
        candidates = self.selection.candidates
        self._progress.say(f"Trying {len(candidates)} faults at {len(self.selection.sites)} messages.")
        for number, candidate in enumerate(candidates, 1):
            if why := self._reason_to_stop(runner):
                self._why_stopped = why
                break

            status = printable(f"{number} of {len(candidates)}: {candidate}")
            if number % TRIALS_PER_LOG_LINE == 0:
                self._progress.say(status)
            else:
                self._progress.show(status)

            self.finished_trials[candidate] = await runner.run_trial(candidate.as_fault())
            self.update_suspects(runner.application.traces, runner.clock.now_ns())
        self._progress.say("Waiting for late work.")

    def update_suspects(self, traces: Sequence[Trace], now_ns: int) -> None:
        """Look for symptoms in `traces`, the effects found so far for each request, and announce each new cause.

        This looks at the earlier trials too, because a missing effect or a duplicate may have arrived since.
        """
        for candidate, trial in self.finished_trials.items():
            if symptom := symptom_of(trial, traces, self._contracts):
                earlier = self._suspects.get(candidate)
                first_ns = now_ns
                if earlier is not None and earlier.symptom.kind == symptom.kind:
                    first_ns = earlier.first_ns
                self._suspects[candidate] = Suspect(candidate, symptom, first_ns, now_ns)
                self._announce_if_new(self._suspects[candidate])
            elif candidate in self._suspects:
                self._suspects[candidate].is_healed = True

    def suspect_groups(self) -> list[list[Suspect]]:
        """Return the suspects by cause. In each group, the symptom that lasted longest comes first."""
        suspects = sorted(self._suspects.values(), key=lambda suspect: (suspect.is_healed, -suspect.lasted_ns))
        groups: defaultdict[Cause, list[Suspect]] = defaultdict(list)
        for suspect in suspects:
            groups[suspect.cause].append(suspect)
        return list(groups.values())

    def gaps(self) -> Iterator[str]:
        """Yield a sentence for everything that should have been tested and was not. Any gap prevents a pass."""
        if not self.selection.candidates:
            yield "No fault was tried."
        for service in self.selection.missed_services:
            yield f"{service} takes part in each request, but got no fault: none of its messages came every time."
        if untried := len(self.selection.candidates) - len(self.finished_trials):
            yield f"{count_text(untried, 'fault')} did not run, because {self._why_stopped}."
        for candidate, trial in self.finished_trials.items():
            if trial.missed:
                yield f"The message did not come again, even after a restart: {candidate}."

    def _reason_to_stop(self, runner: Trials) -> str | None:
        if runner.is_broken:
            return "even a restart did not repair the application"
        if len(self.finished_trials) == self._options.limit:
            return "--limit was reached"
        if self._options.seconds is not None and runner.clock.now_ns() >= self._options.seconds * NS_PER_S:
            return "--time was over"
        return None

    def _announce_if_new(self, suspect: Suspect) -> None:
        if suspect.cause not in self._announced_causes:
            self._announced_causes.add(suspect.cause)
            heading = "Late or lost" if suspect.symptom.kind == "incomplete" else "Found"
            elapsed_s = suspect.last_ns / NS_PER_S
            text = f"{heading} after {elapsed_s:.0f} s: {suspect.symptom.title} Fault: {suspect.candidate}"
            self._progress.say(printable(text))
