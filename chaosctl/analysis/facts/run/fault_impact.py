"""Says whether a fault had an effect, and what a crash dropped.

A fault had an effect if it affected a node or a message, which its row "healed" counts. If a run was interrupted before
that row, neither an effect nor its absence is known.
"""

from bisect import bisect_right
from operator import attrgetter
from typing import NamedTuple

from chaosctl.faults.row import FaultRow
from chaosctl.recording.event_types.runner import PointReached, Ready, Synced
from chaosctl.recording.event_types.storage import AnsweredEarly
from chaosctl.recording.events import events_of, iter_events
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.grouping import grouped
from chaosctl.support.units import NS_PER_MS

MAX_TRIGGER_NS = 5 * NS_PER_MS
"""An event so close to the start of a fault has triggered it, or is the reaction to it.

This is a choice: on real processes, the two are recorded a moment apart, and a wider span would take in other events.
"""


@cached_per_recording
def effective_occurrences(recording: Recording) -> frozenset[int]:
    """Return the occurrences of the faults that had an effect."""
    return frozenset(row.occurrence for row in recording.faults if row.phase == "healed" and row.touched)


@cached_per_recording
def ineffective_occurrences(recording: Recording) -> frozenset[int]:
    """Return the occurrences of the faults that never started, or ended without an effect."""
    over = frozenset(row.occurrence for row in recording.faults if row.phase in ("healed", "never"))
    return over - effective_occurrences(recording)


def tolerated_without_effect(recording: Recording) -> list[FaultRow]:
    """Return the last row of each fault of a stepwise run that tested nothing, and yet allows a verdict.

    A fault without an effect normally makes the verdict unknown. The two exceptions are a fault between nodes that had
    no traffic, and a fault that chaosctl drew at random.
    """
    setup = recording.info.setup
    if not setup.waits_for_recovery:
        return []
    ineffective = ineffective_occurrences(recording)
    last_rows = {row.occurrence: row for row in recording.faults if row.occurrence in ineffective}
    return [row for row in last_rows.values() if row.met_no_traffic or setup.has_drawn_faults]


def triggering_points(recording: Recording, fault: FaultRow) -> list[PointReached]:
    """Return the points that the targets of a fault reached as it started, in order."""
    points = _points(recording)
    first = bisect_right(points, fault.time - MAX_TRIGGER_NS - 1, key=attrgetter("time"))
    end = bisect_right(points, fault.time + MAX_TRIGGER_NS, key=attrgetter("time"))
    return [point for point in points[first:end] if point.node in fault.targets]


@cached_per_recording
def _points(recording: Recording) -> list[PointReached]:
    return sorted(events_of(recording, PointReached), key=attrgetter("time"))


class DroppedData(NamedTuple):
    """What a pattern's node had not fsynced when it crashed. One of the two fields is set."""

    keys: tuple[str, ...] = ()
    """The keys of its store, which are known if it crashed at a point."""
    early_response: str = ""
    """The type of a response that it had sent before the fsync of the change behind it."""


def dropped_by(recording: Recording, crash: FaultRow) -> DroppedData | None:
    """Return the unsynced data that a crash dropped, or None if the recording shows none."""
    for point in reversed(triggering_points(recording, crash)):
        if keys := _unsynced_keys(point):
            return DroppedData(keys=keys)
    for node in crash.targets:
        events = _durability_events(recording).get(node, [])
        count = bisect_right(events, crash.time, key=attrgetter("time"))
        if count and isinstance(last := events[count - 1], AnsweredEarly):
            return DroppedData(early_response=last.answer)
    return None


def _unsynced_keys(point: PointReached) -> tuple[str, ...]:
    keys = [key.partition("/")[2] for key in point.unsynced or ()]  # Each is recorded as "role/key".
    # Under "seen/", `claim_request` notes the requests that a role has handled. They explain nothing.
    return tuple(key for key in keys if not key.startswith("seen/"))


@cached_per_recording
def _durability_events(recording: Recording) -> dict[str, list[AnsweredEarly | Synced | Ready]]:
    """Return each node's early responses, and the fsyncs and restarts after which they are no longer at risk."""
    if not events_of(recording, AnsweredEarly):  # The usual case, in which we need not read the many fsyncs.
        return {}
    events: list[AnsweredEarly | Synced | Ready] = list(iter_events(recording, AnsweredEarly, Synced, Ready))
    return grouped(sorted(events, key=attrgetter("time")), attrgetter("node"))
