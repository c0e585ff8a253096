"""Finds the records that cannot be judged, because the service has used their ID again.

Clients send some updates together with the delete of their record, or just after it. If the service gives the ID to a
new record at once, as SQLite does by default, such a *late* update rightly changes the new record:

    update A to 7 --------------------------------------> ok
         delete A, with ID 5     create B, ok with ID 5         a read of ID 5 returns 7

That looks as if A had come back, and as if B were lost. So A is not judged if reads have returned the value of a late
update after A was gone, and another record may have had the ID for that update and each such read. B is not judged if
one of its own reads has returned the value. A late update whose value no such read returns excuses nothing.

The other record may also be that of an indeterminate create, whose ID no client has learned. That counts only if the
run saw an ID used again. Nobody can delete such a record, so it explains at most one ID.
"""

from bisect import bisect_left
from collections.abc import Iterator
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.data.deletes import MISSING, is_conflict
from chaosctl.analysis.facts.records.records import RecordHistory, records_of
from chaosctl.recording.calls import Call, successful_calls
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class _LateUpdate(NamedTuple):
    """An update that had not ended when the delete of its record was sent."""

    record: RecordHistory
    value: int
    start_index: int
    end_index: int
    """The rows of the history between which it may take effect."""

    @property
    def record_id(self) -> str:
        return next(iter(self.record.creates_by_id))


@cached_per_recording
def unjudged_records(recording: Recording) -> set[RecordHistory]:
    """Return the records whose reads may show an update that has reached the next holder of their ID."""
    records = records_of(recording)
    if all(len(holders) == 1 for holders in records.holders.values()):
        return set()
    unjudged: set[RecordHistory] = set()
    unexplained = []
    for record in records.by_name.values():
        for update in _late_updates(record):
            reached = [
                other for other, create in records.holders[update.record_id] if _may_reach(update, other, create)
            ]
            unjudged.update(other for other in reached if _has_shown(other, update))
            revivals = _revivals(update)
            if not all(any(_may_show(other, read) for other in reached) for read in revivals):
                unexplained.append(update)
            elif revivals:
                unjudged.add(record)
    return unjudged | _explained_by_unknown_ids(recording, unexplained)


def _late_updates(record: RecordHistory) -> Iterator[_LateUpdate]:
    if record.delete is None or record.key is None:
        return
    for value, attempts in record.attempts.items():
        if value == record.name:
            continue
        start_index = attempts[0].invoked.index
        is_shown = any(read.last.index < record.delete.invoked.index for read in record.reads_of(value))
        if any(call.outcome == "info" or (call.is_deferred and not is_shown) for call in attempts):
            yield _LateUpdate(record, value, start_index, END_OF_TIME)
            continue
        effective = filter(_may_have_taken_effect, attempts)
        if ends := [call.last.index for call in effective if record.may_be_deleted_by(call)]:
            yield _LateUpdate(record, value, start_index, max(ends))


def _may_have_taken_effect(update: Call) -> bool:
    """An update that found nothing, or met a conflict, may be a proxy's repeat of one that took effect."""
    return update.outcome == "ok" or update.error == MISSING or is_conflict(update)


def _may_reach(update: _LateUpdate, other: RecordHistory, create: Call) -> bool:
    """Return whether another holder may have got the ID after the delete, and before the update took effect."""
    is_later_holder = other is not update.record and update.record.may_be_deleted_by(create)
    return is_later_holder and other.creates[0].invoked.index < update.end_index


def _revivals(update: _LateUpdate) -> list[Call]:
    """Return the reads that returned the value of an update, if its record was gone when the later of them began."""
    record = update.record
    reads = [call for call in record.calls if call.verb == "read" and call.outcome == "ok"]
    own_values = list(record.attempts)
    signs = [read for read in reads if read.result[1] not in own_values and record.may_be_deleted_by(read)]
    if record.delete and record.delete.outcome == "ok" and not record.delete.is_deferred:
        signs.append(record.delete)
    gone_index = min((call.last.index for call in signs), default=END_OF_TIME)
    shown_by = record.reads_of(update.value)
    return [read for read in shown_by if max(read.invoked.index, update.start_index) > gone_index]


def _has_shown(holder: RecordHistory, update: _LateUpdate) -> bool:
    return any(_may_show(holder, read) for read in holder.reads_of(update.value))


def _may_show(record: RecordHistory, read: Call) -> bool:
    """Return whether a record may have existed during a read."""
    delete = record.delete
    gone_index = delete.last.index if delete and delete.outcome == "ok" and not delete.is_deferred else END_OF_TIME
    return record.creates[0].invoked.index < read.last.index and read.invoked.index < gone_index


def _explained_by_unknown_ids(recording: Recording, updates: list[_LateUpdate]) -> set[RecordHistory]:
    """Return the records of these updates for whose IDs there are enough earlier creates without a known ID."""
    create_indexes = _indexes_of_unknown_ids(recording)
    taken_ids: set[str] = set()
    explained = set()
    for update in sorted(updates, key=attrgetter("end_index")):
        if update.record_id in taken_ids or len(taken_ids) < bisect_left(create_indexes, update.end_index):
            taken_ids.add(update.record_id)
            explained.add(update.record)
    return explained


def _indexes_of_unknown_ids(recording: Recording) -> list[int]:
    """Return when each indeterminate create was sent, unless a final list shows that its value is unchanged."""
    records = records_of(recording)
    listed: set[RecordHistory | None] = set()
    for call in successful_calls(recording, "list", final=True):
        listed.update(map(records.owner_of, call.result))
    indexes = []
    for record in records.by_name.values():
        if record.key is None and record not in listed and any(call.outcome == "info" for call in record.creates):
            indexes.append(record.creates[0].invoked.index)
    return sorted(indexes)
