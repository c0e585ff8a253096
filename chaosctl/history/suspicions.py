"""When failure detectors suspected the nodes that they watch, and when those nodes were really down.

A *monitor* is a node that runs a failure detector. It *suspects* a node that seems to have crashed, and otherwise
*trusts* it. All lists of spans here are sorted and disjoint.
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import product, zip_longest

import msgspec

from chaosctl.history.downtimes import NEVER, downtimes_of
from chaosctl.history.event_types.elections import Suspected, SuspicionChange, Trusted
from chaosctl.history.events import events_of
from chaosctl.history.phases import Span
from chaosctl.history.recording import Recording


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

    def both_running(self, within: Span) -> list[Span]:
        """Return the parts of an interval in which a suspicion would be wrong."""
        return overlaps(overlaps(self.watching, self.running), [within])


def watches_of(recording: Recording) -> list[Watch]:
    """Pair each node with the role `monitor` with every other node that has the role `watched`."""
    placement = recording.info.placement
    changes: defaultdict[tuple[str, str], list[SuspicionChange]] = defaultdict(list)
    for change in events_of(recording, Suspected, Trusted):
        changes[change.node, change.of].append(change)

    watches = []
    for monitor, watched in product(placement.get("monitor", ()), placement.get("watched", ())):
        if monitor != watched:
            watching = _running(recording, monitor)
            suspecting = [span for uptime in watching for span in _suspecting(changes[monitor, watched], *uptime)]
            running = _running(recording, watched)
            down = _down(recording, watched)
            watches.append(Watch(monitor, watched, watching, suspecting, running, down))
    return watches


def overlaps(spans: list[Span], others: list[Span]) -> list[Span]:
    """Return the sorted intersection of two lists of disjoint intervals."""
    common = []
    for (start, end), (other_start, other_end) in product(spans, others):
        latest_start = max(start, other_start)
        earliest_end = min(end, other_end)
        if latest_start < earliest_end:
            common.append((latest_start, earliest_end))
    return sorted(common)


def _suspecting(changes: list[SuspicionChange], start_ns: int, end_ns: int) -> Iterator[Span]:
    """Yield the suspicions of one incarnation. A monitor trusts all nodes when it starts, without an event."""
    within = [change for change in changes if start_ns <= change.time < end_ns]
    for change, following in zip_longest(within, within[1:]):
        until_ns = following.time if following else end_ns
        if isinstance(change, Suspected) and change.time < until_ns:
            yield change.time, until_ns


def _running(recording: Recording, node: str) -> list[Span]:
    """Return the spans between a node's downtimes, within the run."""
    downtimes = downtimes_of(recording).get(node, [])
    starts = [0, *(down.ready_ns for down in downtimes)]
    ends = [*(down.died_ns for down in downtimes), NEVER]
    return overlaps(list(zip(starts, ends, strict=True)), [(0, recording.info.end_ns)])


def _down(recording: Recording, node: str) -> list[Span]:
    spans = [(down.died_ns, down.started_ns) for down in downtimes_of(recording).get(node, [])]
    return overlaps(spans, [(0, recording.info.end_ns)])
