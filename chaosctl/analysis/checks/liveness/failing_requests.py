"""Finds a version that fails a part of its requests in a release, such as updates of what the other one has created.

The runner sees no outage there, because other requests of the same kind succeed. So we compare the ratio of server
errors with that of the first stage, by the same test as for a partial outage (`metrics/chance.py`).
"""

from http import HTTPStatus
from typing import NamedTuple

from chaosctl.analysis.facts.records.unreadable_records import unreadable_records
from chaosctl.analysis.facts.requests.error_responses import TEMPORARY_STATUSES
from chaosctl.analysis.facts.run.stages import quiet_spans, version_at
from chaosctl.analysis.metrics.chance import STRAY_CHANCE, are_too_many_for_chance
from chaosctl.recording.calls import Call, calls_of, workload_calls
from chaosctl.recording.event_types.runner import Version
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped

RULE_OF_THREE = 3
"""What has never happened in n tries has a probability below 3/n, at a confidence of 95 %."""


class FailingRequests(NamedTuple):
    """The requests of one kind that one version got in one quiet span, if their ratio of errors exceeds the limit."""

    version: Version
    span: Span
    request_count: int
    errors: list[Call]
    is_proven: bool
    """Whether chance hardly explains the excess."""


@cached_per_recording
def failing_requests(recording: Recording) -> list[FailingRequests]:
    """Return the cases in order. A cluster has none, because it may respond with errors while it elects a leader."""
    spans = quiet_spans(recording)
    if recording.info.service.peers or not spans:
        return []
    first_span, *later_spans = spans
    requests = _judged_requests(recording)
    usual_by_kind = grouped(_within(requests, first_span), lambda call: call.kind)
    cases = []
    for span in later_spans:
        in_span = _within(requests, span)
        groups = grouped(in_span, lambda call: (version_at(recording, call.node, call.ended_ns), call.kind))
        for (version, kind), calls in groups.items():
            limit = _limit(usual_by_kind.get(kind, []))
            errors = list(filter(_is_server_error, calls))
            # The test needs a success, and one more makes it only more cautious.
            count = len(calls) + 1
            if len(errors) > limit * count:
                is_proven = are_too_many_for_chance(len(errors), count, limit)
                cases.append(FailingRequests(version, span, len(calls), errors, is_proven))
    return cases


def _judged_requests(recording: Recording) -> list[Call]:
    """Return the writes, and the reads of the load. chaosctl repeats its own reads if they fail, so they are no sample.

    Reads of records that stay unreadable are left to `stays-readable`.
    """
    read_only = recording.info.load.read_only
    writes = [call for call in calls_of(recording) if call.invoked.f not in read_only]
    if unreadable_records(recording):
        return writes
    return writes + [call for call in workload_calls(recording) if call.invoked.f in read_only]


def _within(calls: list[Call], span: Span) -> list[Call]:
    start_ns, end_ns = span
    return [call for call in calls if start_ns <= call.sent_ns and call.ended_ns < end_ns]


def _limit(usual_calls: list[Call]) -> float:
    """Return twice the usual ratio of errors, plus the ratio that so few calls can have missed."""
    count = max(1, len(usual_calls))
    usual_ratio = sum(map(_is_server_error, usual_calls)) / count
    return 2 * usual_ratio + min(STRAY_CHANCE, RULE_OF_THREE / count)


def _is_server_error(call: Call) -> bool:
    status = call.last.status
    return not call.has_result and status >= HTTPStatus.INTERNAL_SERVER_ERROR and status not in TEMPORARY_STATUSES
