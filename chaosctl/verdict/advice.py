"""The usual reasons for an untested check or run, each with the change to the experiment that gives a result.

A check that has nothing to compare returns `too_few`, `no_answer` or one of the functions beside them. Each takes
the check's own sentence (`why`) and its counts, and appends the advice:

    Clients sent no read. Set duration = "20s".
"""

import math

from chaosctl.history.calls import Call, calls_of
from chaosctl.history.event_types.runner import NeverAsked
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.registry import is_own_file
from chaosctl.verdict.result import CheckResult, untested

TIME_FACTOR = 4
"""Advice multiplies a time by this much, so that one more try is usually enough."""

MAX_ERROR_CHARS = 200
"""How much of a node's error message a reason quotes."""


def too_few(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the operations which the check compares did not occur."""
    return _untested_with_advice(
        recording, why, _advice_to_extend("duration", recording.info.load_end_ns / 1e9), counts
    )


def no_answer(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that answers are missing."""
    return _untested_with_advice(recording, why, _advice_to_extend("workload.timeout", recording.info.timeout), counts)


def no_final_answer(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that answers to final reads are missing. A longer timeout helps only if the workload sends such reads."""
    if is_own_file(recording.info.workload) and not any(row.final for row in recording.operations):
        advice = f"In {recording.info.workload}, let `final()` return reads with `final=True`."
        return _untested_with_advice(recording, "The workload sent no final reads.", advice, counts)
    return no_answer(recording, why, **counts)


def unsettled(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the system was still at work during the final reads."""
    end_ns = recording.info.end_ns
    read_ns = next((row.time for row in recording.operations if row.final), end_ns)
    settle_s = max(1, (read_ns - end_ns) / 1e9)
    return _untested_with_advice(recording, why, _advice_to_extend("settle", settle_s), counts)


def not_applicable(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the check does not fit this system or workload."""
    return _untested_with_advice(recording, why, "Remove this check from expect.checks.", counts)


def advice_on_failures(recording: Recording) -> str:
    """Return what to change if no operation succeeded: the timeout, or the cause of the first error."""
    failed = next((call for call in calls_of(recording) if call.error), None)
    if failed is None:
        return ""
    if failed.error == "net-timeout":
        return _advice_to_extend("workload.timeout", recording.info.timeout)
    return f"Remove the cause of the error {failed.error}."


def timeout_advice(recording: Recording) -> str:
    """Return the advice for operations that timed out, where the system may be merely slow."""
    return f'If answers take longer, set workload.timeout = "{5 * recording.info.timeout:g}s".'


def error_text(call: Call) -> str:
    """Describe a failed operation, such as "read through n1: net-timeout"."""
    parts = call.last.error or ["no answer"]
    error = ": ".join(str(part) for part in parts if part)
    return f"{call.invoked.f} through {call.last.node}: {error[:MAX_ERROR_CHARS]}"


def unmatched_answers(recording: Recording) -> str:
    """Return how many answers matched no request, and quote the first; empty if there was none."""
    unmatched = events_of(recording, NeverAsked)
    if not unmatched:
        return ""
    count = sum(row.why == "never-asked" for row in recording.messages()) or len(unmatched)
    first = unmatched[0]
    return f": {count} answers matched no request, first from {first.node}: {first.line}"


def _advice_to_extend(key: str, seconds: float) -> str:
    return f'Set {key} = "{math.ceil(TIME_FACTOR * seconds)}s".'


def _untested_with_advice(recording: Recording, why: str, advice: str, counts: dict[str, int]) -> CheckResult:
    # An imported history has no experiment file, and an interrupted run needs no change.
    is_useful = recording.info.workload and recording.complete
    return untested(f"{why} {advice}" if is_useful else why, **counts)
