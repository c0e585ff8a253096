"""Whether a run tested anything: operations succeeded, faults had an effect, and the system worked before them.

A run that did not cannot pass, whatever its checks say. It can still fail.
"""

from collections import defaultdict
from collections.abc import Iterator
from math import ceil

from chaosctl.checkers.check import at
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.downtimes import down_at
from chaosctl.history.event_types.runner import (
    CommandFailed,
    Exited,
    InboxFull,
    LimitReached,
    NeverAsked,
    NoInitOk,
    PastNetwork,
    Problem,
    Ready,
    Started,
)
from chaosctl.history.events import events_of, node_events
from chaosctl.history.leadership import leading_between
from chaosctl.history.recording import Recording
from chaosctl.history.records import NOT_SENT, ORDINARY_REFUSALS, FaultRow
from chaosctl.verdict.advice import advice_on_failures, not_applicable, too_few
from chaosctl.verdict.machine import busy_machine
from chaosctl.verdict.result import CheckResult

STEADY_NS = 500_000_000
"""The system must be steady for this long before the first fault."""

FROM_THE_START_NS = 20_000_000
"""A fault applied by then was there from the start: in real time nothing happens exactly at time 0."""

STEADY_SHARE = 0.9
"""Minimum share of the operations in that window that must have succeeded."""

MIN_TRIES = 10
"""With fewer operations of a kind, faults and conflicts may explain why none succeeded."""

MAX_ERROR_CHARS = 200

REPLY_TO_REQUEST = "Set in_reply_to to the msg_id of the request."

PROBLEMS: dict[type[Problem], tuple[str, str]] = {
    InboxFull: ("its inbox overflowed, and messages were dropped that no fault had dropped", "Halve workload.rate."),
    NoInitOk: ("it did not answer init", "Answer with init_ok, and flush stdout."),
    LimitReached: ("the simulation reached its maximum number of steps", "Halve duration."),
}
"""The problems that make a run unknown, each with its explanation and its advice."""


def reasons_for_unknown(recording: Recording) -> list[str]:
    """Return why this run proves nothing, each in a sentence; empty if it may prove something.

    The verdict shows the first one, so causes come before their consequences.
    """
    problems = [*_problems(recording)]
    gaps = [*_nothing_finished(recording), *_ineffective_faults(recording), *_unsteady(recording)]
    if not gaps:
        gaps = [*_never_succeeded(recording)]
    busy = busy_machine(recording) if problems or (gaps and _may_be_delayed(recording)) else ""
    return [
        *_own_bugs(recording),
        *_bypassed_network(recording),
        *dict.fromkeys(event.why for event in events_of(recording, CommandFailed)),
        *([busy] if busy else []),
        *problems,
        *_incomplete(recording),
        *gaps,
    ]


def missing_need(recording: Recording, needs: tuple[str, ...]) -> CheckResult | None:
    """Return an untested result if the recording lacks something that a check needs."""
    for need in needs:
        kind, _, names = need.partition(":")
        if not (why := _why_missing(recording, kind, names.split("|"))):
            continue
        if kind in ("messages", "quorum") or (kind == "events" and not recording.declared.pattern):
            return not_applicable(recording, why)
        return too_few(recording, why)
    return None


def _why_missing(recording: Recording, kind: str, names: list[str]) -> str:
    """Explain that one of `Check.needs` is not met, or return "" if it is. Any one of `names` is enough."""
    operations = recording.operations
    match kind:
        case "operations":
            why = "" if operations else "Clients sent no operations."
        case "f":
            was_sent = any(row.f in names for row in operations)
            why = "" if was_sent else f"Clients sent no {' or '.join(names)}."
        case "ok":
            has_succeeded = any(row.type == "ok" and row.f in names for row in operations)
            why = "" if has_succeeded else f"No {' or '.join(names)} succeeded{_unmatched_answers(recording)}."
        case "events":
            quoted = " or ".join(f'"{name}"' for name in names)
            why = "" if node_events(recording, *names) else f"No node reported the event {quoted}."
        case "messages":
            why = "The run kept no messages." if next(recording.messages(), None) is None else ""
        case "quorum":
            why = "The pattern declares no quorum." if recording.declared.quorum is None else ""
        case "complete":
            why = "" if recording.complete else "The recording is incomplete, so this check has no result."
        case _:
            raise KeyError(kind)
    return why


def _incomplete(recording: Recording) -> Iterator[str]:
    if not recording.complete:
        yield " ".join(["The recording is incomplete.", *_not_started(recording), *recording.notes])


def _not_started(recording: Recording) -> Iterator[str]:
    """Yield a sentence if the run ended before all nodes were ready."""
    started = {event.node for event in events_of(recording, Started)}
    ready = {event.node for event in events_of(recording, Ready)}
    if not started <= ready:
        yield f"It ended when {len(started & ready)} of {len(started)} nodes had started."


def _nothing_finished(recording: Recording) -> Iterator[str]:
    load = [row for row in recording.operations if not row.final]
    if not load:
        rate = ceil(MIN_TRIES * 1e9 / max(recording.declared.load_end_ns, 1))
        hint = f" Set workload.rate = {rate} or more." if recording.complete else ""  # Else it was interrupted.
        yield f"Clients sent no operation.{hint}"
    elif not any(row.type in ("ok", "fail") for row in load):
        unmatched = _unmatched_answers(recording)
        yield f"No operation finished{unmatched}. {REPLY_TO_REQUEST if unmatched else _longer_timeout(recording)}"


def _unmatched_answers(recording: Recording) -> str:
    """Return how many answers matched no request, and quote the first; empty if there was none."""
    unmatched = events_of(recording, NeverAsked)
    if not unmatched:
        return ""
    count = sum(row.why == "never-asked" for row in recording.messages()) or len(unmatched)
    first = unmatched[0]
    return f": {count} answers matched no request, first from {first.node}: {first.line}"


def _ineffective_faults(recording: Recording) -> Iterator[str]:
    """Yield a reason for each fault that never started, or had no effect in any of its occurrences."""
    rows_by_fault: dict[str, list[FaultRow]] = defaultdict(list)
    for row in recording.faults:
        rows_by_fault[row.name or row.kind].append(row)
    any_applied = any(row.phase == "applied" for row in recording.faults)
    any_effect = any(row.touched for row in recording.faults)
    if recording.declared.is_service and any_applied and not any_effect:
        # Its nodes may share state where no partition reaches.
        yield 'The faults had no effect: they affected no node and no connection. Add a fault with kind = "crash".'
        return
    for name, rows in rows_by_fault.items():
        if not any(row.phase == "applied" for row in rows):
            why = next((row.why for row in rows if row.phase == "never" and row.why), "its time did not come")
            yield f'Fault "{name}" did not start: {why}. Change its time or target.'
        elif not any(row.touched for row in rows if row.phase == "healed") and not _may_have_no_effect(recording, rows):
            yield f'Fault "{name}" had no effect: it affected no node and no message. Check its target and time.'


def _may_have_no_effect(recording: Recording, rows: list[FaultRow]) -> bool:
    """Return whether it is acceptable that a fault had no effect on a user's system.

    A crash may find its node still down from the previous one. A partition may separate nodes that exchange no
    messages, as in a correct generator of unique IDs.
    """
    if recording.declared.pattern:
        return False
    if recording.declared.is_stepwise and rows[-1].met_no_traffic:
        return True  # The report lists it as not tried.
    applied = [row for row in rows if row.phase == "applied"]
    if rows[0].kind == "crash":
        return any(down_at(recording, row.time) for row in applied)
    return rows[0].kind == "partition" and any(row.cuts for row in applied)


def _unsteady(recording: Recording) -> Iterator[str]:
    """Yield reasons if the system did not work in the last STEADY_NS before the first fault.

    The time until the first success is start-up, and does not count. If the fault came during start-up by design, or
    the network is always lossy, it is enough that the system worked at some time.
    """
    fault = min((row for row in recording.faults if row.phase == "applied"), key=lambda row: row.time, default=None)
    if fault is None:
        return
    first_ok_ns = min((row.time for row in recording.operations if row.type == "ok"), default=0)
    start_ns = max(fault.time - STEADY_NS, min(first_ok_ns, fault.time - 1))
    ended = _ended_between(recording, start_ns, fault.time)
    failed = [call for call in ended if call.outcome != "ok"]
    successes = len(ended) - len(failed)

    has_trigger = any(row.phase == "armed" and row.occurrence == fault.occurrence for row in recording.faults)
    is_during_start = (fault.time <= FROM_THE_START_NS or has_trigger) and not successes
    if is_during_start or (recording.declared.is_lossy and first_ok_ns < fault.time):
        yield from _never_worked(recording)
        return

    when = f"in the 500 ms before the first fault {at(fault.time)}"
    start_later = _start_later(recording, fault.time, first_ok_ns)
    if not ended and _has_hung_operation(recording, fault.time):  # At a low rate, nothing may have been due.
        yield f"No operation finished {when}. {start_later}"
    if successes < STEADY_SHARE * len(ended):
        advice = _longer_timeout(recording) if failed[-1].error == "net-timeout" else start_later
        yield f"Only {successes} of {len(ended)} operations succeeded {when} ({_error_text(failed[-1])}). {advice}"
    if recording.declared.leader_event is not None and not any(leading_between(recording, start_ns, fault.time - 1)):
        yield f"No node led {when}. {start_later}"


def _ended_between(recording: Recording, start_ns: int, end_ns: int) -> list[Call]:
    """Return the operations that ended in an interval, except for refusals that a healthy system also gives."""
    invoked = [call for call in calls_of(recording) if call.invoked.time < end_ns]
    finished = _without_followers([call for call in invoked if call.completed and call.ended_ns < end_ns])
    return [call for call in finished if call.ended_ns >= start_ns and call.error not in ORDINARY_REFUSALS]


def _has_hung_operation(recording: Recording, fault_ns: int) -> bool:
    """Return whether an unsuccessful operation had been pending for more than STEADY_NS when the fault started."""
    return any(
        call.invoked.time < fault_ns - STEADY_NS and call.outcome != "ok" and call.ended_ns >= fault_ns
        for call in calls_of(recording)
    )


def _start_later(recording: Recording, fault_ns: int, first_ok_ns: int) -> str:
    """Advise how to let the system become steady before the first fault."""
    if recording.declared.is_stepwise:  # The file may have no faults to move.
        return "Reduce workload.rate, or let `ready` answer only when the node can serve."
    return f'Start the faults later, such as at = "{ceil(max(2 * fault_ns, first_ok_ns) / 1e9) + 1}s".'


def _without_followers(calls: list[Call]) -> list[Call]:
    """Leave out the operations that a node always refused while another node served them."""
    served = {(call.invoked.node, call.invoked.f) for call in calls if call.outcome == "ok"}
    names = {f for _, f in served}
    return [
        call
        for call in calls
        if (call.invoked.node, call.invoked.f) in served or call.invoked.f not in names or call.error == "net-timeout"
    ]


def _never_succeeded(recording: Recording) -> Iterator[str]:
    """Yield a reason for each kind of operation that never succeeded, so that no check has seen it work."""
    calls = calls_of(recording)
    for f in sorted({call.invoked.f for call in calls} - {call.invoked.f for call in calls if call.outcome == "ok"}):
        tries = calls_of(recording, f)
        if len(tries) < MIN_TRIES and recording.declared.pattern:  # A script may send only what a fault must hit.
            continue
        advice = f"Repair {f}, or leave it out in workload.options (chaosctl test: --without {f})."
        if tries[0].error == "net-timeout":
            advice = _longer_timeout(recording)
        if len(tries) < MIN_TRIES and tries[0].error != "not-supported":
            advice = f'Set duration = "{ceil(recording.declared.load_end_ns / 1e9 * 2 * MIN_TRIES / len(tries))}s".'
        unmatched = _unmatched_answers(recording)
        cause = f"{unmatched}. {REPLY_TO_REQUEST}" if unmatched else f" ({_error_text(tries[0])}). {advice}"
        yield f"No {f} succeeded, of {len(tries)} sent{cause}"


def _may_be_delayed(recording: Recording) -> bool:
    """Return whether a busy machine could explain a gap in coverage.

    It can cause timeouts and shift the short faults of a pattern, but it causes no refusals.
    """
    if not recording.complete:
        return False  # The interrupt is the better explanation.
    if recording.declared.pattern or not recording.operations:
        return True
    return any(call.error in ("net-timeout", NOT_SENT) for call in calls_of(recording))


def _error_text(call: Call) -> str:
    error = ": ".join(str(part) for part in call.last.error or ["no answer"] if part)
    return f"{call.invoked.f} through {call.last.node}: {error[:MAX_ERROR_CHARS]}"


def _longer_timeout(recording: Recording) -> str:
    return f'If answers take longer, set workload.timeout = "{5 * recording.declared.timeout:g}s".'


def _never_worked(recording: Recording) -> Iterator[str]:
    if not any(row.type == "ok" for row in recording.operations):
        yield f"No operation succeeded in the whole run. {advice_on_failures(recording)}".strip()
    leader_event = recording.declared.leader_event
    if leader_event is not None and not node_events(recording, leader_event):
        yield "No node became leader in the whole run. Start the faults later."


def _own_bugs(recording: Recording) -> Iterator[str]:
    """Yield which exceptions of a built-in pattern ended nodes: bugs in chaosctl, each reported once."""
    exits_by_bug: dict[str, list[Exited]] = defaultdict(list)
    for event in events_of(recording, Exited):
        if event.bug is not None:
            exits_by_bug[event.bug].append(event)
    for bug, (first, *further) in exits_by_bug.items():
        repeats = f" and {len(further)} more times" if further else ""
        yield f"A bug in chaosctl ended {first.node} {at(first.time)}{repeats}: {bug}"


def _bypassed_network(recording: Recording) -> Iterator[str]:
    """Yield which nodes of a service had connections that no partition could separate."""
    first = {event.node: event for event in reversed(events_of(recording, PastNetwork))}
    yield from (event.why for _, event in sorted(first.items()))


def _problems(recording: Recording) -> Iterator[str]:
    for problem, (why, advice) in PROBLEMS.items():
        first = {event.node: event for event in reversed(events_of(recording, problem))}
        for node, event in sorted(first.items()):
            if problem is NoInitOk and event.incarnation:
                continue  # A restart may take until `recovery_timeout`. The check `progress` judges it.
            detail = f" ({event.why})" if event.why else ""
            yield f"{node}: {why}, first {at(event.time)}{detail}. {advice}"
