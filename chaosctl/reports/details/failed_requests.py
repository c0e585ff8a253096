"""Counts the requests that failed, and tells why in a table with a row for each reason.

       whole run  during faults  reason
    142 (11.8 %)   140 (46.7 %)  timed out after `request_timeout`, 400 ms (default)

The percentage is the availability that the reason has cost. The two columns count different operations, as their
availabilities do. A failure in the grace period costs none of the whole run. During faults, an operation also counts
if its response had to wait for the end of the fault.

The first screen of a report has no such table. It names a reason only if a default timeout is to blame.
"""

from collections.abc import Sequence
from http import HTTPStatus
from math import isclose

from chaosctl.analysis.facts.run.phases import ALL, FAULTS, PhaseName, Phases
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.failed_requests import NUMBER, FailureReason, failure_reasons
from chaosctl.faults.fault import Fault
from chaosctl.faults.link_faults import Bandwidth, Delay
from chaosctl.faults.node_faults import Disk
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.calls import Call, calls_of, crowded_out, workload_calls
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import CANNOT_SERVE, NOT_SENT
from chaosctl.recording.spans import merge_spans
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.wording.formatting import PHASE_LABELS
from chaosctl.support.text import printable
from chaosctl.support.units import END_OF_TIME, NS_PER_S, duration_words

NOTABLE_SHARE = 0.005
MIN_NOTABLE_COUNT = 5
"""A timeout that has cost less availability, or fewer operations, has not decided the result."""


MAX_QUOTE_CHARS = 400

TITLE = "Why requests were unavailable, and what that cost"


def counted_requests(run: StoredRun) -> list[Call]:
    """Return the requests that every format counts, so that the counts of one screen share their window.

    These are the requests behind `availability`, because the healthy grace period would flatter the ratio. Only a
    shrunk run counts all requests, because its screen gives that number as its size.
    """
    demand = demand_of(run.recording)
    return demand.calls if run.experiment.generated.is_shrunk else demand.calls_of(Slice())


def failures_text(calls: Sequence[Call]) -> str:
    """Return "3 of 20 requests failed", or "" if all of them succeeded in time."""
    failed = [call for call in calls if not call.is_in_time]
    return f"{len(failed)} of {len(calls)} requests {_failure_verb(failed)}" if failed else ""


def failures_of_run_text(run: StoredRun) -> str:
    """Return how many of the `counted_requests` failed, and how many later ones. It is "" if no request failed.

    The text names its period if the screen has counts that include the grace period, as those of damage do.
    """
    demand, counted = demand_of(run.recording), counted_requests(run)
    failed = [call for call in demand.calls if not call.is_in_time]
    later_count = len(demand.calls) - len(counted)
    if not (failed and counted and later_count):
        return failures_text(demand.calls)
    failed_count = sum(not call.is_in_time for call in counted)
    text = f"{failed_count} of {len(counted)} requests {_failure_verb(failed)}"
    duration = duration_words(demand.phases.duration_ns / NS_PER_S, digits=3)
    if failed_later_count := len(failed) - failed_count:
        return f"{text} in the first {duration}, and {failed_later_count} of {later_count} {_later(run.recording)}"
    has_damage = any(anomaly.damage for anomaly in found_anomalies(run))
    return f"{text} in {duration}" if has_damage else text


def _later(recording: Recording) -> str:
    """Name the restarts at the end of `duration`, which the file has not asked for, and which may cause an outage."""
    cut_short = [period.row for period in Phases.of(recording).faults if period.is_cut_short]
    nodes = sorted({node for row in cut_short if row.is_crash_start for node in row.targets})
    return f"later, when chaosctl restarted {name_nodes(nodes)}" if nodes else "later"


def _failure_verb(failed: Sequence[Call]) -> str:
    return "timed out" if all(call.was_given_up for call in failed) else "failed"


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


def crowded_out_count(recording: Recording) -> int:
    """Return how many requests of the load got a 429 because of chaosctl's own. No metric counts them."""
    indexes = crowded_out(recording)
    return sum(call.invoked.index in indexes and not call.is_own for call in calls_of(recording))


def failures_without_fault(recording: Recording) -> list[Call]:
    """Return the requests that a ready service failed before the first fault, also those of the preflight.

    A node that declines to serve, as a follower does, has not failed. Its rejection has no status, as it is understood.
    Nor has a write failed that the preflight sent to learn what a redirect means.
    """
    if recording.info.subject_kind != "service":
        return []
    first_fault_ns = min((fault.start_ns for fault in Phases.of(recording).faults), default=END_OF_TIME)
    failures = []
    for call in calls_of(recording):
        if call.has_result or call.completed is None or call.invoked.probe or call.invoked.final:
            continue
        if call.invoked.index in crowded_out(recording):
            continue
        is_declined = call.error == NOT_SENT or (call.error == CANNOT_SERVE and not call.last.status)
        is_first_redirect = call.due_ns < 0 and call.last.status in (HTTPStatus.FOUND, HTTPStatus.SEE_OTHER)
        if call.ended_ns <= first_fault_ns and not (is_declined or is_first_redirect):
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
                length = duration_words(late.option_seconds or late.seconds or 0)
                return f"{late.operations} requests hit the default {printable(late.option)}, {length}"
    return ""


def failed_requests_table(run: StoredRun) -> list[list[str]]:
    """Return headings and a row for each reason, or nothing if every request succeeded in time."""
    by_phase = reasons_by_phase(run)
    rows: dict[object, list[str]] = {}
    for column, reasons in enumerate(by_phase.values()):
        for reason in reasons:
            # The phases may quote different examples of one reason.
            wording = "" if reason.kind == "timer" else NUMBER.sub("0", reason.text)
            empty_row = [""] * len(by_phase) + [_what_happened(reason)]
            row = rows.setdefault((reason.kind, reason.option, reason.seconds, wording), empty_row)
            row[column] = f"{reason.operations} ({_share_text(reason.share)})"
    headings = [*(PHASE_LABELS[phase] for phase in by_phase), "reason"]
    return [headings, *rows.values()] if rows else []


def _may_prevent_responses(fault: Fault) -> bool:
    """Return False for the faults that are known only to slow a system down, or to disturb no response."""
    if isinstance(fault, Delay):
        return fault.amount is None and fault.latency is None  # It holds the messages back.
    if isinstance(fault, Disk):
        return fault.mode != "slow"
    return not (isinstance(fault, Bandwidth) or fault.is_instant)


def _what_happened(reason: FailureReason) -> str:
    quote = f'"{printable(reason.text, MAX_QUOTE_CHARS)}"'
    error = f"errors such as {quote}" if reason.has_other_texts else f"the error {quote}"
    return {
        "timer": f"timed out after {_time(reason)}, with {error}" if reason.option else f"timed out with {error}",
        "client-timeout": f"got no response within {_time(reason)}",
        "no-connection": "could not connect to a node",
        "connection-broken": "lost the connection before the response",
        "not-sent": f"not sent: {printable(reason.text, MAX_QUOTE_CHARS)}",
        "refused": f"rejected with {error}",
        "error": f"returned {error}",
        "after-fault": "got a response only after the fault had ended",
    }[reason.kind]


def _time(reason: FailureReason) -> str:
    """Return the timeout that ended a wait, such as "`retry_interval`, 100 ms (default)".

    If the wait was not as long as the option says, the text begins with its length: "200 ms, derived from ...".
    """
    waited_s = reason.seconds or 0.0
    value_s = waited_s if reason.option_seconds is None else reason.option_seconds
    setting = f"`{printable(reason.option)}`, {duration_words(value_s)}"
    if reason.is_default:
        setting += " (default)"
    if isclose(waited_s, value_s):
        return setting
    return f"{duration_words(waited_s)}, derived from {setting}"


def _share_text(share: float) -> str:
    return f"{100 * share:.1f} %" if share >= 0.001 else "< 0.1 %"
