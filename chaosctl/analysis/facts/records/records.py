"""What clients did to each record of a service that makes its own IDs.

A record is named by the unique value of its create. Its ID is only an address, because a service may give it to
another record after a delete. So the history has these operations, and reports show the ID instead of the name:

    operation    argument            result
    create       [record, record]    [record, record, id]
    read         [record, null]      [record, value], with null for a miss
    update       [record, value]     the same
    delete       [record, null]      the same
    list         null                the values of all records

A write may be sent several times. Each of these *attempts* is a call of its own, with the same argument.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from chaosctl.analysis.facts.data.deletes import by_effect
from chaosctl.analysis.facts.data.values import hashable
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.grouping import first_of_each


@dataclass(eq=False)
class RecordHistory:
    """The calls of one record, each list in order of invocation."""

    name: int
    calls: list[Call] = field(default_factory=list)
    attempts: dict[int, list[Call]] = field(default_factory=dict)
    """The attempts of its create and of each update, by the value that they write."""
    delete: Call | None = None
    """The first delete that may have taken effect, with the outcome that says whether it has (`deletes.py`)."""
    key: int | str | None = None
    """Its ID, or a text such as "16 (2)" for the second record with that ID. None if no client learned the ID."""

    @property
    def creates(self) -> list[Call]:
        """The attempts of its create."""
        return self.attempts.get(self.name, [])

    @property
    def creates_by_id(self) -> dict[str, Call]:
        """The first response with each ID that its create returned. There is one, unless it was applied twice."""
        created = sorted((call for call in self.creates if call.outcome == "ok"), key=lambda call: call.last.index)
        return first_of_each(created, lambda call: str(id_in(call)))  # In a path, 16 and "16" are the same address.

    def reads_of(self, value: int) -> list[Call]:
        """Return its reads that returned this value."""
        return [call for call in self.calls if call.verb == "read" and call.outcome == "ok" and call.result[1] == value]

    def may_be_deleted_by(self, call: Call) -> bool:
        """Return whether a delete that may have taken effect was sent before this call ended."""
        return self.delete is not None and self.delete.invoked.index < call.last.index


@dataclass
class RecordIndex:
    """All records of a run."""

    by_name: dict[int, RecordHistory]
    by_value: dict[int, RecordHistory]
    holders: dict[str, list[tuple[RecordHistory, Call]]]
    """The records that got each ID, with the create that returned it, in the order of these responses."""

    def owner_of(self, value: object) -> RecordHistory | None:
        """Return the record to which a client wrote this value, if any did."""
        return self.by_value.get(hashable(value))


def id_in(create: Call) -> int | str:
    """Return the ID in the response to a successful create."""
    record_id: int | str = create.result[2]
    return record_id


@cached_per_recording
def records_of(recording: Recording) -> RecordIndex:
    """Group the calls by record. The result is empty for any other data type."""
    records = RecordIndex({}, {}, {})
    if recording.info.data_type != "records":
        return records
    calls = calls_of(recording, "create", "read", "update", "delete")
    if not all(map(_has_form, calls)):  # A user's workload may declare records wrongly. Nothing is compared then.
        return records
    for call in calls:
        name, value = call.invoked.value
        record = records.by_name.setdefault(name, RecordHistory(name))
        record.calls.append(call)
        if call.verb in ("create", "update"):
            record.attempts.setdefault(value, []).append(call)
            records.by_value[value] = record
        elif call.verb == "delete" and record.delete is None:
            delete = by_effect(recording.info, call)
            record.delete = None if delete.outcome == "fail" else delete
    records.holders = _holders_by_id(list(records.by_name.values()))
    _assign_keys(records)
    return records


def _has_form(call: Call) -> bool:
    match call.invoked.value, call.result:
        case [int(), int() | None], None if call.outcome != "ok":
            return True
        case [int(), int()], [_, _, int() | str()] if call.verb == "create":
            return True
        case [int(), int() | None], [_, _]:
            return call.verb != "create"
    return False


def _holders_by_id(records: list[RecordHistory]) -> dict[str, list[tuple[RecordHistory, Call]]]:
    holders: defaultdict[str, list[tuple[RecordHistory, Call]]] = defaultdict(list)
    for record in records:
        for record_id, create in record.creates_by_id.items():
            holders[record_id].append((record, create))
    return {record_id: sorted(each, key=lambda holder: holder[1].last.index) for record_id, each in holders.items()}


def _assign_keys(records: RecordIndex) -> None:
    """Name each record after the first ID that it got, because clients use only that one."""
    for record_id, holders in records.holders.items():
        for number, (record, create) in enumerate(holders, 1):
            if record_id == next(iter(record.creates_by_id)):
                record.key = id_in(create) if number == 1 else f"{record_id} ({number})"
