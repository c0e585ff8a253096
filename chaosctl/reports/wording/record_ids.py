"""Shows the operations on records with the service's own IDs, which a user can look up, in place of their names.

recorded                                  shown
create [101, 101], ok [101, 101, 16]      create 101, ok {"id": 16}
read [101, null], ok [101, 102]           read [16, null], ok [16, 102]
"""

from msgspec.structs import replace

from chaosctl.analysis.facts.records.records import RecordHistory, id_in, records_of
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import Operation


def call_with_id(recording: Recording, call: Call) -> Call:
    """Return a call as reports show it. Only those on records change."""
    if call.invoked.index not in _shown_rows(recording):
        return call
    completed = row_with_id(recording, call.completed) if call.completed else None
    return replace(call, invoked=row_with_id(recording, call.invoked), completed=completed)


def row_with_id(recording: Recording, row: Operation) -> Operation:
    """Return a row of the history as reports show it."""
    return _shown_rows(recording).get(row.index, row)


@cached_per_recording
def _shown_rows(recording: Recording) -> dict[int, Operation]:
    rows = {}
    for record in records_of(recording).by_name.values():
        for call in record.calls:
            for row in call.rows:
                rows[row.index] = replace(row, value=_shown_value(record, call, row))
    return rows


def _shown_value(record: RecordHistory, call: Call, row: Operation) -> object:
    if call.verb != "create":
        key = record.name if record.key is None else record.key  # A script may name a record that has no ID.
        return [key, (row if row.type == "ok" else call.invoked).value[1]]
    return {"id": id_in(call)} if row.type == "ok" else record.name
