"""When each node was down and which nodes lost data, from the runner's events, and when other nodes suspected it.

Checks use this to see why a node could not answer, and reports to draw it. The runner, which starts and kills the
nodes, records three events that make one `Downtime`:

    event      Killed or Exited     Started      Ready
    Downtime   died_ns ──────────── started_ns ─ ready_ns

A step that never came, as when a node is not restarted, has the time END_OF_TIME.

A *monitor* is a node that runs a failure detector. It *suspects* a node that seems to have crashed, and otherwise
*trusts* it. A `Watch` has these spans for one pair of nodes, sorted and disjoint:

    watched node   running ──────┤ down ─────────┤ starting ┤ running ──────
    monitor              ├───┤        ├─────────────────────────┤
                         a mistake    suspecting, rightly at first
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import product, zip_longest
from typing import NamedTuple

import msgspec

from chaosctl.analysis.history.event_types.consensus import Suspected, SuspicionChange, Trusted
from chaosctl.analysis.history.event_types.runner import Exited, Killed, Ready, RunnerEvent, Started
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.phases import Phases
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.analysis.history.records import END_OF_TIME
from chaosctl.analysis.history.spans import Span, intersect_spans


class Downtime(NamedTuple):
    """An interval in which a node could not serve. The node's first start counts as one."""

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


_READY_FROM_THE_START = Downtime(died_ns=0, started_ns=0, ready_ns=0)
"""The state of a node before its first event."""


@cached_per_recording
def downtimes_of(recording: Recording) -> dict[str, list[Downtime]]:
    """Return each node's downtimes in order. Nodes without any are omitted."""
    by_node: defaultdict[str, list[Downtime]] = defaultdict(list)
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


def nodes_with_disk_loss(recording: Recording) -> set[str]:
    """Return the nodes on which a fault erased data that they had synced."""
    return {start.node for start in events_of(recording, Started) if start.wiped or start.lost_syncs}


def own_exits(recording: Recording) -> list[Exited]:
    """Return the exits that no crash caused: a node gave up after a disk error, or has a bug."""
    crashes = defaultdict(list)
    for fault in Phases.of(recording).faults:
        for node in fault.row.targets if fault.row.kind == "crash" else ():
            crashes[node].append(fault)
    killed = {(event.node, event.incarnation) for event in events_of(recording, Killed)}
    return [
        event
        for event in events_of(recording, Exited)
        if (event.node, event.incarnation) not in killed
        and not any(crash.start_ns <= event.time <= crash.end_ns for crash in crashes[event.node])
    ]


def _apply_event(event: RunnerEvent, downtimes: list[Downtime]) -> None:
    """Advance the last of a node's downtimes, or begin a new one."""
    latest = downtimes[-1] if downtimes else _READY_FROM_THE_START
    has_process = latest.started_ns != END_OF_TIME
    is_ready = latest.ready_ns != END_OF_TIME

    match event:
        case Started() if not has_process:  # A restart.
            downtimes[-1] = Downtime(latest.died_ns, started_ns=event.time)
        case Started():  # The first start.
            downtimes.append(Downtime(died_ns=event.time, started_ns=event.time))
        case Ready() if not is_ready:
            started_ns = min(latest.started_ns, event.time)  # Without a `Started` event, it is still END_OF_TIME.
            downtimes[-1] = Downtime(latest.died_ns, started_ns, ready_ns=event.time)
        case Killed() | Exited() if has_process:  # A killed node also exits. Count that once.
            if not is_ready:  # It died while it was starting. Close that downtime, so that the two do not overlap.
                downtimes[-1] = latest._replace(ready_ns=event.time)
            downtimes.append(Downtime(died_ns=event.time))


# What failure detectors suspected.


class Watch(msgspec.Struct, frozen=True):
    """A monitor and one node that it watches. While that node restarts, it is neither `running` nor `down`."""

    monitor: str
    watched: str
    watching: list[Span]
    """When the monitor was running."""
    suspecting: list[Span]
    """When the monitor suspected the watched node."""
    running: list[Span]
    """When the watched node was ready."""
    down: list[Span]
    """When the watched node had no process."""

    def both_running(self, within: list[Span]) -> list[Span]:
        """Return the parts of these spans in which a suspicion would be wrong."""
        return intersect_spans(intersect_spans(self.watching, self.running), within)


def watches_of(recording: Recording) -> list[Watch]:
    """Pair each node with the role `monitor` with every other node that has the role `watched`."""
    placement = recording.info.placement
    changes: defaultdict[tuple[str, str], list[SuspicionChange]] = defaultdict(list)  # By monitor and watched node.
    for change in events_of(recording, Suspected, Trusted):
        changes[change.node, change.of].append(change)

    watches = []
    for monitor, watched in product(placement.get("monitor", ()), placement.get("watched", ())):
        if monitor != watched:
            watches.append(_watch(recording, monitor, watched, changes[monitor, watched]))
    return watches


def _watch(recording: Recording, monitor: str, watched: str, changes: list[SuspicionChange]) -> Watch:
    monitor_uptimes = _uptime_spans(recording, monitor)
    suspicions: list[Span] = []
    for start_ns, end_ns in monitor_uptimes:
        suspicions += _suspicion_spans(changes, start_ns, end_ns)
    return Watch(
        monitor=monitor,
        watched=watched,
        watching=monitor_uptimes,
        suspecting=suspicions,
        running=_uptime_spans(recording, watched),
        down=_downtime_spans(recording, watched),
    )


def _suspicion_spans(changes: list[SuspicionChange], start_ns: int, end_ns: int) -> Iterator[Span]:
    """Yield a monitor's suspicions between one of its starts and its next crash, or the end of the run.

    A monitor that restarts trusts all nodes again, without an event. So no suspicion lasts beyond `end_ns`.
    """
    own_changes = [change for change in changes if start_ns <= change.time < end_ns]
    for change, following in zip_longest(own_changes, own_changes[1:]):
        until_ns = following.time if following else end_ns
        if isinstance(change, Suspected) and change.time < until_ns:
            yield change.time, until_ns


def _uptime_spans(recording: Recording, node: str) -> list[Span]:
    """Return the spans between a node's downtimes, within the run."""
    downtimes = downtimes_of(recording).get(node, [])
    starts = [0, *(downtime.ready_ns for downtime in downtimes)]
    ends = [*(downtime.died_ns for downtime in downtimes), END_OF_TIME]
    return intersect_spans(list(zip(starts, ends, strict=True)), [(0, recording.info.end_ns)])


def _downtime_spans(recording: Recording, node: str) -> list[Span]:
    """Return the spans in which a node had no process, within the run."""
    spans = [(downtime.died_ns, downtime.started_ns) for downtime in downtimes_of(recording).get(node, [])]
    return intersect_spans(spans, [(0, recording.info.end_ns)])
