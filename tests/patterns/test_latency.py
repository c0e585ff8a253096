"""Without faults, latency is a sum of round trips and disk syncs, whatever the timers of a pattern are.

A client that waits for the next heartbeat or poll would make a comparison of two patterns one of their timers. So each
pattern runs with short timers and with timers that are five times longer, and both runs must give the count by hand.
"""

import typing
from collections import defaultdict

import pytest

from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.recording.calls import workload_calls
from chaosctl.support.units import NS_PER_MS
from tests.patterns.expectations import (
    AUTOMATIC_FAILOVER,
    CLIENT,
    EXPECTATIONS,
    HOP,
    LOCAL_READ,
    REPLICATED,
    SYNC,
    TRIP,
)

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
@pytest.mark.rows(ci=5)
@pytest.mark.thorough
@pytest.mark.parametrize("factor", [pytest.param(2, marks=pytest.mark.thorough), 10], ids=["short", "long"])
@pytest.mark.parametrize("pattern", PATTERNS)
def test_latency_is_the_count_of_round_trips_and_syncs(pattern, factor, simulate):
    run = simulate(NO_FAULTS, overrides=[f"system.pattern='{pattern}'", *timers_times(pattern, factor)])
    assert_latencies(run, EXPECTATIONS[pattern].latencies_ms)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("pattern", "option", "expected"),
    [
        ("raft", "system.nodes=1", {"read": {CLIENT}, "write": {CLIENT + SYNC}}),
        ("raft", "system.nodes=5", EXPECTATIONS["raft"].latencies_ms),
        ("primary-backup", "system.options.failover='automatic'", AUTOMATIC_FAILOVER.latencies_ms),
        ("multi-paxos", "system.options.lease='2s'", {"read": LOCAL_READ, "write": REPLICATED}),
    ],
)
def test_latency_with_other_options(pattern, option, expected, simulate):
    run = simulate(NO_FAULTS, overrides=[f"system.pattern='{pattern}'", *timers_times(pattern, 10), option])
    assert_latencies(run, expected)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("pattern", ["raft", "raft-election", "bully", "ring"])
def test_client_does_not_wait_for_a_periodic_round_that_is_under_way(pattern, simulate):
    always_under_way = f"system.options.heartbeat_interval='{TRIP - 1}ms'"
    timers = [override for override in timers_times(pattern, 3) if "heartbeat" not in override]
    run = simulate(NO_FAULTS, overrides=[f"system.pattern='{pattern}'", "duration='6s'", *timers, always_under_way])
    assert_latencies(run, EXPECTATIONS[pattern].latencies_ms)


@pytest.mark.thorough
@pytest.mark.parametrize("factor", [2, 10])
def test_paxos_tells_the_decision_from_the_answers_after_it(factor, simulate):
    run = simulate(NO_FAULTS, overrides=["system.pattern='paxos'", *timers_times("paxos", factor)])
    # The proposer saves its round, and the acceptors sync in both phases.
    assert run.metric("decision-latency") == CLIENT + SYNC + 2 * (TRIP + SYNC)
    assert run.metric("latency-p50") == CLIENT
