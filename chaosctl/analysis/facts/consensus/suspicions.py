"""When each failure detector suspected each node, and whether that node was running.

A *monitor* is a node that runs a failure detector. It *suspects* a node that seems to have crashed, and otherwise
*trusts* it. A `Watch` has these spans for one pair of nodes, sorted and disjoint:

    watched node   running ──────┤ down ─────────┤ starting ┤ running ──────
    monitor              ├───┤        ├─────────────────────────┤
                         a mistake    suspecting, rightly at first
"""

from collections.abc import Iterator
from itertools import product, zip_longest
from operator import attrgetter

import msgspec

from chaosctl.analysis.facts.run.node_lifetimes import downtimes_of
from chaosctl.recording.event_types.consensus import Suspected, SuspicionChange, Trusted
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span, intersect_spans, subtract_spans
from chaosctl.support.grouping import grouped


class Watch(msgspec.Struct, frozen=True):
    """A monitor and one node that it watches. While that node restarts, it is neither `running` nor `down`."""

    monitor: str
    watched: str
    watching: list[Span]
    """When the monitor was up, even if it was paused."""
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
    changes = grouped(events_of(recording, Suspected, Trusted), attrgetter("node", "of"))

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
    downtimes = [(downtime.died_ns, downtime.ready_ns) for downtime in downtimes_of(recording).get(node, [])]
    return subtract_spans((0, recording.info.end_ns), downtimes)


def _downtime_spans(recording: Recording, node: str) -> list[Span]:
    """Return the spans in which a node had no process, within the run."""
    spans = [(downtime.died_ns, downtime.started_ns) for downtime in downtimes_of(recording).get(node, [])]
    return intersect_spans(spans, [(0, recording.info.end_ns)])
