"""Finds the creates that were sent again with the same `{id}`, and have left two records in the list.

A service may respond to each attempt with the first ID, and still store a second record. No client can address that
one, so it keeps the value of the create, and only the list shows it:

    create 7, twice     update to 8     list: 7, 8      two records
    create 7, once      update to 8     list: 7, 8      a wrong list

A list that shows one record twice looks the same, as when its pages overlap. But it would not spare the records that
were created only once, so if one of those is there twice, nothing counts as a second record.
"""

from collections.abc import Mapping

from chaosctl.analysis.facts.records.records import RecordHistory, records_of
from chaosctl.recording.calls import Call, calls_of, successful_calls
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.grouping import grouped

_Listed = Mapping[RecordHistory, list[object]]
"""The values that a list has for each record."""


@cached_per_recording
def second_records(recording: Recording) -> dict[RecordHistory, Call]:
    """Return the records that have a second one in the last list of a node, each with the first list that showed it."""
    lists = [(call, _listed_values(recording, call)) for call in _undisturbed_lists(recording)]
    last_lists = {call.node: listed for call, listed in lists}
    lasting = {record for listed in last_lists.values() for record in _with_second_record(listed)}
    first_lists: dict[RecordHistory, Call] = {}
    for call, listed in lists:
        for record in _with_second_record(listed):
            if record in lasting:
                first_lists.setdefault(record, call)
    return first_lists


def received_creates(record: RecordHistory) -> list[Call]:
    """Return the attempts of a create that may have reached the service while it had to remember their `{id}`."""
    received = [call for call in record.creates if call.outcome != "fail" or call.last.status]
    return [call for call in received if not record.may_be_deleted_by(call)]


def _undisturbed_lists(recording: Recording) -> list[Call]:
    """Leave out the lists before the end during which a write may have moved a record to the next page."""
    writes = calls_of(recording, "create", "update", "delete")

    def is_disturbed(listing: Call) -> bool:
        begun = (write for write in writes if write.invoked.index < listing.last.index)
        return any(write.is_deferred or write.last.index > listing.invoked.index for write in begun)

    return [call for call in successful_calls(recording, "list") if call.invoked.final or not is_disturbed(call)]


def _listed_values(recording: Recording, call: Call) -> _Listed:
    listed = grouped(call.result, records_of(recording).owner_of)
    return {record: values for record, values in listed.items() if record}


def _with_second_record(listed: _Listed) -> list[RecordHistory]:
    twice = [record for record, values in listed.items() if len(values) > 1]
    if not twice or not all(_may_have_second_record(record, listed) for record in twice):
        return []
    return twice


def _may_have_second_record(record: RecordHistory, listed: _Listed) -> bool:
    return len(received_creates(record)) > 1 and record.name in listed[record]
