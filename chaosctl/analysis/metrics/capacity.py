"""How much of their capacity the nodes used, in a simulation with `[cpu]`.

The value without a node is that of the worst node, because the bottleneck limits the system. The processors are sampled
every 100 ms, and a sample counts for the phase in which its middle lies.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence

from chaosctl.analysis.facts.requests.overloads import overloads_of
from chaosctl.analysis.facts.run.phases import PhaseName
from chaosctl.analysis.metrics.demand import revision_for_probed_writes
from chaosctl.analysis.metrics.metric import Interval, Metric, Observed
from chaosctl.analysis.metrics.needs import CPU
from chaosctl.recording.event_types.runner import CpuUsed
from chaosctl.recording.events import events_of
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.spans import merge_spans, total_length_ns
from chaosctl.support.units import NS_PER_S


class Utilization(Metric):
    """Utilization of the busiest node: the fraction of the time in which it was receiving or sending messages."""

    unit = "share"
    better = "lower"
    dimensions = ("phase", "node")
    needs = (CPU,)
    revision = 2
    oldest_comparable_revision = staticmethod(revision_for_probed_writes)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        def utilization(samples: Sequence[CpuUsed]) -> float:
            return sum(sample.busy_ns for sample in samples) / sum(sample.length_ns for sample in samples)

        return _by_phase_and_node(observed, utilization)


class QueueLength(Metric):
    """Peak number of messages that one node had received and not yet handled. `cpu.queue` limits it."""

    unit = "messages"
    better = "lower"
    dimensions = ("phase", "node")
    needs = (CPU,)
    revision = 2
    oldest_comparable_revision = staticmethod(revision_for_probed_writes)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        return _by_phase_and_node(observed, lambda samples: max(sample.queue for sample in samples))


class OverloadTime(Metric):
    """Time in which some node was overloaded, including the grace period.

    A node is overloaded while any of these is true:

    - It is saturated, and requests fail.
    - Its queue overflows.
    - A message waits in its queue for a whole client timeout.

    If the system had not recovered when the load ended, the value is a lower bound.
    """

    unit = "s"
    better = "lower"
    needs = (CPU,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        samples = events_of(observed.recording, CpuUsed)
        if not samples:
            return []
        overloads = overloads_of(observed.recording)
        spans = merge_spans((overload.start_ns, overload.end_ns) for overload in overloads)
        value = MeasuredValue(total_length_ns(spans) / NS_PER_S, samples=len(samples))
        is_lasting = any(overload.is_lasting for overload in overloads)
        if is_lasting or observed.may_be_longer([Interval(*span) for span in spans]):
            value.mark_as_lower_bound()
        return [value]


def _by_phase_and_node(observed: Observed, summarize: Callable[[Sequence[CpuUsed]], float]) -> list[MeasuredValue]:
    """Return a value for each phase and node, and for each phase the highest of any node."""
    groups: defaultdict[PhaseName, defaultdict[str, list[CpuUsed]]] = defaultdict(lambda: defaultdict(list))
    for sample in events_of(observed.recording, CpuUsed):
        for phase in observed.phases_at(sample.time - sample.length_ns // 2):
            groups[phase][sample.node].append(sample)

    values = []
    for phase, samples_by_node in groups.items():
        of_nodes = [
            MeasuredValue(summarize(samples), samples=len(samples), phase=phase, node=node)
            for node, samples in samples_by_node.items()
        ]
        worst = max(of_nodes, key=lambda value: value.value or 0)
        values += [MeasuredValue(worst.value, samples=worst.samples, phase=phase), *of_nodes]
    return values
