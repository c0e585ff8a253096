"""Tells why operations were not served, in tables with a row for each reason.

    142  47.3 %  timed out after `request_timeout`, 400 ms (default).

There is a table for the whole run and a table for the time during faults, because their availabilities count different
operations. The availability of the whole run leaves out the grace period. The availability during faults also counts an
operation as unserved if its answer had to wait for the end of the fault.

The first screen of a report has no such table. It names a reason only if a default timeout is to blame.
"""

from math import isclose
from typing import NamedTuple

from chaosctl.analysis.facts.phases import ALL, FAULTS, PhaseName, Phases
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.analysis.metrics.failed_requests import FailureReason, failure_reasons
from chaosctl.faults.fault import Fault
from chaosctl.faults.link_faults import Bandwidth, Delay
from chaosctl.faults.node_faults import Disk
from chaosctl.recording.calls import Call, calls_of, workload_calls
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import CANNOT_SERVE, NOT_SENT
from chaosctl.recording.spans import merge_spans
from chaosctl.support.text import printable
from chaosctl.support.units import END_OF_TIME

NOTABLE_SHARE = 0.005
MIN_NOTABLE_COUNT = 5
"""A timeout that has cost less availability, or fewer operations, has not decided the result."""


MAX_QUOTE_CHARS = 400

HEADINGS = ("Operations", "Percent", "Reason")


class FailedRequestsTable(NamedTuple):
    """All reasons of one phase."""

    title: str
    rows: list[tuple[str, str, str]]
    """The number of operations, the availability that they cost, and the reason."""


def reasons_by_phase(run: StoredRun) -> dict[PhaseName, list[FailureReason]]:
    """Return the reasons for the whole run and during faults, if the run has measured its availability."""
    if not run.metrics or "availability" not in run.metrics or run.recording.info.setup.is_counterexample:
        return {}
    by_phase: dict[PhaseName, list[FailureReason]] = {
        phase: failure_reasons(run.recording, phase) for phase in (ALL, FAULTS)
    }
    return {phase: reasons for phase, reasons in by_phase.items() if reasons}


def failures_at_startup(recording: Recording) -> int:
    """Return how many requests of the load failed before the system was ready. No metric counts them."""
    demand = demand_of(recording)
    return sum(demand.is_left_out(call) and not call.is_in_time for call in workload_calls(recording))


def failures_without_fault(recording: Recording) -> list[Call]:
    """Return the requests that a ready service failed before the first fault, also those of the preflight.

    A node that declines to serve, as a follower does, has not failed. Its rejection has no status, as it is understood.
    """
    if recording.info.subject_kind != "service":
        return []
    first_fault_ns = min((fault.start_ns for fault in Phases.of(recording).faults), default=END_OF_TIME)
    failures = []
    for call in calls_of(recording):
        if call.has_result or call.completed is None or call.invoked.probe or call.invoked.final:
            continue
        is_declined = call.error == NOT_SENT or (call.error == CANNOT_SERVE and not call.last.status)
        if call.ended_ns <= first_fault_ns and not is_declined:
            failures.append(call)
    return failures


def costly_default(run: StoredRun) -> str:
    """Return a clause if operations mainly failed at a default timeout, and a longer one could have helped. Else "".

    Waiting helps if the response is only late. It does not help while a fault keeps the response from coming at all.
    """
    faults = Phases.of(run.recording).faults
    blocked = merge_spans((each.start_ns, each.end_ns) for each in faults if _may_prevent_responses(each.row.fault))
    for phase, (main, *_) in reasons_by_phase(run).items():
        if main.kind != "timer" or not main.is_default:
            continue
        for late in failure_reasons(run.recording, phase, outside=blocked):
            # Without a rate, availability is a share of time, so even a few long waits can decide it.
            is_frequent = late.operations >= MIN_NOTABLE_COUNT or run.recording.info.load.is_closed_loop
            if late.option == main.option and is_frequent and late.share >= NOTABLE_SHARE:
                length = _duration(late.option_seconds or late.seconds or 0)
                return f"{late.operations} requests hit the default {printable(late.option)}, {length}"
    return ""


def failed_requests_tables(run: StoredRun) -> list[FailedRequestsTable]:
    """Return a table for the whole run, and one for the faults unless it has the same counts."""
    whole = "the clients' time" if run.recording.info.load.is_closed_loop else "operations"
    tables: list[FailedRequestsTable] = []
    for phase, reasons in reasons_by_phase(run).items():
        rows = [(str(reason.operations), _share_text(reason.share), _reason_text(reason)) for reason in reasons]
        if tables and _without_shares(rows) == _without_shares(tables[0].rows):
            continue
        count = sum(reason.operations for reason in reasons)
        share = _share_text(sum(reason.share for reason in reasons))
        amount = f"{count}, or {share} of {whole}"
        has_waits = any(reason.kind == "after-fault" for reason in reasons)
        what = "Unavailable" if has_waits else "Errors and timeouts"
        title = (
            f"{what} during faults: {amount} in that phase"
            if phase == FAULTS
            else f"Errors and timeouts: {amount} before the recovery period"
        )
        tables.append(FailedRequestsTable(title, rows))
    return tables


def _may_prevent_responses(fault: Fault) -> bool:
    """Return False for the faults that are known only to slow a system down, or to disturb no response."""
    if isinstance(fault, Delay):
        return fault.amount is None and fault.latency is None  # It holds the messages back.
    if isinstance(fault, Disk):
        return fault.mode != "slow"
    return not (isinstance(fault, Bandwidth) or fault.is_instant)


def _without_shares(rows: list[tuple[str, str, str]]) -> set[tuple[str, str]]:
    return {(count, reason) for count, _share, reason in rows}


def _reason_text(reason: FailureReason) -> str:
    if reason.kind == "timer" and reason.option:
        return f"{_what_happened(reason)}: {_quote(reason)}"
    return _what_happened(reason)


def _what_happened(reason: FailureReason) -> str:
    """Return what happened to the operations, in words that follow their number."""
    were = "was" if reason.operations == 1 else "were"
    quote = _quote(reason)
    return {
        "timer": f"timed out after {_time(reason)}" if reason.option else f"timed out inside a node: {quote}",
        "client-timeout": f"got no response within {_time(reason)}",
        "no-connection": "could not connect to a node",
        "connection-broken": "lost the connection before the response",
        "not-sent": f"{were} not sent: {printable(reason.text, MAX_QUOTE_CHARS)}",
        "refused": f"{were} rejected with errors {quote}"
        if reason.has_other_texts
        else f"{were} rejected with {quote}",
        "error": f"returned errors {quote}" if reason.has_other_texts else f"returned the error {quote}",
        "after-fault": "got a response only after the fault had ended",
    }[reason.kind]


def _quote(reason: FailureReason) -> str:
    quote = f'"{printable(reason.text, MAX_QUOTE_CHARS)}"'
    return f"such as {quote}" if reason.has_other_texts else quote


def _time(reason: FailureReason) -> str:
    """Return the timeout that ended a wait, such as "`retry_interval`, 100 ms (default)".

    If the wait was not as long as the option says, the text begins with its length: "200 ms, derived from ...".
    """
    waited_s = reason.seconds or 0.0
    value_s = waited_s if reason.option_seconds is None else reason.option_seconds
    setting = f"`{printable(reason.option)}`, {_duration(value_s)}"
    if reason.is_default:
        setting += " (default)"
    if isclose(waited_s, value_s):
        return setting
    return f"{_duration(waited_s)}, derived from {setting}"


def _duration(seconds: float) -> str:
    return f"{seconds:g} s" if seconds >= 1 else f"{seconds * 1000:g} ms"


def _share_text(share: float) -> str:
    return f"{100 * share:.1f} %" if share >= 0.001 else "< 0.1 %"
