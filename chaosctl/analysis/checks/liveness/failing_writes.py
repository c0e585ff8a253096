"""Finds a version that fails a part of its writes in a release, such as the updates of what the other one has created.

The runner sees no outage there, because other writes of the same kind succeed. So we compare the ratio of server errors
with that of the first stage, by the same test as for a partial outage (`metrics/chance.py`).
"""

from collections.abc import Iterator
from http import HTTPStatus
from typing import NamedTuple

from chaosctl.analysis.facts.requests.error_responses import TEMPORARY_STATUSES
from chaosctl.analysis.facts.run.stages import quiet_spans, version_at
from chaosctl.analysis.metrics.chance import STRAY_CHANCE, are_too_many_for_chance
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.runner import Version
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped


class FailingWrites(NamedTuple):
    """The writes of one kind that one version got in one quiet span."""

    version: Version
    span: Span
    write_count: int
    errors: list[Call]


def failing_writes(recording: Recording) -> Iterator[FailingWrites]:
    """Yield the cases in order. A cluster has none, because it may respond with errors while it elects a leader."""
    spans = quiet_spans(recording)
    if recording.info.service.peers or not spans:
        return
    first_span, *later_spans = spans
    usual_writes = grouped(_writes_within(recording, first_span), lambda call: call.kind)
    for span in later_spans:
        writes = _writes_within(recording, span)
        groups = grouped(writes, lambda call: (version_at(recording, call.node, call.ended_ns), call.kind))
        for (version, kind), calls in groups.items():
            limit = 2 * _error_ratio(usual_writes.get(kind, [])) + STRAY_CHANCE
            errors = list(filter(_is_server_error, calls))
            # The test needs a success, and one more makes it only more cautious.
            count = len(calls) + 1
            if len(errors) > limit * count and are_too_many_for_chance(len(errors), count, limit):
                yield FailingWrites(version, span, len(calls), errors)


def _writes_within(recording: Recording, span: Span) -> list[Call]:
    start_ns, end_ns = span
    writes = (call for call in calls_of(recording) if call.invoked.f not in recording.info.load.read_only)
    return [call for call in writes if start_ns <= call.sent_ns and call.ended_ns < end_ns]


def _error_ratio(calls: list[Call]) -> float:
    return sum(map(_is_server_error, calls)) / max(1, len(calls))


def _is_server_error(call: Call) -> bool:
    status = call.last.status
    return not call.has_result and status >= HTTPStatus.INTERNAL_SERVER_ERROR and status not in TEMPORARY_STATUSES
