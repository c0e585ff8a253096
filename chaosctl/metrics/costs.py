"""What operations and elections cost in messages and disk syncs.

The cost of an operation includes all that happened in its phase, such as heartbeats and elections. In simulation the
counts are exact, so they make stable thresholds. A message from a node to itself is not traffic.
"""

from collections import Counter
from typing import ClassVar, NamedTuple

from chaosctl.history.event_types.runner import Synced
from chaosctl.history.events import iter_events
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.recording import Recording, cached_per_recording
from chaosctl.metrics.metric import PHASES, Observed


class MessagesPerOperation:
    """Messages between nodes per successful operation."""

    unit: ClassVar[str] = "messages"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("messages",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a ratio per phase; nothing without a message log."""
        traffic = _traffic(observed.recording)
        return [] if traffic is None else _per_operation(observed, traffic.by_phase)


class SyncsPerOperation:
    """Disk syncs per successful operation. The syncs of a database server are not seen."""

    unit: ClassVar[str] = "syncs"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("pattern",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a ratio per phase; nothing if chaosctl does not see the disks."""
        syncs_ns = [sync.time for sync in iter_events(observed.recording, Synced)]
        info = observed.recording.info
        sees_disks = info.pattern and info.options.get("backend", "embedded") == "embedded"
        if not syncs_ns and not sees_disks:
            return []
        return _per_operation(observed, _count_by_phase(observed, syncs_ns))


class MessagesPerElection:
    """Messages of the election protocol per election that a node won.

    Messages of unsuccessful elections count too.
    """

    unit: ClassVar[str] = "messages"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("election-messages",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the ratio over the whole run, the start included; nothing without a message log or a winner."""
        types = observed.recording.info.election_messages
        won = len(observed.terms)
        if not types or not won:
            return []
        traffic = _traffic(observed.recording)
        if traffic is None:
            return []
        sent = {kind: traffic.by_type[kind] for kind in types}
        return [MeasuredValue(sum(sent.values()) / won, won, extra={"sent": sent})]


class _Traffic(NamedTuple):
    """How many messages the nodes sent to each other."""

    by_phase: Counter[str]
    by_type: Counter[str]


@cached_per_recording
def _traffic(recording: Recording) -> _Traffic | None:
    """Count the messages between different nodes in one pass over the log; None if it cannot show them."""
    observed = Observed(recording)
    nodes = frozenset(recording.info.nodes)
    traffic = _Traffic(Counter(), Counter())
    has_log = False
    for row in recording.messages():
        has_log = True
        is_between_nodes = row.process != row.dest and row.process in nodes and row.dest in nodes
        if row.status == "sent" and is_between_nodes:
            traffic.by_type[row.type] += 1
            for phase in observed.phases_at(row.time):
                traffic.by_phase[phase] += 1
    return traffic if has_log and not recording.info.is_service else None


def _per_operation(observed: Observed, counts: Counter[str]) -> list[MeasuredValue]:
    """Divide each phase's count by the number of operations that succeeded in that phase."""
    successes_ns = [call.ended_ns for call in observed.calls if call.outcome == "ok"]
    successes = _count_by_phase(observed, successes_ns)
    phases = [phase for phase in PHASES if successes[phase]]
    return [MeasuredValue(counts[phase] / successes[phase], successes[phase], phase) for phase in phases]


def _count_by_phase(observed: Observed, times_ns: list[int]) -> Counter[str]:
    return Counter(phase for time_ns in times_ns for phase in observed.phases_at(time_ns))
