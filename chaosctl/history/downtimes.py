"""When each node was down, and which nodes lost data, from the runner's events."""

from collections import defaultdict
from typing import NamedTuple

from chaosctl.history.event_types.runner import Exited, Killed, Ready, Started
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
    downtimes: defaultdict[str, list[Downtime]] = defaultdict(list)
    for event in events_of(recording, Started, Ready, Killed, Exited):
        times = downtimes[event.node]
        last = times[-1] if times else Downtime(0, 0, 0)
        match event:
            case Started() if last.started_ns == NEVER:
                times[-1] = Downtime(last.died_ns, event.time)
            case Started():
                times.append(Downtime(event.time, event.time))
            case Ready() if last.ready_ns == NEVER:
                times[-1] = Downtime(last.died_ns, min(last.started_ns, event.time), event.time)
            case Killed() | Exited() if last.started_ns != NEVER:  # A killed node also exits. Count that once.
                if last.ready_ns == NEVER:
                    times[-1] = last._replace(ready_ns=event.time)
                times.append(Downtime(event.time))
    return {node: times for node, times in downtimes.items() if times}


def down_at(recording: Recording, time_ns: int) -> set[str]:
    """Return the nodes that were down or still starting at this time."""
    downtimes = downtimes_of(recording).items()
    return {node for node, times in downtimes if any(down.died_ns <= time_ns < down.ready_ns for down in times)}


def nodes_with_disk_loss(recording: Recording) -> set[str]:
    """Return the nodes on which a fault erased data that they had synced."""
    return {start.node for start in events_of(recording, Started) if start.wiped or start.lost_syncs}
