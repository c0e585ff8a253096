"""The usual reasons for an untested check or run, each with the change to the experiment that gives a result.

A check that has nothing to compare calls one of the functions here, such as `too_few_operations`. It passes its own
sentence (`why`) and its counts, and gets an unknown result that ends with the advice:

    Clients sent no read. Set duration = "20s".

Advice follows from what the run shows. A longer run does not help a script, and a longer timeout does not help an
operation that a node refuses. tests/analysis/findings/test_advice.py follows each kind of advice, and expects a result.

The second half of the module has single sentences and clauses, from which other modules build their own reasons.
"""

import math
from collections import Counter
from collections.abc import Sequence

from msgspec.structs import asdict

from chaosctl.analysis.facts.consensus.leadership import leader_at, terms_of
from chaosctl.analysis.facts.requests.overloads import overloads_of
from chaosctl.analysis.facts.run.phases import fault_periods
from chaosctl.analysis.findings.inconclusive_reason import CoverageGap
from chaosctl.analysis.findings.result import Advice, CheckResult, Verdict, untested
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.experiment.model import CLIENT_TIMEOUT_S
from chaosctl.experiment.values import duration_text
from chaosctl.faults.row import FaultRow
from chaosctl.recording.calls import Call, calls_of, workload_calls
from chaosctl.recording.event_types.runner import NeverAsked
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.support.text import shorten_prose
from chaosctl.support.units import END_OF_TIME, NS_PER_MS, NS_PER_S, to_ns
from chaosctl.support.user_code import is_user_file

EXTENSION_FACTOR = 4
"""Advice to extend a time multiplies it by this much, so that one more try is usually enough."""

SLOW_SYSTEM_HEADROOM = 5
"""`timeout_advice` multiplies the timeout of clients by this much, in case the system works but is slow."""

ENOUGH_OPERATIONS = 200
"""If so many answers gave a check nothing to compare, the workload lacks something, and a longer run will too."""

MOSTLY = 0.9
"""If this share of the failures coincides with faults, the advice is about the faults."""

MAX_ERROR_CHARS = 200
"""How much of a node's error message a reason quotes."""


# Unknown results of checks.


def too_few_operations(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the operations which the check compares did not occur. Advise how to get them."""
    # `verify` chose each step of a counterexample, so advice on the load or the duration would not help.
    if recording.info.setup.is_counterexample:
        return untested(why, **counts)
    return _untested_with_advice(recording, why, advice_for_more_operations(recording), counts)


def too_few_responses(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that answers are missing. Advise how to get them."""
    advice = advice_on_failures(recording, calls_of(recording)) or advice_for_more_operations(recording)
    return _untested_with_advice(recording, why, advice, counts)


def too_few_final_reads(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the final reads got too few answers.

    A workload that the user wrote may not send any final reads.
    """
    final_reads = [call for call in calls_of(recording) if call.invoked.final]
    if is_user_file(recording.info.workload) and not final_reads:
        advice = Advice(f"In {recording.info.workload}, let `final()` return reads with `final=True`.")
        return _untested_with_advice(recording, "The workload sent no final reads.", advice, counts)
    if remedy := advice_on_failures(recording, final_reads):
        return _untested_with_advice(recording, why, remedy, counts)
    if not any(call.outcome == "ok" for call in workload_calls(recording)):  # Then there may be no key to read.
        return too_few_operations(recording, why, **counts)
    return not_applicable(recording, why, **counts)


def still_settling(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the system was still at work during the final reads. Advise a longer wait before them."""
    # The recording does not store `settle`, the length of that wait. So we measure from the end of the load.
    wait_start_ns = recording.info.end_ns
    first_read_ns = next((row.time for row in recording.operations if row.final), wait_start_ns)
    settle_s = max(1, (first_read_ns - wait_start_ns) / NS_PER_S)  # At least 1 s: a multiple of 0 would be no advice.
    advice = Advice.to_set({"settle": f"{math.ceil(EXTENSION_FACTOR * settle_s)}s"})
    return _untested_with_advice(recording, why, advice, counts)


class NotApplicable(CheckResult, frozen=True):
    """The unknown result of a check that does not fit the run, before its advice is added.

    The advice is to remove the check, which is possible only if the user has chosen it. A check does not know who chose
    it, so `checking.py` adds the advice.
    """

    def with_removal_advice(self, *, is_removable: bool) -> CheckResult:
        """Return an ordinary result, which advises to remove the check if the user can do that."""
        result = CheckResult(**asdict(self))
        if is_removable:
            return result.with_advice("Remove this check from expect.checks.")
        return result


def not_applicable(recording: Recording, why: str, **counts: int) -> CheckResult:
    """Report that the check does not fit this system or workload."""
    if not _can_advice_help(recording):
        return untested(why, **counts)
    return NotApplicable(Verdict.UNKNOWN, why, counts=counts)


# Sentences for the reasons of checks and runs.


def advice_for_more_operations(recording: Recording, f: str | None = None) -> Advice:
    """Return what to change so that more operations get an answer. With `f`, that operation must be sent more often."""
    info = recording.info
    calls = workload_calls(recording)
    result_count = sum(call.has_result for call in calls)
    if info.load.is_scripted:
        return Advice("Add operations to workload.script.")
    if not calls:
        length_ns = max(info.end_ns, NS_PER_S)
        rate = math.ceil(ENOUGH_OPERATIONS * NS_PER_S / length_ns)
        return Advice.to_set({"workload.rate": rate})
    if not result_count and (advice := advice_on_failures(recording, calls)):
        return advice
    if result_count >= ENOUGH_OPERATIONS and f is None:
        return Advice("A longer run will not help: change workload.options or the faults, or remove this check.")

    # Aim for twice the need, because clients choose operations at random.
    factor = max(EXTENSION_FACTOR, 2 * ENOUGH_OPERATIONS / len(calls))
    # Faults may last as long as `duration` does. If they stop most operations, only time without them helps.
    key = "duration" if 2 * result_count > len(calls) else "grace"
    return Advice.to_set({key: f"{math.ceil(factor * info.end_ns / NS_PER_S)}s"})


def advice_on_failures(recording: Recording, calls: Sequence[Call]) -> Advice | None:
    """Return what to change so that the failed ones among these calls succeed, or None if none failed."""
    failures = [call for call in calls if not call.has_result]
    if not failures:
        return None
    info = recording.info
    faults_start_ns = min((fault.start_ns for fault in fault_periods(recording, info.end_ns)), default=END_OF_TIME)
    count_in_faults = sum(
        call.ended_ns >= faults_start_ns and call.invoked.time < info.load_end_ns for call in failures
    )
    if count_in_faults > MOSTLY * len(failures):
        # The faults may explain every failure, so the system needs requests without them.
        if info.load.is_scripted:
            return Advice("Add operations to workload.script after the faults.")
        return Advice.to_set({"grace": f"{math.ceil(max(info.end_ns / NS_PER_S, info.timing.recovery))}s"})

    [(error, _)] = Counter(call.last.error_label or "net-timeout" for call in failures).most_common(1)
    if error == "net-timeout":
        return timeout_advice(recording)
    return Advice(f"Remove the cause of the error {error}.")


def timeout_advice(recording: Recording) -> Advice:
    """Return the advice for operations that timed out, where the system may be merely slow.

    A longer timeout does not help an overloaded node, because its queue would only grow longer.
    """
    if overloads := overloads_of(recording):
        return capacity_advice(recording).after(f"{overloads[0].node} was overloaded.")
    return longer_timeout_advice(recording)


def longer_timeout_advice(recording: Recording) -> Advice:
    """Return the advice to let clients wait longer for a response."""
    timeout_s = max(SLOW_SYSTEM_HEADROOM * recording.info.timeout, CLIENT_TIMEOUT_S)
    text = f'If responses take longer, set workload.timeout = "{timeout_s:g}s".'
    return Advice(text, (f"workload.timeout={timeout_s:g}s",))


def short_timeouts_gap(recording: Recording) -> CoverageGap | None:
    """Return which timeouts of the file are too short for its network, with better values. None if none is."""
    timing = recording.info.timing
    if not timing.advised_timeouts:
        return None
    return CoverageGap("short-timeouts", timing.timeout_reason, Advice.to_set(timing.advised_timeouts))


def longer_run_advice(recording: Recording) -> Advice:
    """Return the advice for a sample of requests that is too small to rule out chance."""
    return Advice.to_set({"duration": f"{math.ceil(EXTENSION_FACTOR * recording.info.end_ns / NS_PER_S)}s"})


def longer_recovery_advice(timeout_ns: int) -> Advice:
    """Return the advice for a system that has not recovered within this `recovery_timeout`."""
    suggested_s = max(1, round(EXTENSION_FACTOR * timeout_ns / NS_PER_S))
    text = f'If it needs longer, set recovery_timeout = "{suggested_s}s".'
    return Advice(text, (f"recovery_timeout={suggested_s}s",))


def longer_faults_advice(recording: Recording) -> Advice:
    """Return the advice for faults that have ended before the requests in them could show success or failure."""
    demand = demand_of(recording)
    needed_ns = EXTENSION_FACTOR * demand.longest_healthy_ns
    if all(end_ns - start_ns >= needed_ns for start_ns, end_ns in demand.lasting_spans):
        return Advice(f"Raise {load_key(recording)}.")  # Some clients sent their only requests at the end of a fault.
    return Advice(f"Let each fault last at least {math.ceil(needed_ns / NS_PER_MS)} ms, within `duration`.")


def failover_advice(recording: Recording, limit_s: float) -> Advice | None:
    """Return the advice for a leader that has outlasted its fault, or None if no fault has silenced a leader.

    If the fault lasts beyond the limit and until the end of the run, the failover either happens or is too late.
    """
    for fault in fault_periods(recording, recording.info.end_ns):
        leader = leader_at(terms_of(recording), fault.start_ns)
        if leader and fault.row.silences_node and leader.node in fault.row.targets:
            end_s = math.floor(max(recording.info.load_end_ns, fault.start_ns + to_ns(limit_s)) / NS_PER_S) + 1
            lasting = setting_for_length(recording, fault.row, to_ns(end_s))
            text = f'Let "{fault.row.name}" last longer than the limit, and until the end of the run.'
            return Advice(text, (f"duration={end_s}s", *lasting) if lasting else ())
    return None


def setting_for_start(recording: Recording, row: FaultRow, start_ns: int) -> tuple[str, ...]:
    """Return the argument of `--set` that moves a fault to a time, unless it waits for something else."""
    if row.fault.when or row.fault.after:
        return ()
    return _fault_setting(recording, row, "at", start_ns)


def setting_for_length(recording: Recording, row: FaultRow, length_ns: int) -> tuple[str, ...]:
    """Return the argument of `--set` that lets a fault last this long."""
    return _fault_setting(recording, row, "restart_after" if row.fault.ends_after() else "duration", length_ns)


def capacity_advice(recording: Recording) -> Advice:
    """Return the advice for a simulated node that had too much work."""
    return Advice(f"Reduce {load_key(recording)}, or lower cpu.message.")


def load_key(recording: Recording) -> str:
    """Return the key that decides how much the clients send, or several with "or" between them."""
    if recording.info.load.is_scripted:
        return "workload.script"
    if recording.info.load.is_closed_loop:
        return "workload.clients"
    if rate := recording.info.load.default_rate:
        return f"workload.rate from chaosctl's default of {rate:g}/s"
    return " or ".join(f"workload.{key}" for key in ("rate", *recording.info.load.load_keys))


def error_text(call: Call) -> str:
    """Describe a failed operation, such as "read through n1: net-timeout"."""
    error = call.last.error_description or "no response"
    return f"{call.invoked.f} through {call.last.node}: {shorten_prose(error, MAX_ERROR_CHARS)}"


def unmatched_responses_clause(recording: Recording) -> str:
    """Return a clause to append to a reason, such as ": 3 responses matched no request, ...", or "" if all matched."""
    unmatched = events_of(recording, NeverAsked)
    if not unmatched:
        return ""
    # The message log has a row for each such answer. If the run kept no log, we count the events instead.
    count = sum(row.why == "never-asked" for row in recording.messages()) or len(unmatched)
    first = unmatched[0]
    return f": {count} responses matched no request, first from {first.node}: {first.line}"


def _fault_setting(recording: Recording, row: FaultRow, key: str, time_ns: int) -> tuple[str, ...]:
    """Return the argument of `--set` that changes a time of a fault, if the run knows its place in the file."""
    names = recording.info.setup.fault_names
    if row.name not in names:
        return ()
    return (f"faults[{names.index(row.name)}].{key}={duration_text(time_ns / NS_PER_S)}",)


def _untested_with_advice(recording: Recording, why: str, advice: Advice, counts: dict[str, int]) -> CheckResult:
    """Return an unknown result, with the advice only if a change to the experiment file can help."""
    if not _can_advice_help(recording):
        return untested(why, **counts)
    if any(overload.is_lasting for overload in overloads_of(recording)):
        advice = capacity_advice(recording)  # More time and more operations do not help an overloaded system.
    return untested(why, **counts).with_advice(advice)


def _can_advice_help(recording: Recording) -> bool:
    is_imported = not recording.info.workload  # Another tool recorded the history, so there is no experiment file.
    was_interrupted = not recording.complete  # The same experiment may give a result if it runs to its end.
    return not (is_imported or was_interrupted)
