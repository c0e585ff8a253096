"""Fills in for the kinds of reads that the load sends too rarely to judge a limit on `downtime`.

If a load has one audit in a second, a single audit that fails leaves two seconds in which audits may have been down. So
whenever an operation is due, and no read of a rare kind has been sent for a quarter of the limit, a client sends such a
read as a probe. It counts for the upper bound of downtime, and not for availability or latency.

Only reads are probed, because an extra write would change the data, and could itself be lost.
"""

from collections.abc import Iterator
from itertools import cycle
from math import exp
from random import Random

from msgspec.structs import replace

from chaosctl.analysis.metrics.chance import MIN_CHANCE
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.pattern_model import PatternExperiment
from chaosctl.runner.workloads.workload import Invocation, Workload
from chaosctl.support.units import to_ns

PROBES_PER_LIMIT = 4
"""The upper bound exceeds an outage by an interval at each end, so any outage of half the limit can still pass."""

DRAWS = 200
"""The probes are the reads among so many operations of the workload. A kind with a ratio of 2 % is hardly missed."""


class ReadProbes:
    """Chooses the probes of one run. There are none unless the file of a pattern has an upper limit on downtime."""

    def __init__(self, experiment: Experiment, workload: Workload, random: Random) -> None:
        limits_s = [each.max for each in experiment.expect.thresholds if each.metric == "downtime" and each.max]
        self._interval_ns = to_ns(min(limits_s, default=0) / PROBES_PER_LIMIT)
        self._reads: dict[str, Iterator[Invocation]] = {}
        if limits_s and isinstance(experiment, PatternExperiment):
            self._reads = _rare_reads(workload, random, sent_per_limit=(experiment.rate or 0) * min(limits_s))
        self._last_sent_ns = dict.fromkeys(self._reads, 0)

    def due_with(self, invocation: Invocation, now_ns: int) -> list[Invocation]:
        """Return the probes to send together with this operation of the load."""
        self._last_sent_ns[invocation.f] = now_ns
        silent = [f for f in self._reads if now_ns - self._last_sent_ns[f] > self._interval_ns]
        self._last_sent_ns |= dict.fromkeys(silent, now_ns)
        return [next(self._reads[f]) for f in silent]


def _rare_reads(workload: Workload, random: Random, sent_per_limit: float) -> dict[str, Iterator[Invocation]]:
    """Return endless reads of each kind of which the load may well send none for the length of the limit.

    If n are due in that time on average, none is due with a chance of e ** -n.
    """
    examples = workload.examples(DRAWS, random)
    reads: dict[str, Iterator[Invocation]] = {}
    for f in sorted(workload.read_only):
        of_kind = [each for each in examples if each.f == f]
        if of_kind and exp(-sent_per_limit * len(of_kind) / DRAWS) > MIN_CHANCE:
            # A read may name its node, and the nodes take turns.
            by_node = {each.node: replace(each, steady=True) for each in of_kind}
            reads[f] = cycle(by_node.values())
    return reads
