"""How long is Raft without a leader, depending on its election timeout?

Diego Ongaro and John Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014), section 9.3 and figure
16. The leader of five servers crashes at a random time within a heartbeat interval. Some followers have shorter logs
and cannot win. The downtime ends when a node hears from the next leader.

The paper gives only a broadcast time of about 15 ms. How it divides into network and disk is our guess, and so is the
number of followers that are behind.
"""

import math
from collections.abc import Iterator
from functools import partial
from statistics import mean, median

from benchmarks.rows import Row, Size, near
from benchmarks.simulating import simulate
from chaosctl.recording.recording import Recording

EXPERIMENT = """
name = "election-timeout"
duration = "{duration_ms}ms"
grace = "1ms"
network.latency = {{ distribution = "uniform", min = "2ms", max = "3ms" }}
disk.sync = "6ms"
workload = {{ clients = 1, script = [{{ at = "0ms", node = "n1", f = "who-leads" }}] }}
faults = [
    {{ kind = "operator", command = "campaign", target = "n1" }},
    {{ kind = "crash", target = "leader", at = {{ random = ["{earliest_crash_ms}ms", "{latest_crash_ms}ms"] }} }},
]

[system]
pattern = "raft-election"
nodes = 5

[system.options]
heartbeat_interval = "{heartbeat_ms}ms"
election_timeout_min = "{min_ms}ms"
election_timeout_max = "{max_ms}ms"
pre_vote = false
check_quorum = false
behind = ["n4", "n5"]
"""

TRIALS = {Size.TINY: 1, Size.NORMAL: 100, Size.LONG: 1000}
SETTLED_MS = 300
"""By this time the first leader is elected."""


def measure(size: Size) -> Iterator[Row]:
    trials = TRIALS[size]
    near_paper = partial(near, tolerance=0.25, source="the paper")

    long_trials = math.ceil(trials / 10)
    downtimes = _downtimes_ms(150, 150, long_trials, wait_ms=10_000)
    what = f"always 150 ms: share of {long_trials} trials without a leader after 10 s"
    yield Row(what, 100 * downtimes.count(math.inf) / long_trials, "%", at_least=90, note='the paper: "consistently"')

    downtimes = _downtimes_ms(150, 155, trials, wait_ms=2000)
    yield near_paper(f"150 to 155 ms: median of {trials} trials", median(downtimes), "ms", expected=287)

    downtimes = _downtimes_ms(12, 24, trials, wait_ms=500)
    yield near_paper(f"12 to 24 ms: mean of {trials} trials", mean(downtimes), "ms", expected=35)


def _downtimes_ms(min_ms: int, max_ms: int, trials: int, wait_ms: int) -> list[float]:
    """Return the downtime of each trial with this range of timeouts. A trial goes on for `wait_ms` after the crash."""
    heartbeat_ms = min_ms // 2
    experiment = EXPERIMENT.format(
        min_ms=min_ms,
        max_ms=max_ms,
        heartbeat_ms=heartbeat_ms,
        earliest_crash_ms=SETTLED_MS,
        latest_crash_ms=SETTLED_MS + heartbeat_ms,
        duration_ms=SETTLED_MS + heartbeat_ms + wait_ms,
    )
    return [_downtime_ms(simulate(experiment, seed=seed).recording) for seed in range(trials)]


def _downtime_ms(recording: Recording) -> float:
    """Return the time from the crash until a node sees the next leader, or infinity if none does."""
    crash_ns = next(row.time for row in recording.faults if row.is_crash_start and row.phase == "applied")
    elections = [row for row in recording.events if row.event == "became_leader" and row.time < crash_ns]
    old_term = max(row.fields["term"] for row in elections)
    for row in recording.events:
        if row.event == "leader_seen" and row.fields["term"] > old_term:
            return (row.time - crash_ns) / 1e6
    return math.inf
