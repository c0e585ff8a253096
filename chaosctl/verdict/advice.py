"""The usual reasons for an untested check or run, each with the change to the experiment that gives a result.

A check that has nothing to compare calls one of the functions here, such as `too_few_operations`. It passes its own
sentence (`why`) and its counts, and gets an unknown result that ends with the advice:

    Clients sent no read. Set duration = "20s".

The second half of the module has single sentences and clauses, from which other modules build their own reasons.
"""

import math

from chaosctl.history.calls import Call, calls_of
from chaosctl.history.event_types.runner import NeverAsked
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.units import NS_PER_S
from chaosctl.user_code import is_user_file
from chaosctl.verdict.result import CheckResult, untested

EXTENSION_FACTOR = 4
"""Advice to extend a time multiplies it by this much, so that one more try is usually enough."""

SLOW_SYSTEM_HEADROOM = 5
"""`timeout_advice` multiplies the timeout of clients by this much, in case the system works but is slow."""

MAX_ERROR_CHARS = 200
"""How much of a node's error message a reason quotes."""


# Unknown results of checks.


def too_few_operations(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the operations which the check compares did not occur. Advise a longer run."""
    advice = _advice_to_extend("duration", recording.info.load_end_ns / NS_PER_S)
    return _untested_with_advice(recording, why, advice, counts)


def too_few_answers(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that answers are missing. Advise a longer timeout."""
    advice = _advice_to_extend("workload.timeout", recording.info.timeout)
    return _untested_with_advice(recording, why, advice, counts)


def too_few_final_reads(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the final reads, with which clients read the state at the end of a run, got too few answers.

    The usual advice is a longer timeout. But a workload that the user wrote may not send any final reads.
    """
    if is_user_file(recording.info.workload) and not any(row.final for row in recording.operations):
        advice = f"In {recording.info.workload}, let `final()` return reads with `final=True`."
        return _untested_with_advice(recording, "The workload sent no final reads.", advice, counts)
    return too_few_answers(recording, why, **counts)


def still_settling(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the system was still at work during the final reads. Advise a longer wait before them."""
    # The recording does not store `settle`, the length of that wait. So we measure from the end of the load.
    wait_start_ns = recording.info.end_ns
    first_read_ns = next((row.time for row in recording.operations if row.final), wait_start_ns)
    settle_s = max(1, (first_read_ns - wait_start_ns) / NS_PER_S)  # At least 1 s: a multiple of 0 would be no advice.
    return _untested_with_advice(recording, why, _advice_to_extend("settle", settle_s), counts)


def not_applicable(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the check does not fit this system or workload."""
    return _untested_with_advice(recording, why, "Remove this check from expect.checks.", counts)


# Sentences for the reasons of checks and runs.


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
    return f'If answers take longer, set workload.timeout = "{SLOW_SYSTEM_HEADROOM * recording.info.timeout:g}s".'


def error_text(call: Call) -> str:
    """Describe a failed operation, such as "read through n1: net-timeout"."""
    parts = call.last.error or ["no answer"]
    error = ": ".join(str(part) for part in parts if part)
    return f"{call.invoked.f} through {call.last.node}: {error[:MAX_ERROR_CHARS]}"


def unmatched_answers_clause(recording: Recording) -> str:
    """Return a clause to append to a reason, such as ": 3 answers matched no request, ...", or "" if all matched."""
    unmatched = events_of(recording, NeverAsked)
    if not unmatched:
        return ""
    # The message log has a row for each such answer. If the run kept no log, we count the events instead.
    count = sum(row.why == "never-asked" for row in recording.messages()) or len(unmatched)
    first = unmatched[0]
    return f": {count} answers matched no request, first from {first.node}: {first.line}"


def _advice_to_extend(key: str, seconds: float) -> str:
    return f'Set {key} = "{math.ceil(EXTENSION_FACTOR * seconds)}s".'


def _untested_with_advice(recording: Recording, why: str, advice: str, counts: dict[str, int]) -> CheckResult:
    """Return an unknown result, with the advice only if a change to the experiment file can help."""
    is_imported = not recording.info.workload  # Another tool recorded the history, so there is no experiment file.
    was_interrupted = not recording.complete  # The same experiment may give a result if it runs to its end.
    if is_imported or was_interrupted:
        return untested(why, **counts)
    return untested(f"{why} {advice}", **counts)
