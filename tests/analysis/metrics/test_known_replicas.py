"""Stale reads, lost writes and convergence time, against replicas whose contents the test knows at every moment.

The truth is when each write reaches each node. The reads are drawn afterwards, and return what has arrived by then.
Times are in ms.
"""

from math import inf
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import given, settings

from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.metrics.run_builder import END_MS, RunBuilder
from tests.analysis.metrics.truths import (
    NODES,
    PHASES,
    RANDOMS,
    REPAIR_MS,
    Partition,
    assert_thresholds_are_fair,
    measure,
)

pytestmark = pytest.mark.thorough

FINAL_MS = END_MS + 3000
MAX_LATENCY_MS = 20


class Write(NamedTuple):
    key: int
    value: int
    """Also the time at which it is sent, so the highest value wins in a register."""
    ended_ms: float
    outcome: str
    arrivals_ms: dict[str, float]


class Read(NamedTuple):
    node: str
    sent_ms: float
    missed: list[Write]


class Store:
    """Three replicas of sets or registers. n1 takes the writes, and a partition keeps them from n3."""

    def __init__(self, random: Random, workloads=("g-set", "set", "key-value"), *, may_lose: bool = True) -> None:
        self._random = random
        self.workload = random.choice(workloads)
        self.keys = range(1 if self.workload == "g-set" else 2)
        self.partition = Partition.draw(random)
        self.run = self.partition.add_to(RunBuilder(workload=self.workload))
        self._usual_lag_ms = random.choice([1, 30, 400])
        self._loss_ratio = random.choice([0, 0, 0.3]) if may_lose else 0

        # One write always meets the start of the partition.
        first_held_ms = self.partition.start_ms // 50 * 50 + 50
        times_ms = set(random.sample(range(0, END_MS - 500, 50), 10)) - {first_held_ms}
        self.writes = [self._write(at_ms, random.choice(["ok", "ok", "ok", "info", "fail"])) for at_ms in times_ms]
        self.writes.append(self._write(first_held_ms, "ok"))
        self.acknowledged = [write for write in self.writes if write.outcome == "ok"]

    def _write(self, at_ms: int, outcome: str) -> Write:
        random = self._random
        took_ms = random.uniform(1, MAX_LATENCY_MS)
        arrivals_ms = {node: at_ms + random.uniform(0.5, 1) * self._usual_lag_ms for node in NODES} | {"n1": at_ms}
        if self.partition.is_in("faults", at_ms):
            arrivals_ms["n3"] = self.partition.end_ms + random.uniform(1, 900)
        if random.random() < self._loss_ratio:
            arrivals_ms[random.choice(["n2", "n3"])] = inf
        if outcome == "fail":
            arrivals_ms = dict.fromkeys(NODES, inf)

        key = random.choice(self.keys)
        f = "write" if self.workload == "key-value" else "add"
        self.run.call(at_ms, took_ms, outcome, f=f, value=self._keyed(key, at_ms))
        return Write(key, at_ms, at_ms + took_ms, outcome, arrivals_ms)

    def _keyed(self, key: int, value: object) -> object:
        return value if self.workload == "g-set" else [key, value]

    def _arrived(self, node: str, key: int, at_ms: float) -> list[Write]:
        return sorted(write for write in self.writes if write.key == key and write.arrivals_ms[node] <= at_ms)

    def read(self, node: str, key: int, at_ms: float, **row) -> Read:
        """Add a read, and return it with the acknowledged writes that its response proves to be missing."""
        took_ms = self._random.uniform(1, MAX_LATENCY_MS)
        arrived = self._arrived(node, key, at_ms + self._random.uniform(0, took_ms))
        due = [write for write in self.acknowledged if write.key == key and write.ended_ms < at_ms]
        missed = [write for write in due if write not in arrived]
        value = [write.value for write in arrived]
        if self.workload == "key-value":
            value = max(value, default=None)
            if arrived:  # An indeterminate write may have taken effect after all others.
                missed = [write for write in missed if write.value > value and arrived[-1].outcome == "ok"]
        self.run.call(at_ms, took_ms, node=node, value=self._keyed(key, value), **row)
        return Read(node, at_ms, missed)

    def read_at_random(self) -> list[Read]:
        """Add reads and stray errors, also while the runner waits for the recovery after the grace period."""
        random = self._random
        for outcome in ("fail:connection-refused", "info:net-timeout"):
            self.run.call(random.uniform(0, END_MS), 300, outcome, node="n3", value=self._keyed(0, None))
        times_ms = [random.uniform(0, END_MS + 500) for _ in range(random.choice([5, 30, 90]))]
        return [self.read(random.choice(NODES), random.choice(self.keys), at_ms) for at_ms in times_ms]

    def read_everything(self, at_ms: float, **row) -> list[Read]:
        return [self.read(node, key, at_ms, **row) for node in NODES for key in self.keys]

    def report_versions(self) -> None:
        for write in self.writes:
            for node, at_ms in write.arrivals_ms.items():
                if at_ms < inf:
                    version = [each.value for each in self._arrived(node, write.key, at_ms)]
                    self.run.event(at_ms, node, "stored", key=write.key, version=version)

    def convergence_ms(self, phase: str) -> float:
        if self.partition.needs_repair and phase in ("all", "faults"):
            return inf
        lags = [(write.ended_ms, max(write.arrivals_ms.values())) for write in self.acknowledged]
        return self.partition.longest_part_ms(phase, lags)


@given(RANDOMS)
def test_each_stale_read_counts_for_its_phase_its_side_and_the_run(random):
    store = Store(random)
    store.read_everything(-100)
    reads = store.read_at_random()
    store.read_everything(FINAL_MS, final=True)

    expected = {}
    for read in reads:
        sides = [""]
        if store.partition.is_in("faults", read.sent_ms):
            sides.append("minority" if read.node == "n3" else "majority")
        for phase in PHASES:
            if store.partition.is_in(phase, read.sent_ms):
                for side in sides:
                    stale, total = expected.get((phase, side), (0, 0))
                    expected[phase, side] = stale + bool(read.missed), total + 1
    values = measure(store.run, "stale-reads").values_of("stale-reads")
    assert {(each.phase, each.side): (round(each.value * each.samples), each.samples) for each in values} == expected


@given(RANDOMS)
def test_each_lost_write_counts_for_its_phase_and_the_run(random):
    store = Store(random)
    for write in store.writes:  # Some arrive only between two rounds of final reads.
        if write.outcome == "ok" and random.random() < 0.3:
            write.arrivals_ms["n2"] = FINAL_MS - 500
        elif random.random() < 0.3:
            write.arrivals_ms.update(n2=inf, n3=inf)
    store.read_at_random()
    store.read_everything(FINAL_MS - 1000, final=True)
    finals = store.read_everything(FINAL_MS, final=True)
    lost = [write for write in store.acknowledged if sum(write in read.missed for read in finals) >= 2]

    metrics = measure(store.run, "lost-writes")
    # A write that two of three nodes return is not lost, but the node that lacks it still fails the check.
    assert (judge_check("durability", store.run.recording).result == "fail") == any(read.missed for read in finals)
    for phase in PHASES:
        measured = metrics.find("lost-writes", phase=phase)
        assert measured.value == sum(store.partition.is_in(phase, write.ended_ms) for write in lost)
        assert measured.samples == len(store.acknowledged)
        assert store.workload == "key-value" or not measured.is_lower_bound


@given(RANDOMS)
def test_no_threshold_misjudges_the_convergence_time(random):
    store = Store(random, ["g-set", "set"])
    reads = store.read_at_random() + store.read_everything(FINAL_MS, final=True)
    has_versions = store.workload == "set" and random.random() < 0.5
    if has_versions:
        store.report_versions()

    metrics = measure(store.run, "convergence-time")
    seen_lags = [(write.ended_ms, read.sent_ms) for read in reads for write in read.missed]
    for phase in PHASES:
        measured = metrics.find("convergence-time", phase=phase)
        assert 1000 * measured.value == pytest.approx(store.partition.longest_part_ms(phase, seen_lags), abs=1e-3)
        if seen_lags or has_versions:
            assert_thresholds_are_fair(store.run, metrics, store.convergence_ms(phase), phase)
        else:  # A linearizable store could have given this very recording.
            assert (measured.bounds, measured.is_lower_bound) == ([], False)


@settings(max_examples=30)
@given(RANDOMS)
def test_the_bounds_of_the_convergence_time_are_one_read_apart(random):
    store = Store(random, ["g-set"], may_lose=False)
    for at_ms in range(0, END_MS, 100):
        store.read_everything(at_ms)
    store.run.call(END_MS - 20, 1, f="add", value=-1)  # Only the final reads follow it, and they come much later.
    store.writes.append(Write(0, -1, END_MS - 19, "ok", dict.fromkeys(NODES, END_MS - 20)))
    store.read_everything(FINAL_MS, final=True)

    for measured in measure(store.run, "convergence-time").values_of("convergence-time"):
        assert measured.is_lower_bound == (store.convergence_ms(measured.phase) == inf)
        assert 1000 * (measured.upper_bound - measured.value) <= 100 + MAX_LATENCY_MS


@given(RANDOMS)
def test_versions_bound_the_convergence_time_however_rare_the_reads_are(random):
    written_ms = random.randint(100, 3000)
    lag_ms = random.randint(20, 3000)
    run = RunBuilder(workload="set").call(written_ms - 5, 5, f="add", value=[0, 1])
    for node, at_ms in (("n1", written_ms - 1), ("n2", written_ms + 10), ("n3", written_ms + lag_ms)):
        run.event(0, node, "stored", key=0, version=0).event(at_ms, node, "stored", key=0, version=1)
        run.call(REPAIR_MS, 1, node=node, value=[0, [1]])
    assert measure(run, "convergence-time").find("convergence-time").bounds == [0, lag_ms / 1000]
