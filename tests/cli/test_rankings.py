"""Each ranking of designs in docs/guide/ holds under the condition that the guide gives for it.

A table shows one network and one disk, so its order may be an accident of these. Here the guide's experiments run again
with links and disks that are ten times faster and slower, and the expected order comes from counting round trips and
syncs. test_results.py checks the tables themselves.
"""

from collections import Counter
from typing import NamedTuple

import pytest

from chaosctl.recording.calls import workload_calls
from chaosctl.support.units import NS_PER_MS


class Hardware(NamedTuple):
    link_ms: float
    sync_ms: float

    @property
    def trip_ms(self) -> float:
        return 2 * self.link_ms

    def __str__(self) -> str:
        return f"link-{self.link_ms}ms-sync-{self.sync_ms}ms"


HARDWARE = [Hardware(0.1, 1), Hardware(10, 1), Hardware(1, 0.1), Hardware(1, 10)]
COORDINATED = ("two-phase-commit", "tcc", "saga")
WITH_MESSAGES = ("transactional-message", "outbox")
EARLY = ("faults[0].at=200ms", "duration=700ms")
"""Shortens the crash of a participant to what the tests look at."""


def on_all_hardware(test):
    return pytest.mark.conformance(pytest.mark.parametrize("hardware", HARDWARE, ids=str)(test))


@pytest.fixture
def run(simulate, hardware):
    """Simulate an experiment on the test's hardware. Its default timers do not grow, so they decide no order."""

    def on_hardware(experiment, *overrides):
        speeds = [f"network.latency={hardware.link_ms}ms", f"disk.sync={hardware.sync_ms}ms"]
        return simulate(experiment, overrides=[*speeds, "network.timeout_factor=1", *overrides])

    return on_hardware


# Transactions.


def lone_transfer_ms(run, hardware, pattern):
    """Return the latency of a transfer that meets no other, and takes the longest way through the nodes."""
    interval_ms = 20 * (hardware.link_ms + hardware.sync_ms)
    load = [f"workload.rate={1000 / interval_ms}", f"duration={20 * interval_ms}ms"]
    calls = workload_calls(run("transfers/contention", f"system.pattern={pattern}", *load).finished.recording)
    latencies = Counter(round(call.latency_ns / NS_PER_MS, 3) for call in calls)
    return max(ms for ms, count in latencies.items() if count > 1)  # Waiting for another transfer takes a random time.


@pytest.mark.thorough
@pytest.mark.parametrize(("hardware", "winner"), [(Hardware(0.25, 1), "xa"), (Hardware(2.5, 1), "tcc")], ids=str)
def test_tcc_beats_xa_only_if_a_round_trip_takes_longer_than_two_syncs(run, hardware, winner):
    xa_ms, tcc_ms = (lone_transfer_ms(run, hardware, pattern) for pattern in ("two-phase-commit", "tcc"))
    assert winner == ("tcc" if tcc_ms < xa_ms else "xa")
    assert xa_ms - tcc_ms == pytest.approx(hardware.trip_ms - 2 * hardware.sync_ms)


@on_all_hardware
def test_a_transfer_waits_for_the_round_trips_and_syncs_that_the_guide_counts(run, hardware):
    """So the outbox is the fastest on any hardware, and XA takes twice as long. One round trip is the client's."""
    counts = {
        "two-phase-commit": (4, 2),
        "tcc": (3, 4),
        "saga": (3, 4),
        "transactional-message": (3, 2),
        "outbox": (2, 1),
    }
    for pattern, (trips, syncs) in counts.items():
        expected_ms = trips * hardware.trip_ms + syncs * hardware.sync_ms
        assert lone_transfer_ms(run, hardware, pattern) == pytest.approx(expected_ms), pattern


@on_all_hardware
def test_messages_are_more_available_while_a_participant_is_down(run):
    def availability(pattern):
        finished = run("transfers/participant-crash", f"system.pattern={pattern}", "workload.options.audits=0", *EARLY)
        return finished.metric("availability", phase="faults")

    assert min(map(availability, WITH_MESSAGES)) > max(map(availability, COORDINATED))


@on_all_hardware
def test_two_phases_show_fewer_half_transfers_while_a_participant_is_down(run):
    xa, tcc, *others = (
        run("transfers/participant-crash", f"system.pattern={pattern}", *EARLY).metric(
            "fractured-reads", phase="faults"
        )
        for pattern in (*COORDINATED, *WITH_MESSAGES)
    )
    assert max(xa, tcc) < min(others)


@on_all_hardware
def test_a_hot_row_serves_one_transfer_for_each_time_that_it_is_locked(run, hardware):
    def throughput(pattern, hot, *overrides):
        load = ["workload.clients=4", f"duration={120 * (hardware.link_ms + hardware.sync_ms)}ms"]
        contention = [f"workload.options.hotspot={hot}", "system.options.lock_timeout=1s"]
        return run("transfers/contention", f"system.pattern={pattern}", *load, *contention, *overrides).metric(
            "throughput"
        )

    xa = throughput("two-phase-commit", 1, "system.options.vote_timeout=1s")
    assert xa == pytest.approx(1000 / (3 * hardware.trip_ms + 3 * hardware.sync_ms), rel=0.1)

    for pattern, syncs_under_lock in (("tcc", 2), ("outbox", 1)):
        spread, hot = throughput(pattern, 0), throughput(pattern, 1)
        limit = 1000 / (syncs_under_lock * hardware.sync_ms)
        assert xa < hot < 1.02 * limit, pattern
        if spread < limit / 2:
            assert hot > 0.8 * spread, pattern


# Leaders.


@on_all_hardware
def test_a_hot_standby_saves_the_start_and_waits_for_two_copies_of_each_task(run, hardware):
    hot, cold, manual = (
        run(f"leader-workers/{name}", "workload.rate=10") for name in ("hot-automatic", "cold-automatic", "hot-manual")
    )
    start_s, operator_s, suspect_s = 0.2, 0.8, 0.25
    assert cold.metric("failover-time") - hot.metric("failover-time") >= start_s
    assert manual.metric("failover-time") - hot.metric("failover-time") == pytest.approx(
        operator_s - suspect_s, abs=0.05
    )

    slower_ms = hot.metric("latency-p50", phase="before") - cold.metric("latency-p50", phase="before")
    assert slower_ms == pytest.approx(2 * (hardware.trip_ms + hardware.sync_ms), abs=hardware.sync_ms)


@on_all_hardware
def test_workers_help_only_up_to_the_limit_of_the_leader(run):
    two, four, many = (
        run("leader-workers/bottleneck", f"system.nodes={2 + workers}", "duration=1s").metric("throughput")
        for workers in (2, 4, 16)
    )
    assert four == pytest.approx(2 * two, rel=0.1)
    assert four < many <= 1.02 * 500


@on_all_hardware
def test_an_election_adds_a_few_round_trips_and_syncs_to_the_timeout(run, hardware):
    step_s = (hardware.trip_ms + hardware.sync_ms) / 1000
    renewal_s = max(0.02, 2 * step_s)  # A holder gives up a request for the lease when the next one is due.
    short = ["duration=2s", "grace=0s", "workload.rate=10"]
    failovers_s = [run(f"failover/{name}", *short).metric("failover-time") for name in ("raft", "bully", "ring")]
    failovers_s.append(
        run("failover/lease", *short, f"system.options.renewal_interval={renewal_s}s").metric("failover-time")
    )
    timeout_s, waiting_for_the_crashed_s = 0.2, 0.05
    assert timeout_s - renewal_s <= min(failovers_s)
    assert max(failovers_s) <= timeout_s + waiting_for_the_crashed_s + 5 * step_s


@on_all_hardware
def test_the_majority_rule_costs_the_larger_side_little(run, hardware):
    without_s, with_rule_s = (
        run(f"split-brain/{name}").metric("downtime", side="majority") for name in ("no-quorum", "majority-quorum")
    )
    assert with_rule_s == pytest.approx(without_s, abs=0.02 + 2 * (hardware.trip_ms + hardware.sync_ms) / 1000)


# Replication.


@on_all_hardware
def test_consensus_answers_a_round_trip_later_and_sends_three_messages_to_each_follower(run, hardware):
    paxos, single, eventual = (
        run(f"cap/{store}", "faults=[]", "duration=2s", "workload.rate=40", "expect.thresholds=[]")
        for store in ("multi-paxos", "single", "eventual")
    )
    for store in (single, eventual):
        assert paxos.metric("latency-p50") >= store.metric("latency-p50") + 0.99 * hardware.trip_ms
    followers = 4
    assert paxos.metric("messages-per-operation") > single.metric("messages-per-operation") + 3 * followers


@on_all_hardware
def test_smaller_quorums_answer_sooner(run):
    one, two = (
        run("quorum-register/r1-w1", f"system.options.r={size}", f"system.options.w={size}", "workload.rate=20")
        for size in (1, 2)
    )
    assert one.metric("latency-p50") < two.metric("latency-p50")


@on_all_hardware
def test_splitting_limits_a_crash_and_replicas_hide_it(run):
    together, split, replicated = (
        run(f"base/{name}", "workload.rate=40").metric("availability", phase="faults")
        for name in ("monolith", "microservices", "replicated")
    )
    assert together < 0.05 < split < 0.95 < replicated


@pytest.mark.conformance
@pytest.mark.parametrize("hardware", [Hardware(10, 1), Hardware(1, 10)], ids=str)
def test_more_replicas_serve_less_if_the_leader_is_busy(run):
    """Only slower hardware could take the place of the leader's processor as the bottleneck."""
    three, five = (
        run("capacity/leader-limit", f"system.nodes={nodes}", "workload.clients=24", "duration=6s").metric("throughput")
        for nodes in (3, 5)
    )
    assert five / three == pytest.approx((3 * 3 - 2 + 1 / 3) / (3 * 5 - 2 + 1 / 5), rel=0.15)


@pytest.mark.conformance
@pytest.mark.parametrize(("scale", "sync_ms"), [(0.1, 1), (10, 1), (1, 0.1), (1, 10)])
def test_surviving_a_region_costs_the_round_trip_to_the_next_one(simulate, scale, sync_ms):
    trips_ms = {"us.eu": 80, "us.asia": 150, "eu.asia": 220}
    overrides = [f"network.round_trips.{pair}={scale * trip_ms}ms" for pair, trip_ms in trips_ms.items()]
    overrides += [f"disk.sync={sync_ms}ms", "workload.timeout=10s", "workload.rate=5", "workload.regions=['us']"]
    overrides += [
        "system.options={election_timeout_min='10s'}",
        "faults=[{kind='operator',command='campaign',target='n1'}]",
    ]
    at_home_ms, spread_ms = (
        simulate(f"regions/{placement}", overrides=overrides).metric("latency-p50") for placement in ("3-1-1", "2-2-1")
    )
    within_region_ms = 2
    assert spread_ms - at_home_ms >= scale * 80 - 2 * within_region_ms - sync_ms
