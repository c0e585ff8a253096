"""What the tests with a generated truth share: faults with known phases, and the judgement of a measured time.

Times are in ms, as in `RunBuilder`. A wait that would never have ended has the length `inf`.
"""

from math import inf
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import strategies as st

from chaosctl.analysis.metrics import load
from chaosctl.analysis.metrics.metric import Observed
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from chaosctl.recording.files.measurements import MeasuredMetric, RunMetrics
from tests.analysis.metrics.run_builder import END_MS, GRACE_MS, RunBuilder

REPAIR_MS = END_MS - GRACE_MS
NODES = ("n1", "n2", "n3")
PHASES = ("all", "before", "faults", "after")

RANDOMS = st.integers(0, 2**32).map(Random)
"""A recording takes hundreds of draws, which cost far less from a seed than from Hypothesis."""


class Partition(NamedTuple):
    """The time in which n3 is isolated. If it ends at `REPAIR_MS`, the file has given it no end."""

    start_ms: int
    end_ms: int

    @classmethod
    def draw(cls, random: Random) -> "Partition":
        start_ms = random.randint(500, 5000)
        return cls(start_ms, random.choice([REPAIR_MS, start_ms + 300, start_ms + 2500]))

    @property
    def needs_repair(self) -> bool:
        return self.end_ms == REPAIR_MS

    def add_to(self, run: RunBuilder) -> RunBuilder:
        """Add the partition, and a harmless fault that overlaps it."""
        run.fault(*self, "partition", groups=[["n1", "n2"], ["n3"]], is_cut_short=self.needs_repair)
        return run.fault(self.start_ms + 50, self.start_ms + 200, "delay", targets=["n2"])

    def span_of(self, phase: str) -> tuple[float, float]:
        return {"all": (0, inf), "before": (0, self.start_ms), "faults": self, "after": (self.end_ms, inf)}[phase]

    def is_in(self, phase: str, at_ms: float) -> bool:
        start_ms, end_ms = self.span_of(phase)
        return start_ms <= at_ms < end_ms

    def longest_part_ms(self, phase: str, waits: list[tuple[float, float]]) -> float:
        start_ms, end_ms = self.span_of(phase)
        return max([0, *(min(end, end_ms) - max(start, start_ms) for start, end in waits)])


def measure(run: RunBuilder, name: str) -> RunMetrics:
    """Put the rows in order, as a recorder would have them, and measure one metric."""
    recording = run.recording
    recording.events.sort(key=lambda row: row.time)
    recording.faults.sort(key=lambda row: row.time)
    for index, row in enumerate(recording.operations):
        row.index = index
    metric = load(name)
    return RunMetrics({name: MeasuredMetric(unit=metric.unit, values=metric.measure(Observed(recording)))})


def assert_time(measured, expected_ms: float, *, is_lower_bound: bool) -> None:
    assert (1000 * measured.value, measured.is_lower_bound) == (pytest.approx(expected_ms, abs=1e-3), is_lower_bound)


def assert_thresholds_are_fair(run: RunBuilder, metrics: RunMetrics, truth_ms: float, phase: str = "all") -> None:
    """A `max` just below the truth must not pass, and one just above it must not fail."""
    [name] = metrics
    truth_s = min(truth_ms, 10 * END_MS) / 1000
    for limit_s, wrong_result in ((truth_s - 1e-4, "pass"), (truth_s + 1e-4, "fail")):
        if limit_s > 0:
            [judged] = judge_thresholds([Threshold(metric=name, phase=phase, max=limit_s)], metrics, run.recording)
            assert judged.result != wrong_result, f"{phase}: the truth is {truth_s} s, but {judged.why}"
