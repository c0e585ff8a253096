"""Finds the first list of a checkpoint that lacked a record for good. It dates a list that is wrong at the end."""

from collections.abc import Collection

from chaosctl.analysis.facts.pages import may_have_unread_pages
from chaosctl.analysis.facts.records import RecordHistory, records_of
from chaosctl.recording.calls import Call, successful_calls
from chaosctl.recording.recording import Recording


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
