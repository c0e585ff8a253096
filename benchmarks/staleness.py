"""How stale are reads if quorums need not overlap?

Peter Bailis and others, "Probabilistically Bounded Staleness for Practical Partial Quorums" (2012), section 3.1. A
write goes to W random replicas, and a read asks R random replicas. The read returns one of the last k versions unless
it misses all k write quorums. As in the paper, nothing else spreads a write. There is one client, so no write is under
way during a read.
"""

from collections.abc import Iterator
from math import comb
from statistics import fmean

from benchmarks.rows import Row, Size, near
from benchmarks.simulating import simulate
from chaosctl.analysis.facts.visibility import visibility_of

REPLICAS = 3

EXPERIMENT = f"""
name = "staleness"
grace = "1ms"
workload = {{ clients = 1, options = {{ keys = 1 }} }}

[system]
pattern = "eventual"
nodes = {REPLICAS}
options = {{ ask = "quorum", timestamps = "wall", gossip_interval = "0ms", read_repair = false, handoff = false }}
"""

DURATION = {Size.TINY: "100ms", Size.NORMAL: "16s", Size.LONG: "160s"}


def measure(size: Size) -> Iterator[Row]:
    for r, w in ((1, 1), (1, 2)):
        run = simulate(EXPERIMENT, f"duration={DURATION[size]}", f"system.options.r={r}", f"system.options.w={w}")
        reads = [read for read in visibility_of(run.recording).reads if not read.call.invoked.final]
        miss_probability = comb(REPLICAS - w, r) / comb(REPLICAS, r)
        for k in (1, 2):
            what = f"R = {r}, W = {w}: reads within k = {k} versions"
            percent = 100 * fmean(len(read.missed) < k for read in reads)
            expected = 100 * (1 - miss_probability**k)
            yield near(what, percent, "%", expected=expected, tolerance=0.1, source="the paper's formula")
