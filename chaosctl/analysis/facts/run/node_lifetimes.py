"""When each node was down or paused, and which nodes lost data, from the runner's events.

Checks use this to see why a node could not answer, and reports to draw it. The runner, which starts and kills the
nodes, records three events that make one `NodeDowntime`:

    event          Killed or Exited     Started      Ready
    NodeDowntime   died_ns ──────────── started_ns ─ ready_ns

A step that never came, as when a node is not restarted, has the time END_OF_TIME.
"""

from collections import defaultdict
from itertools import chain
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import Phases, fault_periods
from chaosctl.analysis.facts.run.shutdowns import late_exits_ns
from chaosctl.faults.row import FaultRow
from chaosctl.recording.event_types.runner import Exited, Killed, Ready, RunnerEvent, Started, StopRequested
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span, subtract_spans
from chaosctl.support.units import END_OF_TIME


class NodeDowntime(NamedTuple):
    """An interval in which a node could not serve. The time that its first start takes is a downtime too."""

    died_ns: int
    """When the process ended. For the first start, this equals `started_ns`."""
    started_ns: int = END_OF_TIME
    """When the next process started."""
    ready_ns: int = END_OF_TIME
    """When that process answered `init`, the runner's first message to it, or ended without an answer."""

    @property
    def is_death(self) -> bool:
        """Whether it began with a crash or an exit, and not with the first start."""
        return self.died_ns < self.started_ns


_READY_FROM_THE_START = NodeDowntime(died_ns=0, started_ns=0, ready_ns=0)
"""The state of a node before its first event."""


@cached_per_recording
def downtimes_of(recording: Recording) -> dict[str, list[NodeDowntime]]:
    """Return each node's downtimes in order. Nodes without any are omitted."""
    by_node: defaultdict[str, list[NodeDowntime]] = defaultdict(list)
    for event in events_of(recording, Started, Ready, Killed, Exited):
        _apply_event(event, by_node[event.node])
    return {node: downtimes for node, downtimes in by_node.items() if downtimes}


def nodes_down_at(recording: Recording, time_ns: int) -> set[str]:
    """Return the nodes that were down or still starting at this time."""
    nodes = set()
    for node, downtimes in downtimes_of(recording).items():
        if any(downtime.died_ns <= time_ns < downtime.ready_ns for downtime in downtimes):
            nodes.add(node)
    return nodes


@cached_per_recording
def released_nodes(recording: Recording) -> dict[int, tuple[str, ...]]:
    """Return the nodes that restart or resume at the end of each crash or pause, by its occurrence.

    These are its targets, without those that another fault keeps down. A pause also releases no node that another
    pause still holds.
    """
    stops: dict[int, FaultRow] = {}
    released = {}
    for row in recording.faults:
        if row.phase == "applied" and row.fault.stops_node_as:
            stops[row.occurrence] = row
        elif row.phase == "healed" and (ended := stops.pop(row.occurrence, None)):
            states = ("down", ended.fault.stops_node_as)
            holders = [other for other in stops.values() if other.fault.stops_node_as in states]
            held = set(chain.from_iterable(other.targets for other in holders))
            released[row.occurrence] = tuple(node for node in ended.targets if node not in held)
    return released


def releases_of(recording: Recording, healed: FaultRow) -> dict[int, tuple[str, ...]]:
    """Return the `released_nodes` of a fault by the time at which they really restart or resume.

    A node that is still shutting down restarts when it exits, unless another crash has begun by then.
    """
    exits_ns = late_exits_ns(recording, healed)
    releases: dict[int, tuple[str, ...]] = {}
    for node in released_nodes(recording).get(healed.occurrence, ()):
        time_ns = exits_ns.get(node, healed.time)
        crashes_ns = (row.time for row in recording.faults if row.is_crash_start and node in row.targets)
        is_held = node in exits_ns and any(healed.time < crash_ns <= time_ns for crash_ns in crashes_ns)
        if time_ns != END_OF_TIME and not is_held:
            releases[time_ns] = (*releases.get(time_ns, ()), node)
    return releases


def unpaused_spans(recording: Recording, node: str, span: Span) -> list[Span]:
    """Return when a node could run, within a span in which it was up."""
    return subtract_spans(span, _pauses_by_node(recording).get(node, []))


@cached_per_recording
def _pauses_by_node(recording: Recording) -> dict[str, list[Span]]:
    pauses: dict[str, list[Span]] = {}
    for fault in fault_periods(recording, END_OF_TIME):
        if fault.row.fault.stops_node_as == "paused":
            for node in fault.row.targets:
                pauses.setdefault(node, []).append((fault.start_ns, fault.release_ns))
    return pauses


@cached_per_recording
def disk_losses_ns(recording: Recording) -> dict[str, list[int]]:
    """Return the times of the crashes that erased fsynced data, in order, for each node that had one."""
    losses_ns: dict[str, list[int]] = {}
    for start in events_of(recording, Started):
        if start.wiped or start.lost_syncs:
            deaths_ns = [each.died_ns for each in downtimes_of(recording)[start.node] if each.started_ns == start.time]
            losses_ns.setdefault(start.node, []).append(min(deaths_ns, default=start.time))
    return losses_ns


def nodes_with_disk_loss(recording: Recording) -> set[str]:
    """Return the nodes on which a fault erased fsynced data."""
    return set(disk_losses_ns(recording))


def wiped_nodes(recording: Recording) -> set[str]:
    """Return the nodes that restarted with an empty disk."""
    return {start.node for start in events_of(recording, Started) if start.wiped}


def own_exits(recording: Recording) -> list[Exited]:
    """Return the exits that no crash or graceful shutdown caused: a node gave up after a disk error, or has a bug."""
    crashes = [fault for fault in Phases.of(recording).faults if fault.row.is_crash_start]
    stopped = {(event.node, event.incarnation) for event in events_of(recording, Killed, StopRequested)}

    exits = []
    for event in events_of(recording, Exited):
        if (event.node, event.incarnation) in stopped:
            continue
        own_crashes = (crash for crash in crashes if event.node in crash.row.targets)
        if not any(crash.start_ns <= event.time <= crash.end_ns for crash in own_crashes):
            exits.append(event)
    return exits


def _apply_event(event: RunnerEvent, downtimes: list[NodeDowntime]) -> None:
    """Advance the last of a node's downtimes, or begin a new one."""
    latest = downtimes[-1] if downtimes else _READY_FROM_THE_START
    has_process = latest.started_ns != END_OF_TIME
    is_ready = latest.ready_ns != END_OF_TIME

    match event:
        case Started() if not has_process:  # A restart.
            downtimes[-1] = NodeDowntime(latest.died_ns, started_ns=event.time)
        case Started():  # The first start.
            downtimes.append(NodeDowntime(died_ns=event.time, started_ns=event.time))
        case Ready() if not is_ready:
            started_ns = min(latest.started_ns, event.time)  # Without a `Started` event, it is still END_OF_TIME.
            downtimes[-1] = NodeDowntime(latest.died_ns, started_ns, ready_ns=event.time)
        case Killed() | Exited() if has_process:  # A killed node also exits. Count that once.
            if not is_ready:  # It died while it was starting. Close that downtime, so that the two do not overlap.
                downtimes[-1] = latest._replace(ready_ns=event.time)
            downtimes.append(NodeDowntime(died_ns=event.time))
