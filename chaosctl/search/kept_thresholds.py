"""Which thresholds of a file still apply when `explore` replaces its faults.

Most thresholds were chosen for the faults of the file, so a correct system may miss them under more or longer faults.
But one that forbids damage altogether, such as `stale-reads == 0`, is an invariant, which no fault excuses.

A store in which the last writer wins never promised to keep the newer of two conflicting writes, and chosen faults
nearly always cause such a conflict. That loss would end each search before it reaches a bug, so it is accepted unless
the file asks about lost writes, or has faults of its own: `explore` must not pass what `run` fails.
"""

from chaosctl.analysis.checks import DURABILITY
from chaosctl.analysis.metrics import load
from chaosctl.experiment.model import Experiment, Threshold
from chaosctl.runner.subjects import subject_of

DUAL_LEADER_TIME = "dual-leader-time"
"""A second leader damages no data by itself. But a file that allows it no time at all states an invariant too."""

CONTINUOUS_UNITS = ("share", "s")
"""The other metrics of damage are counts, so a limit below 1 leaves them only 0."""


def for_chosen_faults(experiment: Experiment) -> Experiment:
    """Return the experiment with only the thresholds that forbid damage. It accepts the same losses."""
    kept = experiment.without_thresholds(kept=filter(forbids_damage, experiment.expect.thresholds))
    if not accepts_older_winners(experiment):
        return kept
    return kept.model_copy(update={"generated": kept.generated.model_copy(update={"accepts_older_winners": True})})


def accepts_older_winners(experiment: Experiment) -> bool:
    """Return whether a write may lose against an older one by design, and the file neither has faults nor asks."""
    expect = experiment.expect
    named = {*expect.checks, *expect.violates, *(threshold.metric for threshold in expect.thresholds)}
    subject = subject_of(experiment)
    if subject.pattern is None or experiment.faults or named & {DURABILITY, "lost-writes", "rpo"}:
        return False
    return "conflict" in subject.pattern.options(**subject.timeouts.node_options).why_writes_may_be_lost()


def forbids_damage(threshold: Threshold) -> bool:
    """Return whether a threshold allows no damage anywhere in a run. A phase or a side refers to the file's faults."""
    selectors = (threshold.side, threshold.region, threshold.fault, threshold.f, threshold.type)
    if threshold.phase != "all" or any(selectors):
        return False
    metric = load(threshold.metric)
    if not (metric.measures_damage or threshold.metric == DUAL_LEADER_TIME):
        return False
    _lowest, highest = threshold.allowed
    return highest <= 0 if metric.unit in CONTINUOUS_UNITS else highest < 1
