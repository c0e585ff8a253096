"""Fills in for the kinds of operation that the load sends too rarely to judge a limit on `downtime`.

If a load has one write in a second, writes may be down for two seconds without a single failure. So whenever an
operation is due, and none of a rare kind has been sent for a quarter of the limit, a client sends one as a probe. It
counts for both bounds of downtime, and not for availability or latency.

A limit passes only if each kind of write has succeeded often enough. So a frequent kind gets a probe too, if chance has
kept it away for half of the limit. A closed loop has no rate, so any of its kinds may be rare.

An extra write could overwrite the evidence of a lost one, so it goes to a key of its own if the workload has keys
(`Probing.probe_write`). With `workload.regions`, the limit holds for each region, so each gets its own probes.
"""

from collections.abc import Callable
from functools import partial
from itertools import cycle
from math import exp
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.metrics.chance import MIN_CHANCE
from chaosctl.experiment.model import Experiment
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import Invocation, Workload
from chaosctl.support.units import to_ns

PROBES_PER_LIMIT = 4
"""The upper bound exceeds an outage by an interval at each end, so any outage of half the limit can still pass."""

FREQUENT_PROBES_PER_LIMIT = 2
"""For a frequent kind of write. It leaves the other half of the limit for the probe to be sent and to succeed."""

DRAWS = 200
"""The probes are the reads among so many operations of the workload. A kind with a ratio of 2 % is hardly missed."""

MAX_DRAWS = 20_000
"""How many operations we draw if those have missed a kind of read that the options ask for."""


class ProbeSource(NamedTuple):
    """Makes the probes of one kind, and says how many are due within the limit if the load sends none."""

    make: Callable[[], Invocation | None]
    per_limit: int = PROBES_PER_LIMIT


class SteadyProbes:
    """Chooses the probes of one run. There are none unless the file has an upper limit on downtime."""

    def __init__(self, experiment: Experiment, workload: Workload, random: Random) -> None:
        limits_s = [each.max for each in experiment.expect.thresholds if each.metric == "downtime" and each.max]
        limit_s = min(limits_s, default=0)
        self._limit_ns = to_ns(limit_s)
        self._workload = workload
        self._regions = experiment.workload.regions
        self._sources: dict[str, ProbeSource] = {}
        if limit_s:
            sent_per_limit = limit_s * (experiment.rate or 0) / max(1, len(self._regions))
            self._sources = _rare_reads(workload, random, sent_per_limit)
            self._sources |= _writes(workload, random, sent_per_limit)
        self._last_sent_ns: dict[tuple[str, str], int] = {}  # By region and kind.

    def due_with(self, invocation: Invocation, region: str, now_ns: int) -> list[Invocation]:
        """Return the probes to send together with this operation of the load, whose client is in `region`."""
        region = region if self._regions else ""
        self._last_sent_ns[region, self._workload.part(Probing).kind_of(invocation)] = now_ns
        probes = []
        for kind, source in self._sources.items():
            absent_ns = now_ns - self._last_sent_ns.get((region, kind), 0)
            if absent_ns > self._limit_ns / source.per_limit and (probe := source.make()):
                self._last_sent_ns[region, kind] = now_ns
                probes.append(replace(probe, steady=True))
        return probes


def _rare_reads(workload: Workload, random: Random, sent_per_limit: float) -> dict[str, ProbeSource]:
    """Return a source of probes for each rare kind of read."""
    if not workload.part(Probing).read_kinds():
        return {}
    examples = workload.part(Scripts).examples(DRAWS, random)
    shares = workload.options.shares()
    sources: dict[str, ProbeSource] = {}
    for f in sorted(workload.part(Probing).read_kinds()):
        of_kind = [each for each in examples if workload.part(Probing).kind_of(each) == f]
        share = len(of_kind) / DRAWS
        if not of_kind and shares.get(f, 0) > 0:
            share = shares[f]
            of_kind = [each for each in workload.part(Scripts).examples(MAX_DRAWS, random) if each.f == f]
        if of_kind and _may_stay_away(sent_per_limit * share):
            by_node = {each.node: each for each in of_kind}  # A read may name its node, and the nodes take turns.
            sources[f] = ProbeSource(cycle(by_node.values()).__next__)
    return sources


def _writes(workload: Workload, random: Random, sent_per_limit: float) -> dict[str, ProbeSource]:
    """Return a source of probes for each kind of write that the load has.

    A kind that makes up half of the load is not rare at any rate: the other operations cannot fill its gaps.
    """
    sources: dict[str, ProbeSource] = {}
    for f, exact_share in workload.part(Probing).write_shares().items():
        share = round(exact_share, 9)  # 1 - 0.7 - 0.3 is not quite 0.
        if share > 0:
            is_rare = share < 1 / 2 and _may_stay_away(sent_per_limit * share)
            per_limit = PROBES_PER_LIMIT if is_rare else FREQUENT_PROBES_PER_LIMIT
            sources[f] = ProbeSource(partial(workload.part(Probing).probe_write, f, random), per_limit)
    return sources


def _may_stay_away(mean_count: float) -> bool:
    """Return whether a time may well have no operation. If n are due on average, the chance of that is e ** -n."""
    return exp(-mean_count) > MIN_CHANCE
