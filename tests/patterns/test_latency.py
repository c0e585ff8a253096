"""Without faults, latency is a sum of round trips and disk syncs, whatever the timers of a pattern are.

A client that waits for the next heartbeat or poll would make a comparison of two patterns one of their timers. So each
pattern runs with short timers and with timers that are five times longer, and both runs must give the count by hand.
"""

import typing
from collections import defaultdict

import pytest

from chaosctl.analysis.history.calls import workload_calls
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.support.units import NS_PER_MS

HOP = 10
"""Milliseconds for one message."""
TRIP = 2 * HOP
SYNC = 1
CLIENT = TRIP
"""From the client to its node and back."""
FORWARD = TRIP
"""From a follower to the leader and back."""
TASK = 10
"""What a worker needs for one task, by default."""

# The rate is no divisor of any timer, so that operations arrive at all moments between two heartbeats.
NO_FAULTS = f"""
name = "no-faults"
duration = "10s"
seed = 1
network.latency = "{HOP}ms"
disk.sync = "{SYNC}ms"
workload = {{ rate = 5.3, timeout = "3s" }}
system = {{ pattern = "single", nodes = 3 }}
"""


def with_leader(at_leader: int) -> set[int]:
    """Return the latencies at the leader and at a follower, which forwards the request."""
    return {at_leader, FORWARD + at_leader}


# The leader writes to its own disk first, and then sends to the backup.
PRIMARY_BACKUP = {"read": with_leader(CLIENT + TRIP), "write": with_leader(CLIENT + SYNC + TRIP + SYNC)}
# The leader writes to its own disk while the followers write to theirs.
REPLICATED = with_leader(CLIENT + TRIP + SYNC)
CONFIRMED = with_leader(CLIENT + TRIP)
LOCAL_READ = with_leader(CLIENT)
LOCAL_WRITE = with_leader(CLIENT + SYNC)
# The leader saves the assignment and the result, each on its own disk and then on the standby's.
TASK_AT_LEADER = CLIENT + 2 * (SYNC + TRIP + SYNC) + (TRIP + TASK + SYNC)
# One node after the other does its work, all prepare at once, and the manager logs the decision.
WORK_THEN_VOTES = {CLIENT + nodes * TRIP + (TRIP + SYNC) + SYNC for nodes in (1, 2)}
# The coordinator logs the beginning, asks one node after the other, and logs the outcome.
STEP_BY_STEP = {CLIENT + SYNC + nodes * (TRIP + SYNC) + SYNC for nodes in (1, 2)}

HAND_COUNTS: dict[str, dict[str, set[int]]] = {
    "single": {"read": LOCAL_READ, "write": LOCAL_WRITE},
    "txn-store": {"txn": LOCAL_READ | LOCAL_WRITE},
    "primary-backup": PRIMARY_BACKUP,
    "no-partition": PRIMARY_BACKUP,
    # Every node asks a majority, and then writes to one. What a read writes back is on disk already.
    "quorum-register": {"read": {CLIENT + 2 * TRIP}, "write": {CLIENT + 2 * TRIP + SYNC}},
    "eventual": {"read": {CLIENT}, "write": {CLIENT + SYNC}},
    "multi-paxos": {"read": REPLICATED, "write": REPLICATED},
    "raft": {"read": CONFIRMED, "write": REPLICATED},
    # All but the first few proposals find the value chosen. The decision has a test of its own below.
    "paxos": {"propose": {CLIENT}},
    "raft-election": {"who-leads": CONFIRMED},
    "bully": {"who-leads": CONFIRMED},
    "ring": {"who-leads": with_leader(CLIENT + 3 * HOP)},  # Once around the ring.
    "lease": {"work": with_leader(CLIENT + TRIP + SYNC)},  # The holder writes to the resource.
    "failure-detector": {"suspects": {CLIENT}},
    # A worker needs one more sync if its deletion of an earlier result is not on disk yet.
    "leader-workers": {"task": with_leader(TASK_AT_LEADER) | with_leader(TASK_AT_LEADER + SYNC)},
    "split-brain": {"balance": CONFIRMED, "deposit": REPLICATED, "withdraw": REPLICATED},
    "orders": {"browse": {CLIENT}, "track": {CLIENT}, "order": {CLIENT + SYNC}},
    # A transfer changes accounts on one node, or on two.
    "two-phase-commit": {"transfer": WORK_THEN_VOTES, "audit": {CLIENT}},
    "tcc": {"transfer": STEP_BY_STEP, "audit": {CLIENT}},
    "saga": {"transfer": STEP_BY_STEP, "audit": {CLIENT}},
    # These answer when the payer's node has committed. Before that, a half message for another node goes to the broker.
    "message-transaction": {"transfer": LOCAL_WRITE | with_leader(CLIENT + (TRIP + SYNC) + SYNC), "audit": {CLIENT}},
    "outbox": {"transfer": LOCAL_WRITE, "audit": {CLIENT}},
}
"""By pattern and operation: the latencies in milliseconds."""


def timers_times(pattern: str, factor: int) -> list[str]:
    """Return overrides that multiply the default of each timeout, interval and pause of a pattern."""
    options = load_pattern(pattern).options
    overrides = []
    for name, hint in typing.get_type_hints(options, include_extras=True).items():
        titles = {meta.title for meta in getattr(hint, "__metadata__", ())}
        if titles & {"timeout", "interval", "pause"} and name not in options.idle_names({}):
            overrides.append(f"system.options.{name}='{round(getattr(options(), name) * factor * 1000)}ms'")
    return overrides


def assert_latencies(run, hand_count: dict[str, set[int]]) -> None:
    """Assert that each counted latency occurs, and few others do: an operation may have to wait for another one."""
    latencies = defaultdict(list)
    for call in workload_calls(run.finished.recording):
        if call.outcome == "ok":
            latencies[call.invoked.f].append(round(call.latency_ns / NS_PER_MS))
    assert latencies.keys() == hand_count.keys()
    for f, measured in latencies.items():
        as_counted = [latency for latency in measured if latency in hand_count[f]]
        assert set(as_counted) == hand_count[f], (f, sorted(measured))
        assert len(as_counted) >= 0.8 * len(measured), (f, sorted(measured))


# The defaults are meant for links of 1 ms. Twice as much is the least that suits these links.
@pytest.mark.ci_rows(5)
@pytest.mark.parametrize("factor", [pytest.param(2, marks=pytest.mark.thorough), 10], ids=["short", "long"])
@pytest.mark.parametrize("pattern", PATTERNS)
def test_latency_is_the_count_of_round_trips_and_syncs(pattern, factor, simulate):
    assert pattern in HAND_COUNTS, "count the round trips and syncs of the new pattern"
    run = simulate(NO_FAULTS, overrides=[f"system.pattern='{pattern}'", *timers_times(pattern, factor)])
    assert_latencies(run, HAND_COUNTS[pattern])


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("pattern", "option", "expected"),
    [
        ("raft", "system.nodes=1", {"read": {CLIENT}, "write": {CLIENT + SYNC}}),
        ("raft", "system.nodes=5", HAND_COUNTS["raft"]),
        ("multi-paxos", "system.options.lease='2s'", {"read": LOCAL_READ, "write": REPLICATED}),
    ],
)
def test_latency_with_other_options(pattern, option, expected, simulate):
    run = simulate(NO_FAULTS, overrides=[f"system.pattern='{pattern}'", *timers_times(pattern, 10), option])
    assert_latencies(run, expected)


@pytest.mark.thorough
@pytest.mark.parametrize("pattern", ["raft", "raft-election", "bully", "ring"])
def test_client_does_not_wait_for_a_periodic_round_that_is_under_way(pattern, simulate):
    always_under_way = f"system.options.heartbeat='{TRIP - 1}ms'"
    timers = [override for override in timers_times(pattern, 3) if "heartbeat" not in override]
    run = simulate(NO_FAULTS, overrides=[f"system.pattern='{pattern}'", "duration='6s'", *timers, always_under_way])
    assert_latencies(run, HAND_COUNTS[pattern])


@pytest.mark.parametrize("factor", [2, 10])
def test_paxos_tells_the_decision_from_the_answers_after_it(factor, simulate):
    run = simulate(NO_FAULTS, overrides=["system.pattern='paxos'", *timers_times("paxos", factor)])
    # The proposer saves its round, and the acceptors sync in both phases.
    assert run.metric("decision-latency") == CLIENT + SYNC + 2 * (TRIP + SYNC)
    assert run.metric("latency-p50") == CLIENT
