"""What the shrinkers of simulations and of real systems share: their budget, their starting point and their result."""

import math
import time
from collections.abc import Collection
from dataclasses import dataclass, field

from chaosctl.experiment.model import Experiment
from chaosctl.recording.files.search_documents import RunSize
from chaosctl.recording.files.verdict_document import Evidence, VerdictDocument
from chaosctl.runner.plan import make_plan

MAX_FACTS = 7
"""How many pieces of evidence we keep per check. We keep the last pieces, because they show the outcome."""

WORK_PER_S = 30_000
"""About how many units of simulated work (`shrinker.py`) one core does in a second."""


@dataclass(frozen=True)
class Budget:
    """Shrinking stops when any bound is reached."""

    runs: float = math.inf
    seconds: float = math.inf
    work: float = 100 * WORK_PER_S
    """Bounds each stage of shrinking a simulation. Unlike `seconds`, it gives the same result on every machine."""


class BudgetSpentError(Exception):
    """Stops the shrinker when its runs or its seconds are used up."""


@dataclass
class ShrinkResult:
    """The smallest failing experiment so far."""

    original: Experiment
    experiment: Experiment
    violated: frozenset[str]
    """The checks and metrics that `experiment` fails."""
    verdict: VerdictDocument
    """That of its run."""
    evidence: tuple[Evidence, ...] = ()
    runs: int = 1
    started_s: float = field(default_factory=time.perf_counter)
    wall_s: float = 0.0
    is_cut_short: bool = False
    """Whether the budget or Ctrl-C ended the search, so that a smaller experiment may exist."""

    sizes: tuple[RunSize, RunSize] | None = None
    """In simulation, the sizes of the original run and of the smallest one."""
    is_regression_test: bool = False
    """In simulation, whether the experiment has all that a correct system needs to pass it (`regression.py`)."""

    confirmed: int | None = None
    """How many of the confirmation runs failed in the same way. None in simulation."""
    confirmation_runs: int = 0

    @property
    def progress(self) -> str:
        """One line for the progress display."""
        return f"{self.experiment.name}: shrinking, {self.runs:,} runs, {self.wall_s:.0f} s"

    def count_run(self, budget: Budget) -> None:
        """Count a run that is about to begin. Raises BudgetSpentError if the budget has no room for it."""
        self.wall_s = time.perf_counter() - self.started_s
        if self.runs >= budget.runs or self.wall_s > budget.seconds:
            raise BudgetSpentError
        self.runs += 1


def starting_point(experiment: Experiment, violated: Collection[str]) -> Experiment:
    """Return the experiment with which shrinking begins.

    Most files leave the grace period to a default, but only a value in the experiment can shrink, so we write it in. We
    also remove the thresholds that were met, because they are no part of the failure.
    """
    missed = [threshold for threshold in experiment.expect.thresholds if threshold.metric in violated]
    grace_s = make_plan(experiment, experiment.seed or 0).grace_s
    return experiment.without_thresholds(kept=missed).model_copy(update={"grace": grace_s})


def evidence_of(verdict: VerdictDocument) -> tuple[Evidence, ...]:
    failed = [check for check in verdict.checks.values() if check.result == "fail"]
    return tuple(piece for check in failed for piece in check.evidence[-MAX_FACTS:])
