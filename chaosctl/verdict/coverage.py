"""Whether a run tested anything: operations succeeded, faults had an effect, and the system worked before them.

A run that did not cannot pass, whatever its checks say. It can still fail.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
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
from chaosctl.history.records import NOT_SENT, OWN_RULES, FaultRow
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
    idle = [*_nothing_finished(recording), *_idle_faults(recording), *_unsteady(recording)]
    idle = idle or [*_never_succeeded(recording)]
    # A busy machine may be the cause of these. In an interrupted run, the interrupt is the cause of idleness.
    # It causes timeouts, but no refusals. It can also shift the short faults of a pattern.
    may_be_late = idle and (recording.declared.pattern or not recording.operations or _has_timeouts(recording))
    busy = busy_machine(recording) if problems or (may_be_late and recording.complete) else ""
    return [
        *_own_bugs(recording),
        *_past_network(recording),
        *dict.fromkeys(event.why for event in events_of(recording, CommandFailed)),
        *([busy] if busy else []),
        *problems,
        *_incomplete(recording),
        *idle,
    ]


def missing_need(recording: Recording, needs: tuple[str, ...]) -> CheckResult | None:
    """Return an untested result if the recording lacks something that a check needs."""
    for need in needs:
        kind, _, name = need.partition(":")
        if not (why := str(_LACKS[kind](recording, name) or "")):
            continue
        if kind in ("messages", "quorum") or (kind == "events" and not recording.declared.pattern):
            return not_applicable(recording, why)
        return too_few(recording, why)
    return None


def _incomplete(recording: Recording) -> Iterator[str]:
    if not recording.complete:
        yield " ".join(["The recording is incomplete.", *_not_started(recording), *recording.notes])


def _not_started(recording: Recording) -> Iterator[str]:
    """Yield how many nodes had started when the run ended, where it was not all of them."""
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
        astray = _answers_to_nothing(recording)
        yield f"No operation finished{astray}. {REPLY_TO_REQUEST if astray else _longer_timeout(recording)}"


def _answers_to_nothing(recording: Recording) -> str:
    """Return how many answers matched no request, and quote the first; empty if there was none."""
    unmatched = events_of(recording, NeverAsked)
    if not unmatched:
        return ""
    count = sum(row.why == "never-asked" for row in recording.messages()) or len(unmatched)
    first = unmatched[0]
    return f": {count} answers matched no request, first from {first.node}: {first.line}"


def _idle_faults(recording: Recording) -> Iterator[str]:
    """Yield the faults that never happened, or touched nothing as often as they did."""
    rows: dict[str, list[FaultRow]] = defaultdict(list)
    for row in recording.faults:
        rows[row.name or row.kind].append(row)
    is_idle = any(row.phase == "applied" for row in recording.faults) and not any(
        row.touched for row in recording.faults
    )
    if is_idle and recording.declared.is_service:  # Its nodes may share state where no partition reaches.
        yield 'The faults had no effect: they affected no node and no connection. Add a fault with kind = "crash".'
        return
    for name, of in rows.items():
        if not any(row.phase == "applied" for row in of):
            why = next((row.why for row in of if row.phase == "never" and row.why), "its time did not come")
            yield f'Fault "{name}" did not start: {why}. Change its time or target.'
        elif not any(row.touched for row in of if row.phase == "healed") and not _may_be_idle(recording, of):
            yield f'Fault "{name}" had no effect: it affected no node and no message. Check its target and time.'


def _may_be_idle(recording: Recording, rows: list[FaultRow]) -> bool:
    """Return whether a fault of your own nodes did all that it can do, and still affected nothing.

    A crash may find a node that still takes its time to start after the last one. A partition may separate nodes that
    have nothing to say to each other: correct unique IDs need no messages.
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
    """Yield why the system was not steady before the first fault; refusals by its own rules say neither.

    Until the first operation succeeds the system is starting: that time does not count. A fault that is there from the
    start leaves no time before it, nor may one that is aimed at an early point. Where the system had not begun to serve
    by then, it must have done so at some time of the run. On a lossy network, operations fail at any time: there it is
    enough that the system had begun to serve.
    """
    first = min((row for row in recording.faults if row.phase == "applied"), key=lambda row: row.time, default=None)
    if first is None:
        return
    served = min((row.time for row in recording.operations if row.type == "ok"), default=0)
    window = (max(first.time - STEADY_NS, min(served, first.time - 1)), first.time - 1)
    earlier = [call for call in calls_of(recording) if call.invoked.time < first.time]
    finished = _without_followers([call for call in earlier if call.completed and call.ended_ns < first.time])
    ended = [call for call in finished if call.ended_ns >= window[0] and call.error not in OWN_RULES]
    failed = [call for call in ended if call.outcome != "ok"]
    is_aimed = any(row.phase == "armed" and row.occurrence == first.occurrence for row in recording.faults)
    is_early = (first.time <= FROM_THE_START_NS or is_aimed) and len(failed) == len(ended)
    if is_early or (recording.declared.is_lossy and served < first.time):
        yield from _never_worked(recording)
        return
    before = f"in the 500 ms before the first fault {at(first.time)}"
    later = f'Start the faults later, such as at = "{ceil(max(2 * first.time, served) / 1e9) + 1}s".'
    if recording.declared.is_stepwise:  # The file may have no faults to move.
        later = "Reduce workload.rate, or let `ready` answer only when the node can serve."
    oks = len(ended) - len(failed)
    if not ended:  # At a low rate, nothing may have been due.
        if any(
            call.invoked.time < first.time - STEADY_NS and call.outcome != "ok" and call.ended_ns >= first.time
            for call in earlier
        ):
            yield f"No operation finished {before}. {later}"
    elif oks < STEADY_SHARE * len(ended):
        advice = _longer_timeout(recording) if failed[-1].error == "net-timeout" else later
        yield f"Only {oks} of {len(ended)} operations succeeded {before} ({_failure(failed[-1])}). {advice}"
    has_leader = recording.declared.leader_event is None or any(leading_between(recording, *window))
    if not has_leader:
        yield f"No node led {before}. {later}"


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
    """Yield the operations that clients sent in vain every time. No check has seen them work."""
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
        astray = _answers_to_nothing(recording)
        cause = f"{astray}. {REPLY_TO_REQUEST}" if astray else f" ({_failure(tries[0])}). {advice}"
        yield f"No {f} succeeded, of {len(tries)} sent{cause}"


def _has_timeouts(recording: Recording) -> bool:
    return any(call.error in ("net-timeout", NOT_SENT) for call in calls_of(recording))


def _failure(call: Call) -> str:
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
    ended: dict[str, list[Exited]] = defaultdict(list)
    for event in events_of(recording, Exited):
        if event.bug is not None:
            ended[event.bug].append(event)
    for bug, (first, *further) in ended.items():
        often = f" and {len(further)} more times" if further else ""
        yield f"A bug in chaosctl ended {first.node} {at(first.time)}{often}: {bug}"


def _past_network(recording: Recording) -> Iterator[str]:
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


def _quoted(names: str) -> str:
    """Return `"accepted" or "learned"` for `accepted|learned`."""
    return " or ".join(f'"{name}"' for name in names.split("|"))


_LACKS: dict[str, Callable[[Recording, str], str | bool]] = {
    "operations": lambda of, _: not of.operations and "Clients sent no operations.",
    "f": lambda of, name: (
        not any(row.f in name.split("|") for row in of.operations) and f"Clients sent no {name.replace('|', ' or ')}."
    ),
    "ok": lambda of, name: (
        not any(row.type == "ok" and row.f in name.split("|") for row in of.operations)
        and f"No {name.replace('|', ' or ')} succeeded{_answers_to_nothing(of)}."
    ),
    "events": lambda of, name: not node_events(of, *name.split("|")) and f"No node reported the event {_quoted(name)}.",
    "messages": lambda of, _: next(of.messages(), None) is None and "The run kept no messages.",
    "quorum": lambda of, _: of.declared.quorum is None and "The pattern declares no quorum.",
    "complete": lambda of, _: not of.complete and "The recording is incomplete, so this check has no result.",
}
"""What a check may need (check.py), to whether it is missing, and how that is said."""
