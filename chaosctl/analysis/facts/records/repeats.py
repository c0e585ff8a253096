"""Finds the writes that a service has rejected as repeats, although they were none.

If two attempts of a write are in flight, a client must take a 400 for a sign that the other one came first. Only the
whole history shows whether it did.
"""

from collections.abc import Iterator

from chaosctl.analysis.facts.records.records import records_of
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import REJECTED_REPEAT


def false_repeats(recording: Recording) -> Iterator[Call]:
    """Yield the attempts that were rejected as repeats of a write which has never taken effect."""
    for record in records_of(recording).by_name.values():
        for attempts in record.attempts.values():
            if all(call.outcome == "fail" for call in attempts):
                yield from (call for call in attempts if call.error == REJECTED_REPEAT and call.last.status)
