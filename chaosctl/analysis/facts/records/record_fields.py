"""Finds the reads that returned a field of a record with a value that no order of its writes gives.

The value of a read names a write, which we call *shown*. Whether that write is recent enough is for other checks. The
history has the fields that differ from what the shown write implies (`recording/record_fields.py`). Such a difference
is right only if another write may have been the last one for this field:

    update A    |------|
    update B              |------------|
    update C                   |------------|
    read                                        |----|    shows C, so a field may be from B or C, but not from A

With `promise = "eventual"`, a replica may get the writes in any order, even an update before its create. So until the
final reads, any write may have been the last one.

A read that may follow the delete of its record is left out, because the next holder of its ID may have answered it.

A cache may hide a damaged row from every read, so a release also compares the records that nobody updates in its lists.
A list may have fewer fields than a read, or format them otherwise. So a field is wrong there only if an earlier list
has returned it as it was sent.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.analysis.facts.data.deletes import may_read_stale
from chaosctl.analysis.facts.records.records import RecordHistory, records_of
from chaosctl.recording.calls import Call, successful_calls
from chaosctl.recording.record_fields import ChangedField, FieldRole
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class WrongField(NamedTuple):
    """One field in one read or list that no order of the writes explains."""

    record: RecordHistory
    read: Call
    field: ChangedField


@cached_per_recording
def field_roles(recording: Recording) -> dict[str, FieldRole]:
    """Return the role of each field of the create. There are none unless clients send records over HTTP."""
    roles: dict[str, FieldRole] = {}
    if recording.info.data_type == "records":
        for row in recording.operations:
            if row.fields and row.fields.roles:
                roles = row.fields.roles
    return roles


def compared_reads(recording: Recording) -> Iterator[tuple[RecordHistory, Call]]:
    """Yield the reads that have returned a value of their own record, before any delete of it was sent."""
    records = records_of(recording)
    for record in records.by_name.values():
        for read in _successful_reads(record):
            if records.owner_of(read.result[1]) is record and not record.may_be_deleted_by(read):
                yield record, read


def wrong_fields(recording: Recording) -> list[WrongField]:
    """Return each wrong field of each read, in the order of the responses."""
    roles = field_roles(recording)
    is_eventual = may_read_stale(recording.info)
    wrong = list(_wrong_in_lists(recording))
    for record, read in compared_reads(recording):
        if not (read.last.fields and read.last.fields.changed):
            continue
        rivals = _rivals(record, read, in_any_order=is_eventual and not read.invoked.final)
        for field in read.last.fields.changed:
            if not _is_explained(field, roles[field.name], rivals, record, read):
                wrong.append(WrongField(record, read, field))
    return sorted(wrong, key=lambda each: each.read.last.index)


def _wrong_in_lists(recording: Recording) -> Iterator[WrongField]:
    records = records_of(recording)
    names = {name for name, role in field_roles(recording).items() if role.is_compared}
    listed_as_sent: defaultdict[int, set[str]] = defaultdict(set)
    for call in sorted(successful_calls(recording, "list"), key=lambda call: call.last.index):
        for listed in call.last.fields.listed if call.last.fields else ():
            record = records.by_name.get(listed.created)
            for field in listed.changed:
                if record and field.found is not None and field.name in listed_as_sent[listed.created]:
                    yield WrongField(record, call, field)
            listed_as_sent[listed.created] |= names - {field.name for field in listed.changed}


def _is_explained(field: ChangedField, role: FieldRole, rivals: set[int], record: RecordHistory, read: Call) -> bool:
    if role.ends_with_update:
        return bool(rivals - {record.name}) or read.result[1] != record.name
    if role is FieldRole.KEPT:  # An update that overtakes its create may make a record with only its own fields.
        return record.name in rivals
    if role is FieldRole.UPDATED:
        # The adapter does not know the updates that were sent after the read.
        has_later_update = any(record.attempts[value][0].invoked.index > read.invoked.index for value in rivals)
        return not rivals.isdisjoint(field.sent_by) or (has_later_update and field.found is not None)
    return False


def _rivals(record: RecordHistory, read: Call, *, in_any_order: bool) -> set[int]:
    """Return the values of the writes that may have taken effect after the shown one, and before the read ended."""
    shown = read.result[1]
    shown_index = record.attempts[shown][0].invoked.index
    first_shown: dict[int, int] = {}  # For each value, the row at which a read first returned it.
    for each in sorted(_successful_reads(record), key=lambda call: call.last.index):
        if isinstance(each.result[1], int):
            first_shown.setdefault(each.result[1], each.last.index)

    rivals = set()
    for value, attempts in record.attempts.items():
        is_rejected = all(call.outcome == "fail" for call in attempts) and value not in first_shown
        if value == shown or is_rejected or attempts[0].invoked.index > read.last.index:
            continue
        acknowledged = [call.last.index for call in attempts if call.outcome == "ok" and not call.is_deferred]
        done_index = min(acknowledged, default=first_shown.get(value, END_OF_TIME))
        if in_any_order or done_index > shown_index:
            rivals.add(value)
    return rivals


def _successful_reads(record: RecordHistory) -> list[Call]:
    return [call for call in record.calls if call.verb == "read" and call.outcome == "ok"]
