"""Finds the records that the lists before the final reads lacked: for too long, or for good."""

from collections.abc import Collection
from itertools import takewhile
from typing import NamedTuple

from chaosctl.analysis.facts.data.pages import may_have_unread_pages
from chaosctl.analysis.facts.records.records import RecordHistory, records_of
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.node.event import SECOND_PAGE
from chaosctl.recording.calls import Call, calls_of, successful_calls
from chaosctl.recording.events import node_events
from chaosctl.recording.recording import Recording


class ListGap(NamedTuple):
    """A list, and the records that it lacked although no client has deleted them."""

    call: Call
    lacking: list[RecordHistory]
    reads: dict[RecordHistory, Call]
    """Those that a read through the same node had found since the last write of any client, each with that read."""
    due_ns: int
    """`recovery_timeout` after that write. A list that is sent from then on cannot be just late."""


def gap_before_faults(recording: Recording) -> ListGap | None:
    """Return the gap in the latest list before any fault, if it has one."""
    lists = _lists_before_faults(recording)
    return _gap_in(recording, lists[-1]) if lists else None


def overdue_gap_before_faults(recording: Recording) -> ListGap | None:
    """Return the first list before any fault that lacked records for longer than an index may lag."""
    timeout_ns = recording.info.timing.recovery_timeout_ns
    if not timeout_ns:  # The recording does not say how long that is.
        return None
    for call in _lists_before_faults(recording):
        if call.sent_ns >= timeout_ns:  # Spares us the many lists of the preflight.
            gap = _gap_in(recording, call)
            if gap and gap.reads and call.sent_ns >= gap.due_ns:
                return gap
    return None


def _lists_before_faults(recording: Recording) -> list[Call]:
    """Return none if they may be only first pages."""
    if may_have_unread_pages(recording):
        return []
    start_ns = Phases.of(recording).faults_start_ns
    return [call for call in lists_before_final_reads(recording) if start_ns is None or call.ended_ns < start_ns]


def lists_before_final_reads(recording: Recording) -> list[Call]:
    return [call for call in successful_calls(recording, "list") if not call.invoked.final]


def _gap_in(recording: Recording, listing: Call) -> ListGap | None:
    lacking = _lacking_in(recording, listing)
    if not lacking:
        return None
    writes = calls_of(recording, "create", "update", "delete")
    written_ns = max(call.ended_ns for call in writes if call.invoked.index < listing.last.index)
    owner_of = records_of(recording).owner_of
    reads = {}
    for record in lacking:
        for call in record.calls:
            is_between = written_ns <= call.sent_ns and call.last.index < listing.invoked.index
            is_own_read = call.verb == "read" and call.outcome == "ok" and call.node == listing.node
            if is_between and is_own_read and owner_of(call.result[1]) is record:
                reads[record] = call
    return ListGap(listing, lacking, reads, written_ns + recording.info.timing.recovery_timeout_ns)


def _lacking_in(recording: Recording, listing: Call) -> list[RecordHistory]:
    records = records_of(recording)
    listed = set(map(records.owner_of, listing.result))
    return [record for record in records.by_name.values() if record not in listed and _must_be_in(listing, record)]


def first_list_of_skips(recording: Recording) -> Call | None:
    """Return the list since which each one before the final reads has skipped a record, or None.

    A bug at the edge of a page skips other records whenever rows come or go, so that no single gap lasts.
    """
    if may_have_unread_pages(recording):
        return None
    skipping = list(takewhile(lambda call: _skips(recording, call), reversed(lists_before_final_reads(recording))))
    return skipping[-1] if skipping else None


def _skips(recording: Recording, listing: Call) -> bool:
    """Return whether a list lacks a record, but has a newer one. An index that lags lacks only the newest."""
    lacking = [create for record in _lacking_in(recording, listing) for create in record.creates_by_id.values()]
    shown = [record.calls[0] for record in map(records_of(recording).owner_of, listing.result) if record]
    if not (lacking and shown):
        return False
    return min(create.last.index for create in lacking) < max(create.invoked.index for create in shown)


def has_too_short_lists(control: Recording, failed: Recording) -> bool:
    """Return whether the lists of a control run never reached the size at which those of a failed run may go wrong.

    That is a second page, or a length at which several lists have stopped while they lacked records.
    """
    if node_events(failed, SECOND_PAGE) and not node_events(control, SECOND_PAGE):
        return True
    longest = _longest_list(failed)
    checkpoints = [call for call in lists_before_final_reads(failed) if call.sent_ns]  # The preflight has the time 0.
    lists = [*checkpoints, *successful_calls(failed, "list", final=True)[-1:]]
    full = [call for call in lists if len(call.result) == longest and _lacking_in(failed, call)]
    return len(full) > 1 and _longest_list(control) <= longest


def _longest_list(recording: Recording) -> int:
    return max((len(call.result) for call in successful_calls(recording, "list")), default=0)


def first_list_with_gap(recording: Recording, lacking_at_end: Collection[RecordHistory]) -> Call | None:
    """Return the first list before the final reads that lacked a record which no later list had, or None.

    Clients may delete such a record before the end, and then nothing shows whether it was only late. So those count
    only if the list is whole, and has never been late with a record.
    """
    records = records_of(recording)
    gaps: dict[RecordHistory, Call] = {}
    may_be_harmless = may_have_unread_pages(recording)
    for call in successful_calls(recording, "list"):
        listed = {records.owner_of(value) for value in call.result}
        for record in records.by_name.values():
            if record in listed and record in gaps:
                del gaps[record]
                may_be_harmless = True
            elif record not in listed and _must_be_in(call, record):
                gaps.setdefault(record, call)
    lasting = [call for record, call in gaps.items() if record in lacking_at_end or not may_be_harmless]
    return min((call for call in lasting if not call.invoked.final), key=lambda call: call.ended_ns, default=None)


def _must_be_in(listing: Call, record: RecordHistory) -> bool:
    is_created = any(call.last.index < listing.invoked.index for call in record.creates_by_id.values())
    return is_created and not record.may_be_deleted_by(listing)
