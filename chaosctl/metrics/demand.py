"""The demand on a system: every operation that was due, with its phase, its side and its weight.

All availability and latency numbers, in metrics and in charts, are computed from these samples. The rules:

- With a rate, each operation is one sample. Without one, an operation weighs as much as it kept its client busy.
  Otherwise a thousand fast refusals would outweigh one long hang.
- An operation belongs to the time at which it was due. If a fault catches it under way, it belongs to that fault.
- An answer after the end of a fault is no success during the fault, unless the node gave answers of that latency all
  along.
- The start of a cluster is no outage: operations that failed before its first answer are left out.

An operation is *due* when the workload's schedule says to send it, even if its client is still busy. It is *affected*
if it got no answer in time, or a slow one. A *side* is the majority or the minority of a partition.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import median_low
from typing import NamedTuple

from chaosctl.history.calls import Call, load_of
from chaosctl.history.phases import ALL, FAULTS, Phases
from chaosctl.history.recording import Recording, cached_per_recording

SLOW_FACTOR = 4
"""An answer is slow if it takes this many times the median latency of its kind of operation without faults."""

WAITED_FACTOR = 2
"""An answer after a fault may have waited for its end if it took this many times the slowest answer during it."""

MAX_START_SHARE = 0.5
"""A system that gives no answer in this share of the duration is not starting. It is unavailable."""


class Slice(NamedTuple):
    """A selection of operations. An empty string selects all sides, operations or nodes."""

    phase: str = ALL
    side: str = ""
    f: str = ""
    node: str = ""


class Sample(NamedTuple):
    """An operation that was due. Without a rate: the part of an operation between two starts or ends of faults."""

    call: Call
    time_ns: int
    weight: int
    """1 with a rate, else the length of this part in nanoseconds."""
    phase: str
    side: str
    outlasted_fault: bool
    """Whether the answer had to wait for the end of a fault."""

    def is_available(self, part: Slice) -> bool:
        """Return whether it counts as a success in a slice. A side exists only during its fault."""
        is_about_fault = part.phase == FAULTS or bool(part.side)
        if is_about_fault and self.outlasted_fault:
            return False
        return self.call.in_time


class Demand:
    """The samples of one run. Use `demand_of`, which builds them once."""

    def __init__(self, recording: Recording) -> None:
        self.phases = Phases.of(recording)
        self.is_weighted = recording.info.is_closed_loop
        load = sorted(load_of(recording), key=lambda call: call.due_ns)
        self.started_ns = _started_ns(load, self.phases)
        """When the system had started. 0 if no operation failed before that."""
        self.calls = [call for call in load if call.in_time or call.due_ns >= self.started_ns]
        """The operations that count, in the order in which they were due."""

        self._slow_ns = _slow_latencies(self.calls, self.phases)
        self._fault_starts = sorted(fault.start_ns for fault in self.phases.occurrences)
        self._fault_ends = sorted(fault.end_ns for fault in self.phases.occurrences if fault.start_ns < fault.end_ns)
        self._edges = sorted({*self._fault_starts, *self._fault_ends, self.phases.duration_ns})
        self._slowest_in_fault = self._slowest_answers_in_faults()

        self.samples = [sample for call in self.calls for sample in self._samples_of(call)]
        self.by_slice = self._sliced()

    def is_affected(self, call: Call) -> bool:
        """Return whether an operation got no answer in time, or a slow one."""
        return not call.in_time or call.elapsed_ns > self._slow_ns[call.invoked.f]

    def charged_at(self, call: Call) -> int:
        """Return the time at which an operation counts, which is normally when it was due.

        If it was still within its usual latency when a fault started, and then failed or became slow, it counts at the
        start of that fault.
        """
        fault_ns = _next_after(self._fault_starts, call.due_ns)
        if fault_ns is None or fault_ns > call.ended_ns or not self.is_affected(call):
            return call.due_ns
        was_already_slow = fault_ns - call.due_ns > self._slow_ns[call.invoked.f]
        return call.due_ns if was_already_slow else fault_ns

    def _samples_of(self, call: Call) -> Iterator[Sample]:
        """Yield one sample. Without a rate, an affected operation is split wherever a fault starts or ends."""
        start_ns = self.charged_at(call)
        if not self.is_weighted:
            yield self._sample(call, start_ns, 1)
            return
        crossed = self._edges[bisect_right(self._edges, start_ns) : bisect_left(self._edges, call.ended_ns)]
        for from_ns, until_ns in pairwise([start_ns, *crossed, call.ended_ns]):
            if from_ns == start_ns or self.is_affected(call):
                yield self._sample(call, from_ns, max(1, until_ns - from_ns))

    def _sample(self, call: Call, time_ns: int, weight: int) -> Sample:
        """Return the sample for the part of an operation that starts at `time_ns`, with its phase and side."""
        counted_at_ns = time_ns
        outlasted_fault = False
        end_ns = self._fault_end_after(time_ns)
        if end_ns is not None and self._may_have_waited_for(call, end_ns):
            if self.is_affected(call):
                outlasted_fault = True
            else:
                counted_at_ns = end_ns  # It was due so late that it says nothing about the fault.
        phase = self.phases.phase(counted_at_ns)
        side = self.phases.side(call.invoked.node, counted_at_ns)
        return Sample(call, time_ns, weight, phase, side or "", outlasted_fault)

    def _may_have_waited_for(self, call: Call, fault_end_ns: int) -> bool:
        """Return whether an answer came after a fault, and took far longer than any from that node during it."""
        if not call.in_time or call.ended_ns < fault_end_ns:
            return False
        return call.elapsed_ns > WAITED_FACTOR * self._slowest_in_fault[call.invoked.node, fault_end_ns]

    def _fault_end_after(self, time_ns: int) -> int | None:
        """Return when the next fault ends, if one is active at this time."""
        return _next_after(self._fault_ends, time_ns) if self.phases.phase(time_ns) == FAULTS else None

    def _slowest_answers_in_faults(self) -> defaultdict[tuple[str, int], int]:
        """Return the highest latency of operations that began and ended during a fault, by node and fault's end."""
        slowest: defaultdict[tuple[str, int], int] = defaultdict(int)
        for call in self.calls:
            end_ns = self._fault_end_after(call.due_ns)
            if end_ns is not None and call.in_time and call.ended_ns < end_ns:
                key = (call.invoked.node, end_ns)
                slowest[key] = max(slowest[key], call.elapsed_ns)
        return slowest

    def _sliced(self) -> dict[Slice, list[Sample]]:
        """Return the samples of every slice that has some."""
        # Samples with the same narrowest slice lie in the same wider ones, so group them first.
        groups: defaultdict[tuple[Slice, bool], list[Sample]] = defaultdict(list)
        for sample in self.samples:
            narrowest = Slice(sample.phase, sample.side, sample.call.invoked.f, sample.call.invoked.node)
            is_in_grace = sample.time_ns >= self.phases.duration_ns
            groups[narrowest, is_in_grace].append(sample)
        slices: defaultdict[Slice, list[Sample]] = defaultdict(list)
        for (narrowest, is_in_grace), samples in groups.items():
            phases = [narrowest.phase] if is_in_grace else [ALL, narrowest.phase]
            for part in slices_of(phases, narrowest.side, narrowest.f, narrowest.node):
                slices[part] += samples
        return dict(slices)


@cached_per_recording
def demand_of(recording: Recording) -> Demand:
    """Return the demand of a run."""
    return Demand(recording)


def slices_of(phases: Sequence[str], side: str, f: str, node: str) -> list[Slice]:
    """Return the slices that contain an operation, the widest first."""
    slices = []
    for phase in phases:
        slices += [Slice(phase), Slice(phase, f=f)]
        if node:
            slices += [Slice(phase, node=node), Slice(phase, f=f, node=node)]
        if side:
            slices += [Slice(phase, side=side), Slice(phase, side=side, f=f)]
    return slices


@dataclass(frozen=True)
class Window:
    """The availability in one stretch of the run. `share` is None if no operation was due."""

    start_ns: int
    end_ns: int
    share: float | None


def availability_windows(recording: Recording, count: int, side: str = "", node: str = "") -> list[Window]:
    """Return the availability over time in `count` equal windows: of the whole system, one side or one node."""
    demand = demand_of(recording)
    run_ns = max(demand.phases.end_ns, 1)
    edges = [number * run_ns // count for number in range(count + 1)]

    due = [0] * count
    available = [0] * count
    for sample in demand.samples:
        if side not in ("", sample.side) or node not in ("", sample.call.invoked.node):
            continue
        for number, weight in _weights_by_window(sample, edges):
            due[number] += weight
            if sample.is_available(Slice(sample.phase)):
                available[number] += weight

    windows = []
    for number, (start_ns, end_ns) in enumerate(pairwise(edges)):
        share = available[number] / due[number] if due[number] else None
        windows.append(Window(start_ns, end_ns, share))
    return windows


def _weights_by_window(sample: Sample, edges: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield the number of each window that a sample overlaps, and how much of its weight lies there."""
    until_ns = sample.time_ns + sample.weight
    first = bisect_right(edges, sample.time_ns) - 1
    stop = min(len(edges) - 1, bisect_left(edges, until_ns))
    for number in range(first, stop):
        yield number, min(until_ns, edges[number + 1]) - max(sample.time_ns, edges[number])


def _started_ns(calls: Sequence[Call], phases: Phases) -> int:
    """Return the time of the first answer or fault, if operations failed before it and it came soon enough."""
    answered_ns = min((call.ended_ns for call in calls if call.in_time), default=phases.end_ns)
    started_ns = min([answered_ns, *(fault.start_ns for fault in phases.occurrences)])
    has_failures = any(not call.in_time and call.due_ns < started_ns for call in calls)
    return started_ns if has_failures and started_ns <= MAX_START_SHARE * phases.duration_ns else 0


def _slow_latencies(calls: Sequence[Call], phases: Phases) -> defaultdict[str, int]:
    """Return for each kind of operation the latency (ns) above which an answer is slow; 0 if none is known."""
    latencies: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
    for call in calls:
        if call.in_time and FAULTS not in (phases.phase(call.due_ns), phases.phase(call.ended_ns)):
            latencies[call.invoked.f, call.invoked.node].append(call.elapsed_ns)
    slow_ns: defaultdict[str, int] = defaultdict(int)
    for (f, _node), of_node in latencies.items():  # The slowest node counts: a follower has to ask its leader.
        slow_ns[f] = max(slow_ns[f], SLOW_FACTOR * median_low(of_node))
    return slow_ns


def _next_after(times: Sequence[int], time_ns: int) -> int | None:
    index = bisect_right(times, time_ns)
    return times[index] if index < len(times) else None
