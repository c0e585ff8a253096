"""Finds a version that fails a part of its requests in a release, such as updates of what the other one has created.

The runner sees no outage there, because other requests of the same kind succeed. So we compare the ratio of server
errors with that of the first stage, by the same test as for a partial outage (`metrics/chance.py`).

The statuses 502 to 504 can also come from a rate limit, which chaosctl's reads of all records use up more in each
stage. So the first stage is no fair control for them. The old version in the same stage, or in a later one, is.
"""

from collections.abc import Callable, Iterator
from http import HTTPStatus
from operator import attrgetter
from typing import Literal, NamedTuple

from chaosctl.analysis.facts.records.unreadable_records import unreadable_records
from chaosctl.analysis.facts.requests.error_responses import TEMPORARY_STATUSES
from chaosctl.analysis.facts.run.stages import quiet_spans, version_at
from chaosctl.analysis.metrics.chance import STRAY_CHANCE, are_too_many_for_chance
from chaosctl.recording.calls import Call, calls_of, workload_calls
from chaosctl.recording.event_types.runner import Version
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME

RULE_OF_THREE = 3
"""What has never happened in n tries has a probability below 3/n, at a confidence of 95 %."""

Doubt = Literal["chance", "a rate limit"]


class Requests(NamedTuple):
    """Requests that one version got in quiet spans."""

    version: Version
    span: Span
    calls: list[Call]
    kind: str | None = None
    """None stands for all kinds."""
    is_whole_run: bool = False
    """Whether they come from all quiet spans, and not only from one."""


class FailingRequests(NamedTuple):
    """Requests whose ratio of errors exceeds the limit."""

    requests: Requests
    errors: list[Call]
    doubt: Doubt | None
    """What else can explain the excess."""

    @property
    def is_unavailability(self) -> bool:
        return _is_unavailable(self.errors[0])


@cached_per_recording
def failing_requests(recording: Recording) -> list[FailingRequests]:
    """Return the cases in order. A cluster has none, because it may respond with errors while it elects a leader."""
    spans = quiet_spans(recording)
    if recording.info.service.peers or not spans:
        return []
    calls = _judged_requests(recording)
    groups = []
    for span in spans:
        by_version = grouped(_within(calls, span), lambda call: version_at(recording, call.node, call.ended_ns))
        groups += [Requests(version, span, of_version) for version, of_version in by_version.items()]
    later_groups = [group for group in groups if group.span != spans[0]]
    cases = [*_errors_of_one_kind(later_groups, _within(calls, spans[0])), *_unavailability(groups)]
    return [*sorted(cases, key=lambda case: case.requests.span), *_rare_errors(groups)]


def _errors_of_one_kind(groups: list[Requests], usual_calls: list[Call]) -> Iterator[FailingRequests]:
    """Compare each kind of request with the first stage."""
    usual_by_kind = grouped(usual_calls, attrgetter("kind"))
    for group in groups:
        for kind, calls in grouped(group.calls, attrgetter("kind")).items():
            limit = _limit(usual_by_kind.get(kind, []), _is_server_error)
            if case := _excess(group._replace(calls=calls, kind=kind), _is_server_error, limit):
                yield case


def _rare_errors(groups: list[Requests]) -> Iterator[FailingRequests]:
    """Compare the new version with the old one over the whole run, which shows errors that are too rare for a stage."""
    old_calls = [call for group in groups if group.version == "old" for call in group.calls]
    new_calls = [call for group in groups if group.version == "new" for call in group.calls]
    requests = Requests("new", (0, END_OF_TIME), new_calls, is_whole_run=True)
    if case := _excess(requests, _is_server_error, _limit(old_calls, _is_server_error)):
        yield case


def _unavailability(groups: list[Requests]) -> Iterator[FailingRequests]:
    """Compare the new version with the old one at its worst."""
    old_groups = [group for group in groups if group.version == "old"]
    limit = max((_limit(group.calls, _is_unavailable) for group in old_groups), default=1)
    for group in groups:
        if group.version == "new" and (case := _excess(group, _is_unavailable, limit)):
            has_control = any(old.span >= group.span for old in old_groups)
            yield case if has_control else case._replace(doubt="a rate limit")


def _excess(requests: Requests, is_counted: Callable[[Call], bool], limit: float) -> FailingRequests | None:
    errors = sorted(filter(is_counted, requests.calls), key=attrgetter("ended_ns"))
    count = len(requests.calls) + 1  # The test needs a success, and one more makes it only more cautious.
    if len(errors) <= limit * count:
        return None
    return FailingRequests(requests, errors, None if are_too_many_for_chance(len(errors), count, limit) else "chance")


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


def _limit(usual_calls: list[Call], is_counted: Callable[[Call], bool]) -> float:
    """Return twice the usual ratio of errors, plus the ratio that so few calls can have missed."""
    count = max(1, len(usual_calls))
    usual_ratio = sum(map(is_counted, usual_calls)) / count
    return 2 * usual_ratio + min(STRAY_CHANCE, RULE_OF_THREE / count)


def _is_server_error(call: Call) -> bool:
    return _has_failed_with_5xx(call) and call.last.status not in TEMPORARY_STATUSES


def _is_unavailable(call: Call) -> bool:
    return _has_failed_with_5xx(call) and call.last.status in TEMPORARY_STATUSES


def _has_failed_with_5xx(call: Call) -> bool:
    return not call.has_result and call.last.status >= HTTPStatus.INTERNAL_SERVER_ERROR
