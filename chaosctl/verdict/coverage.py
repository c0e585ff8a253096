"""Whether a run tested anything: operations succeeded, faults had an effect, and the system worked before them.

Each reason to doubt this is a *gap*. A run with a gap cannot pass, whatever its checks say. It can still fail.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from math import ceil
from typing import NamedTuple

from chaosctl.checkers.check import at
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.downtimes import down_at
from chaosctl.history.event_types.runner import (
    CommandFailed,
    Exited,
    InboxFull,
    LimitReached,
    NoInitOk,
    PastNetwork,
    Problem,
    Ready,
    Started,
)
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.history.records import NOT_SENT, FaultRow
from chaosctl.verdict.advice import (
    error_text,
    timeout_advice,
    unmatched_answers,
)
from chaosctl.verdict.machine import busy_machine
from chaosctl.verdict.steady_state import reasons_unsteady

MIN_TRIES = 10
"""With fewer operations of a kind, faults and conflicts may explain why none succeeded."""

BUSY_MACHINE = "busy-machine"
"""The cause of a gap that the delays of the machine explain."""

REPLY_TO_REQUEST = "Set in_reply_to to the msg_id of the request."

PROBLEMS: dict[type[Problem], tuple[str, str]] = {
    InboxFull: ("its inbox overflowed, and messages were dropped that no fault had dropped", "Halve workload.rate."),
    NoInitOk: ("it did not answer init", "Answer with init_ok, and flush stdout."),
    LimitReached: ("the simulation reached its maximum number of steps", "Halve duration."),
}
"""The problems that make a run unknown, each with its explanation and its advice."""


class CoverageGap(NamedTuple):
    """A reason why a run proves nothing. Runs with the same gap share its `cause`; `text` has this run's details."""

    cause: str
    text: str


def coverage_gaps(recording: Recording) -> list[CoverageGap]:
    """Return why this run proves nothing; empty if it may prove something.

    The verdict shows the first gap, so causes come before their consequences.
    """
    problems = _gaps("node-problem", _problems(recording))
    untested = [
        *_gaps("nothing-finished", _nothing_finished(recording)),
        *_ineffective_faults(recording),
        *_gaps("unsteady", reasons_unsteady(recording)),
    ]
    if not untested:
        untested = _gaps("never-succeeded", _never_succeeded(recording))

    machine_may_explain = problems or (untested and _may_be_delayed(recording))
    busy = busy_machine(recording) if machine_may_explain else ""
    failed_commands = dict.fromkeys(event.why for event in events_of(recording, CommandFailed))
    return [
        *_gaps("own-bug", _own_bugs(recording)),
        *_gaps("bypassed-network", _bypassed_network(recording)),
        *_gaps("command-failed", failed_commands),
        *_gaps(BUSY_MACHINE, [busy] if busy else []),
        *problems,
        *_gaps("incomplete", _incomplete(recording)),
        *untested,
    ]


def _gaps(cause: str, texts: Iterable[str]) -> list[CoverageGap]:
    return [CoverageGap(cause, text) for text in texts]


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
    """Yield a reason if the clients sent nothing, or got no definite answer."""
    load = [row for row in recording.operations if not row.final]
    if not load:
        rate = ceil(MIN_TRIES * 1e9 / max(recording.info.load_end_ns, 1))
        hint = f" Set workload.rate = {rate} or more." if recording.complete else ""  # Else it was interrupted.
        yield f"Clients sent no operation.{hint}"
    elif not any(row.type in ("ok", "fail") for row in load):
        unmatched = unmatched_answers(recording)
        advice = REPLY_TO_REQUEST if unmatched else timeout_advice(recording)
        yield f"No operation finished{unmatched}. {advice}"


def _ineffective_faults(recording: Recording) -> Iterator[CoverageGap]:
    """Yield a reason for each fault that never started, or had no effect in any of its occurrences."""
    any_applied = any(row.phase == "applied" for row in recording.faults)
    any_effect = any(row.touched for row in recording.faults)
    if recording.info.is_service and any_applied and not any_effect:
        # Its nodes may share state where no partition reaches.
        text = 'The faults had no effect: they affected no node and no connection. Add a fault with kind = "crash".'
        yield CoverageGap("no-effect", text)
        return

    rows_by_fault: dict[str, list[FaultRow]] = defaultdict(list)
    for row in recording.faults:
        rows_by_fault[row.name or row.kind].append(row)
    for name, rows in rows_by_fault.items():
        has_started = any(row.phase == "applied" for row in rows)
        had_effect = any(row.touched for row in rows if row.phase == "healed")
        if not has_started:
            why = next((row.why for row in rows if row.phase == "never" and row.why), "its time did not come")
            text = f'Fault "{name}" did not start: {why}. Change its time or target.'
            yield CoverageGap(f"not-started/{name}", text)
        elif not had_effect and not _may_have_no_effect(recording, rows):
            advice = rows[-1].why or "Check its target and time"
            text = f'Fault "{name}" had no effect: it affected no node and no message. {advice}.'
            yield CoverageGap(f"no-effect/{name}", text)


def _may_have_no_effect(recording: Recording, rows: list[FaultRow]) -> bool:
    """Return whether it is acceptable that a fault had no effect on a user's system.

    A crash may find its node still down from the previous one. A partition may separate nodes that exchange no
    messages, as in a correct generator of unique IDs.
    """
    if recording.info.pattern:
        return False
    if recording.info.is_stepwise and rows[-1].met_no_traffic:
        # The report lists it as not tried. But a user who names a message expects it to be sent.
        return rows[0].details.keys().isdisjoint(("message", "match"))
    applied = [row for row in rows if row.phase == "applied"]
    if rows[0].kind == "crash":
        return any(down_at(recording, row.time) for row in applied)
    return rows[0].kind == "partition" and any(row.cuts for row in applied)


def _never_succeeded(recording: Recording) -> Iterator[str]:
    """Yield a reason for each kind of operation that never succeeded, so that no check has seen it work."""
    calls = calls_of(recording)
    sent = {call.invoked.f for call in calls}
    succeeded = {call.invoked.f for call in calls if call.outcome == "ok"}
    for f in sorted(sent - succeeded):
        tries = calls_of(recording, f)
        if len(tries) < MIN_TRIES and recording.info.pattern:  # A script may send only what a fault must hit.
            continue
        why = f"No {f} succeeded, of {len(tries)} sent"
        if unmatched := unmatched_answers(recording):
            yield f"{why}{unmatched}. {REPLY_TO_REQUEST}"
        else:
            yield f"{why} ({error_text(tries[0])}). {_advice_on_tries(recording, tries)}"


def _advice_on_tries(recording: Recording, tries: Sequence[Call]) -> str:
    """Advise how to make an operation succeed of which all these tries failed."""
    f = tries[0].invoked.f
    error = tries[0].error
    if len(tries) < MIN_TRIES and error != "not-supported":
        duration_s = recording.info.load_end_ns / 1e9
        needed_s = ceil(duration_s * 2 * MIN_TRIES / len(tries))  # Twice the minimum: operations are random.
        return f'Set duration = "{needed_s}s".'
    if error == "net-timeout":
        return timeout_advice(recording)
    return f"Repair {f}, or leave it out in workload.options (chaosctl test: --without {f})."


def _may_be_delayed(recording: Recording) -> bool:
    """Return whether a busy machine could explain a gap in coverage.

    It can cause timeouts and shift the short faults of a pattern, but it causes no refusals.
    """
    if not recording.complete:
        return False  # The interrupt is the better explanation.
    if recording.info.pattern or not recording.operations:
        return True
    return any(call.error in ("net-timeout", NOT_SENT) for call in calls_of(recording))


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
    """Yield a reason for the first time that each node had each of PROBLEMS."""
    for problem, (why, advice) in PROBLEMS.items():
        first = {event.node: event for event in reversed(events_of(recording, problem))}
        for node, event in sorted(first.items()):
            if problem is NoInitOk and event.incarnation:
                continue  # A restart may take until `recovery_timeout`. The check `progress` judges it.
            detail = f" ({event.why})" if event.why else ""
            yield f"{node}: {why}, first {at(event.time)}{detail}. {advice}"
