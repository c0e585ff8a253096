"""Finds the events that have cost a run its lost writes, such as a failover or a time with two leaders.

One partition can lose writes in several ways, and each has another cure:

    partition                       n2 becomes leader too                  heal
    |----------- failover ----------|------------- two-leaders ------------|

So a report gives each event that explains some write. The most common one alone would blame a lag for a split brain.
"""

from typing import NamedTuple, get_args

from chaosctl.analysis.facts.consensus.leadership import Overlap, overlaps_of, terms_of
from chaosctl.analysis.facts.run.node_lifetimes import nodes_down_at
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.reported_losses import older_winners
from chaosctl.analysis.findings.losses import Miss, losses_of
from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.node.pattern import LossEvent
from chaosctl.recording.recording import Recording, cached_per_recording


class StaleSuccessor(NamedTuple):
    """A node became leader although it had been down when the write was acknowledged."""

    node: str


def loss_events_of(recording: Recording) -> list[LossEvent | StaleSuccessor]:
    """Return each event that explains a lost write, in the order of `LossEvent`, and then each stale successor.

    A `LossEvent` counts only if the design declares it as a trade-off.
    """
    events = [event for loss in losses_of(recording) if (event := _event_of(recording, loss))]
    # `losses_of` has only the writes that a read has missed, and a stale leader may discard others.
    has_split_brain = any(_had_two_leaders(recording, write.time_ns) for write in lost_writes(recording).writes)
    if has_split_brain and "two-leaders" in recording.info.contract.loss_trade_offs:
        events.append("two-leaders")
    return [event for event in dict.fromkeys([*get_args(LossEvent), *events]) if event in events]


def _event_of(recording: Recording, loss: Miss) -> LossEvent | StaleSuccessor | None:
    acknowledged_ns = loss.write.ended_ns
    terms = terms_of(recording)
    leaders = {term.node for term in terms if term.start_ns <= acknowledged_ns <= term.end_ns}
    successors = {term.node for term in terms if acknowledged_ns < term.start_ns <= loss.read.ended_ns} - leaders
    if len(successors) == 1 and successors <= nodes_down_at(recording, acknowledged_ns):
        return StaleSuccessor(min(successors))

    has_happened: dict[LossEvent, bool] = {
        "two-leaders": _had_two_leaders(recording, acknowledged_ns),
        "failover": bool(successors),
        "crash": any(fault.row.is_crash_start and fault.start_ns > loss.write.sent_ns for fault in loss.candidates),
        "conflict": loss.write.invoked.index in _conflict_losers(recording),
    }
    trade_offs = recording.info.contract.loss_trade_offs
    return next((event for event in has_happened if has_happened[event] and event in trade_offs), None)


def _had_two_leaders(recording: Recording, time_ns: int) -> bool:
    return any(overlap.start_ns <= time_ns <= overlap.end_ns for overlap in _overlaps(recording))


@cached_per_recording
def _overlaps(recording: Recording) -> list[Overlap]:
    return overlaps_of(recording, only_running=True)


@cached_per_recording
def _conflict_losers(recording: Recording) -> set[int]:
    """Return the invocations of the writes that gave way to an older one."""
    return {conflict.loser.invocation_index for conflict in older_winners(recording, visibility_of(recording).writes)}
