"""The metric `rpo`, against losses that the test draws before the load around them. Times are in ms."""

from math import inf
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import given, settings

from chaosctl.analysis.metrics.recovery_point import SkippedTime, recovery_point_of
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.analysis.metrics.truths import RANDOMS, assert_thresholds_are_fair, measure

REQUESTS = 60
"""The length of a run in requests, so that it costs the same at every rate."""

ASYNCHRONOUS = {"failover": "The standby is behind."}


class Loss(NamedTuple):
    """What n1 commits in this time is lost."""

    start_ms: float
    end_ms: float


class Standby:
    """n1 is the primary until a fault, and n2 from soon after it. In a split brain, both take writes meanwhile."""

    def __init__(self, random: Random, *, is_split: bool, lag_in_requests: float, workload: str = "") -> None:
        self._random = random
        self.workload = workload or random.choice(["set", "key-value"])
        self.interval_ms = 1000 / random.choice([0.5, 2, 10, 50])
        self.end_ms = round(REQUESTS * self.interval_ms) + 2000
        self.fault_ms = random.uniform(25, 30) * self.interval_ms
        self.promoted_ms = self.fault_ms + random.uniform(1, 4) * self.interval_ms
        self.healed_ms = self.fault_ms + random.uniform(10, 20) * self.interval_ms
        lost_from_ms = self.fault_ms - lag_in_requests * self.interval_ms
        self.loss = Loss(lost_from_ms, self.healed_ms if is_split else self.fault_ms)
        self.kept: dict[int, list[int]] = {}
        self.lost_count = 0

        self.run = RunBuilder(2, workload=self.workload, end_ms=self.end_ms, loss_trade_offs=ASYNCHRONOUS)
        self.run.event(0, "n1", "became_leader", term=1).event(self.promoted_ms, "n2", "became_leader", term=2)
        if is_split:
            self.run.fault(self.fault_ms, self.healed_ms, "partition", groups=[["n1"], ["n2"]])
        else:
            self.run.fault(self.fault_ms, self.healed_ms, targets=["n1"])
            self.run.event(0, "n1", "ready", role="runner").event(self.fault_ms, "n1", "killed", role="runner")
        for value in range(1, REQUESTS):
            self._write((value + random.uniform(-0.4, 0.4)) * self.interval_ms, value)
        self._read_finally()
        self.metrics = measure(self.run, "rpo")

    def _write(self, at_ms: float, value: int) -> None:
        """Every second write overwrites one key. The others have their own keys, as canaries do."""
        node = self._random.choice(["n1", "n2"])
        key = value if value % 2 and self.workload == "key-value" else 0
        took_ms = self._random.uniform(0.5, 2)
        committed_ms = at_ms + self._random.uniform(0, took_ms)
        values = self.kept.setdefault(key, [])
        outcome = "ok"
        if committed_ms < self.fault_ms:
            node = "n1"
        if node == "n1" and self.loss.start_ms <= committed_ms < self.loss.end_ms:
            self.lost_count += 1
        elif self.fault_ms <= committed_ms < (self.healed_ms if node == "n1" else self.promoted_ms):
            outcome = "fail:connection-refused"
        else:
            values.append(value)
        f = "write" if self.workload == "key-value" else "add"
        self.run.call(at_ms, took_ms, outcome, node=node, f=f, value=[key, value])

    def _read_finally(self) -> None:
        for key, values in self.kept.items():
            shown = max(values, default=None) if self.workload == "key-value" else values
            for node in ("n1", "n2"):
                self.run.call(self.end_ms + 3000, 1, node=node, value=[key, shown], final=True)

    @property
    def truth_s(self) -> float:
        return (self.loss.end_ms - self.loss.start_ms) / 1000

    def judge(self, limit_s: float) -> str:
        [judged] = judge_thresholds([Threshold(metric="rpo", max=limit_s)], self.metrics, self.run.recording)
        return judged.result


@pytest.mark.thorough
@settings(max_examples=40)
@given(RANDOMS)
def test_the_bounds_contain_the_true_loss_and_are_a_few_requests_apart(random):
    is_split = random.random() < 0.5
    store = Standby(random, is_split=is_split, lag_in_requests=random.choice([0.3, 1, 5, 20]))
    low_s, high_s, is_all_data = recovery_point_of(store.run.recording)
    assert low_s <= store.truth_s <= high_s
    assert not is_all_data
    assert_thresholds_are_fair(store.run, store.metrics, 1000 * store.truth_s)
    assert store.judge(0) != "pass"
    if not is_split:
        assert high_s - low_s < 6 * store.interval_ms / 1000


@settings(max_examples=15)
@given(RANDOMS)
def test_one_lost_write_misses_a_limit_of_zero_and_none_by_luck_does_not_meet_it(random):
    store = Standby(random, is_split=False, lag_in_requests=0.5, workload="set")
    assert store.judge(0) == ("fail" if store.lost_count else "unknown")


@settings(max_examples=10)
@given(RANDOMS)
def test_only_losses_that_go_on_grow_with_the_skipped_time(random):
    is_split = random.random() < 0.5
    store = Standby(random, is_split=is_split, lag_in_requests=5)
    steady_ns = round(store.promoted_ms * MS), round(store.healed_ms * MS)
    low_s, high_s, _ = recovery_point_of(store.run.recording, SkippedTime(steady_ns, seconds=3600))
    assert low_s <= store.truth_s + (3600 if is_split else 0) <= high_s
    assert is_split or high_s < 3600


def test_a_split_brain_loses_the_skipped_time_for_certain():
    store = Standby(Random(1), is_split=True, lag_in_requests=0, workload="set")
    steady_ns = round(store.promoted_ms * MS), round(store.healed_ms * MS)
    assert recovery_point_of(store.run.recording, SkippedTime(steady_ns, seconds=3600)).low_s > 3600


def adds(lost_seconds, *faults_ms, **info):
    """Return a run with an add at each second from 1 to 7, of which some are lost."""
    run = RunBuilder(1, workload="set", **info)
    for start_ms, end_ms in faults_ms:
        run.fault(start_ms, end_ms, targets=["n1"])
    for second in range(1, 8):
        run.call(1000 * second, 10, f="add", value=[0, second])
    run.call(13_000, 1, value=[0, sorted({*range(1, 8)} - {*lost_seconds})], final=True)
    return run, measure(run, "rpo")


@pytest.mark.parametrize(
    ("lost_seconds", "faults_ms", "low_s"),
    [
        ([], [(3500, 3600)], 0),
        ([3], [(3500, 3600)], 0.49),
        ([2, 3, 6], [(3500, 3600), (6500, 6600)], 1.49),
        ([2, 3, 4, 5], [(3500, 3600), (5500, 5600)], 3.49),
        ([2, 4], [(5500, 5600)], 1.99),
    ],
    ids=["none", "one write", "two faults", "a harmless fault in between", "only some of the data"],
)
def test_the_worst_fault_counts(lost_seconds, faults_ms, low_s):
    _run, metrics = adds(lost_seconds, *faults_ms)
    assert metrics.value("rpo") == pytest.approx(low_s)


def test_a_design_that_loses_nothing_by_design_meets_a_limit_of_zero():
    run, metrics = adds([], (3500, 3600))
    [judged] = judge_thresholds([Threshold(metric="rpo", max=0)], metrics, run.recording)
    assert judged.result == "pass"


@pytest.mark.parametrize(("lag_s", "result"), [(2.0, "fail"), (5.0, "unknown")])
def test_all_data_is_lost_unless_the_run_was_younger_than_the_lag(lag_s, result):
    run, metrics = adds([1, 2, 3, 4], (4500, 4600), durations_s={"lag": lag_s})
    [judged] = judge_thresholds([Threshold(metric="rpo", max=1e9)], metrics, run.recording)
    assert judged.result == result
    assert recovery_point_of(run.recording)[1:] == (inf, result == "fail")
