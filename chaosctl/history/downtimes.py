"""When each node was down, as the runner saw it: from its death to its restart, and until it answered again."""

from typing import NamedTuple

from chaosctl.history.events import runner_events
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.node.messages import RUNNER

DEATHS = frozenset({"killed", "exited"})

NEVER = 2**62
"""Later than any run ends."""


class Downtime(NamedTuple):
    """A node died, was started again, and answered `init`. Its first start is one too, without a death before it."""

    died_ns: int
    started_ns: int = NEVER
    ready_ns: int = NEVER

    @property
    def is_death(self) -> bool:
        """Whether it is more than a first start."""
        return self.died_ns < self.started_ns


@cached_per_recording
def downtimes_of(recording: Recording) -> dict[str, list[Downtime]]:
    """Return when each node was down, in order; nodes that always were there are left out."""
    found: dict[str, list[Downtime]] = {}
    for event in recording.events:
        if event.role != RUNNER or (event.event not in DEATHS and event.event not in ("started", "ready")):
            continue
        times = found.setdefault(event.node, [])
        last = times[-1] if times else Downtime(0, 0, 0)
        if event.event == "ready":
            if last.ready_ns == NEVER:
                times[-1] = Downtime(last.died_ns, min(last.started_ns, event.time), event.time)
        elif event.event == "started":
            if last.started_ns == NEVER:
                times[-1] = Downtime(last.died_ns, event.time)
            else:
                times.append(Downtime(event.time, event.time))
        elif last.started_ns != NEVER:  # A node that is killed also exits: one death.
            if last.ready_ns == NEVER:  # It died while it started.
                times[-1] = last._replace(ready_ns=event.time)
            times.append(Downtime(event.time))
    return {node: times for node, times in found.items() if times}


def down_at(recording: Recording, time_ns: int) -> set[str]:
    """Return the nodes that were dead, or started again and not yet answering, at a time."""
    down = downtimes_of(recording).items()
    return {node for node, times in down if any(one.died_ns <= time_ns < one.ready_ns for one in times)}


def forgetful_nodes(recording: Recording) -> set[str]:
    """Return the nodes that started again with less on their disks than they had synced."""
    starts = runner_events(recording, "started")
    return {event.node for event in starts if event.fields.get("wiped") or event.fields.get("lost_syncs")}
