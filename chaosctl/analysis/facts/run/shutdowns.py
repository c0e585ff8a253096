"""The graceful shutdowns of real programs, from the runner's events.

A fault only asks for the restart when its time is up. The node keeps running until it exits or is killed, and starts
again only then:

    event    StopRequested ───────────────────── (Killed) ─ Exited, Started
    row      applied ───────── healed
"""

from typing import NamedTuple

from chaosctl.faults.row import FaultRow
from chaosctl.recording.event_types.runner import Exited, Killed, StopRequested
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class Shutdown(NamedTuple):
    """One process from SIGTERM to its exit. A step that never came has the time END_OF_TIME."""

    node: str
    requested_ns: int
    killed_ns: int = END_OF_TIME
    exited_ns: int = END_OF_TIME


@cached_per_recording
def shutdowns_of(recording: Recording) -> list[Shutdown]:
    """Return the shutdowns in order, whether a fault, an upgrade or the last restart has asked for them."""
    shutdowns: list[Shutdown] = []
    positions: dict[str, int] = {}  # Of the shutdown that each node is in.
    for event in events_of(recording, StopRequested, Killed, Exited):
        position = positions.get(event.node)
        if isinstance(event, StopRequested):
            positions[event.node] = len(shutdowns)
            shutdowns.append(Shutdown(event.node, requested_ns=event.time))
        elif position is not None and isinstance(event, Killed):
            shutdowns[position] = shutdowns[position]._replace(killed_ns=event.time)
        elif position is not None:
            shutdowns[position] = shutdowns[position]._replace(exited_ns=event.time)
            del positions[event.node]
    return shutdowns


def overdue_shutdowns(recording: Recording) -> list[Shutdown]:
    """Return the shutdowns that took so long that chaosctl killed the node, and not those that a crash has hit."""
    crashes = [row for row in recording.faults if row.is_crash_start and not row.fault.is_graceful_shutdown()]
    overdue = []
    for shutdown in shutdowns_of(recording):
        crashes_ns = (crash.time for crash in crashes if shutdown.node in crash.targets)
        has_crashed = any(shutdown.requested_ns <= time_ns <= shutdown.exited_ns for time_ns in crashes_ns)
        if shutdown.killed_ns != END_OF_TIME and not has_crashed:
            overdue.append(shutdown)
    return overdue


def late_exits_ns(recording: Recording, healed: FaultRow) -> dict[str, int]:
    """Return when each target of a SIGTERM exited, if it was still shutting down when the fault's time was up."""
    if not healed.fault.is_graceful_shutdown():
        return {}
    under_way = [each for each in shutdowns_of(recording) if each.requested_ns <= healed.time < each.exited_ns]
    return {each.node: each.exited_ns for each in under_way if each.node in healed.targets}
