"""When each node was down, and which nodes lost data, from the runner's events.

events     Killed or Exited     Started      Ready
Downtime   died_ns ──────────── started_ns ─ ready_ns
"""

from collections import defaultdict
from typing import NamedTuple

from chaosctl.history.event_types.runner import Exited, Killed, Ready, RunnerEvent, Started
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording, cached_per_recording

NEVER = 2**62
"""Stands for the time, or the index in the history, of something that did not happen. It sorts after all real ones."""


class Downtime(NamedTuple):
    """An interval in which a node could not serve. The node's first start counts as one."""

    died_ns: int
    """When the process ended. For the first start, this equals `started_ns`."""
    started_ns: int = NEVER
    """When the next process started."""
    ready_ns: int = NEVER
    """When that process answered `init`, or ended without an answer."""

    @property
    def is_death(self) -> bool:
        """Whether it began with a crash or an exit, and not with the first start."""
        return self.died_ns < self.started_ns


@cached_per_recording
def downtimes_of(recording: Recording) -> dict[str, list[Downtime]]:
    """Return each node's downtimes in order. Nodes without any are omitted."""
    by_node: defaultdict[str, list[Downtime]] = defaultdict(list)
    for event in events_of(recording, Started, Ready, Killed, Exited):
        _apply_event(event, by_node[event.node])
    return {node: downtimes for node, downtimes in by_node.items() if downtimes}


def down_at(recording: Recording, time_ns: int) -> set[str]:
    """Return the nodes that were down or still starting at this time."""
    down = set()
    for node, downtimes in downtimes_of(recording).items():
        if any(downtime.died_ns <= time_ns < downtime.ready_ns for downtime in downtimes):
            down.add(node)
    return down


def nodes_with_disk_loss(recording: Recording) -> set[str]:
    """Return the nodes on which a fault erased data that they had synced."""
    return {start.node for start in events_of(recording, Started) if start.wiped or start.lost_syncs}


def _apply_event(event: RunnerEvent, downtimes: list[Downtime]) -> None:
    """Advance the last of a node's downtimes, or begin a new one."""
    last = downtimes[-1] if downtimes else Downtime(0, 0, 0)  # A node without events counts as ready.
    has_process = last.started_ns != NEVER
    is_ready = last.ready_ns != NEVER
    match event:
        case Started() if not has_process:  # A restart.
            downtimes[-1] = Downtime(last.died_ns, started_ns=event.time)
        case Started():  # The first start.
            downtimes.append(Downtime(died_ns=event.time, started_ns=event.time))
        case Ready() if not is_ready:
            downtimes[-1] = Downtime(last.died_ns, min(last.started_ns, event.time), ready_ns=event.time)
        case Killed() | Exited() if has_process:  # A killed node also exits. Count that once.
            if not is_ready:
                downtimes[-1] = last._replace(ready_ns=event.time)
            downtimes.append(Downtime(died_ns=event.time))
