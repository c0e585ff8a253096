"""The check `effects`: an application did what it acknowledged, completely, and not twice.

A duplicate is a violation. A missing effect may only be late, because job queues bring work back after minutes. It is
overdue if nothing was pending or the file's deadline has passed, and otherwise suspected. The runner does the waiting
(runner/application.py).

An *effect* is what an operation leaves behind under its ID, such as a payment. The operation's *contract* says which
effects it must have, and a *trace* counts the effects of one ID. For acknowledged orders that must be paid once:

    ID    order    payment
    a     1        1          complete
    b     1        0          incomplete: late or lost
    c     1        2          violation
"""

from collections import Counter
from collections.abc import Iterator
from typing import ClassVar

from chaosctl.checkers.check import at, count_text
from chaosctl.history.effects import Attempt, FinalReading, Trace, attempts_of, final_reading, final_traces
from chaosctl.history.recording import Recording
from chaosctl.verdict.liveness import suspected
from chaosctl.verdict.result import CheckResult, Evidence, overdue, passed, untested, violated

MAX_SHOWN_OPERATIONS = 4

WAIT_LONGER = "Shorten the application's timers, or wait longer with expect.deadline."


class Effects:
    """Each operation that an application acknowledged has its effects. Any other has all of them, or none.

    `[expect.effects]` names them. A missing effect fails only if nothing is `pending`, or after the `deadline`.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        final = final_reading(recording)
        traces = final_traces(recording)
        if final is None:
            return untested("No effects were read. Use this check with [expect.effects].")
        if final.reading.error:
            return untested(f"The effects could not be read at the end. Check {final.reading.error}")
        attempts = attempts_of(recording)
        violations = [*_duplicates(final, traces), *_reused_ids(attempts), *_surplus_ids(final, traces, attempts)]
        if violations:
            return violations[0]
        if incomplete := [trace for trace in traces if trace.is_incomplete]:
            return _judge_incomplete(recording, final, incomplete)
        if pending := _pending_text(final):
            return untested(f"After {_waited(final)}, {pending}, and may repeat an effect. {WAIT_LONGER}")
        return _judge_complete(final, traces)


def _duplicates(final: FinalReading, traces: list[Trace]) -> Iterator[CheckResult]:
    for operation, contract in final.contracts.items():
        own = [trace for trace in traces if trace.operation == operation]
        for effect in contract.exactly_once:
            if repeated := [trace for trace in own if effect in contract.repeated(trace.counts)]:
                why = f'The effect "{effect}" happened more than once for {count_text(len(repeated), "operation")}.'
                yield violated(why, *map(_evidence, repeated[:MAX_SHOWN_OPERATIONS]), duplicated=len(repeated))


def _reused_ids(attempts: list[Attempt]) -> Iterator[CheckResult]:
    """Find an ID in the answers to two operations. The effects of one would hide the loss of the other."""
    first: dict[tuple[str, str], Attempt] = {}
    for attempt in attempts:
        row = attempt.row
        if row.type != "ok":
            continue
        earlier = first.setdefault((row.f, row.value), attempt)
        if earlier.key != attempt.key:  # Retries of one operation share their key.
            text = f"{row.f} returned it {at(earlier.row.time)} and {at(row.time)}"
            evidence = Evidence(text, operations=(earlier.row.index, row.index), time_ns=row.time)
            yield violated(f"Two different operations got the ID {row.value}.", evidence)


def _surplus_ids(final: FinalReading, traces: list[Trace], attempts: list[Attempt]) -> Iterator[CheckResult]:
    """Find more IDs than operations. If the application chooses IDs, a retry can repeat an effect under a new one."""
    for operation, contract in final.contracts.items():
        sent = len({attempt.key for attempt in attempts if attempt.row.f == operation})
        for effect in contract.exactly_once:
            found = sum(trace.counts[effect] for trace in traces if trace.operation == operation)
            if found > sent:
                why = f'The effect "{effect}" happened {found} times for only {count_text(sent, "operation")}.'
                yield violated(why, Evidence(f"{operation} was repeated under a new ID"), duplicated=found - sent)


def _judge_incomplete(recording: Recording, final: FinalReading, incomplete: list[Trace]) -> CheckResult:
    """Report the lost operations as overdue. If all may merely be late, they are only suspected."""
    lost = [trace for trace in incomplete if _why_lost(final, trace)]
    incomplete = sorted(lost or incomplete, key=lambda trace: not trace.is_acknowledged)
    evidence = [_evidence(trace) for trace in incomplete[:MAX_SHOWN_OPERATIONS]]
    why = f"{count_text(len(incomplete), 'operation')} had incomplete effects after {_waited(final)}"
    if not lost:
        return suspected(untested(f"{why}.", *evidence, incomplete=len(incomplete)), _why_inconclusive(final))
    return overdue(
        f"{why}, and {_why_lost(final, incomplete[0])}.",
        *evidence,
        since_ns=final.since_ns,
        until_ns=final.until_ns,
        needs_ns=final.until_ns - final.since_ns - final.overtime_ns,
        waits_for=recording.info.nodes,
        incomplete=len(incomplete),
    )


def _why_lost(final: FinalReading, trace: Trace) -> str:
    """Return the evidence that the missing effects of an ID are not merely late, or "" if there is none."""
    if final.is_conclusive:
        return "nothing was pending" if final.ending == "idle" else "the deadline had passed"
    has_no_sign = not any(trace.counts.values()) and not any(final.reading.pending.values())
    if has_no_sign and trace.attempt and trace.attempt.key in final.never_stored:
        return "no commit had reached a server"
    return ""


def _judge_complete(final: FinalReading, traces: list[Trace]) -> CheckResult:
    outcomes = Counter(trace.outcome for trace in traces if trace.is_acknowledged)
    if not outcomes:
        return untested("No operation with effects was acknowledged. Set a longer duration.")
    why = f"{count_text(outcomes.total(), 'acknowledged operation')} had the right effects after {_waited(final)}"
    if names := _outcome_names(final):
        breakdown = ", ".join(f"{outcomes[name]} {name}" for name in names)
        why += f" ({breakdown})"
    later = "Nothing was pending." if final.reading.is_idle else "Add [expect.pending] to rule out later duplicates."
    return passed(f"{why}. {later}", acknowledged=outcomes.total())


def _outcome_names(final: FinalReading) -> list[str]:
    """Return the names of the valid combinations of effects, each once, in the order of the contracts."""
    names: list[str] = []
    for contract in final.contracts.values():
        names += [name for name in contract.outcomes if name and name not in names]
    return names


def _why_inconclusive(final: FinalReading) -> str:
    if final.ending == "backlog":
        return "Effects were still arriving. Reduce workload.rate, or raise expect.deadline."
    if pending := _pending_text(final):
        return f"They may be late: {pending}. {WAIT_LONGER}"
    advice = WAIT_LONGER if final.reading.pending else "Add [expect.pending] or expect.deadline."
    return f"They may be late. {advice}"


def _pending_text(final: FinalReading) -> str:
    amounts = ", ".join(f"{amount} in {name}" for name, amount in final.reading.pending.items() if amount)
    return f"work was still pending ({amounts})" if amounts else ""


def _waited(final: FinalReading) -> str:
    return f"a wait of {(final.until_ns - final.since_ns) / 1e9:.1f} s"


def _evidence(trace: Trace) -> Evidence:
    if trace.attempt is None:
        return Evidence(f"{trace.operation} {trace.id}, whose ID no client received: found {trace.found}")
    row = trace.attempt.row
    how = "acknowledged" if trace.is_acknowledged else "not acknowledged"
    text = f"{trace.operation} {trace.id}, {how} {at(row.time)}: found {trace.found}"
    return Evidence(text, operations=(row.index,), time_ns=row.time)
