"""Checks a history file that comes without an experiment, such as one recorded by Jepsen.

    chaosctl check history.edn

No experiment names the checks, so they follow from the data type of the history, which inference.py detects.
A wrong guess can make a correct system fail. So the result lists every assumption, and a failure comes with hints on
the options that might explain it.
"""

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.analysis.checks import OBJECT_CHECKS, QUEUE_CHECKS
from chaosctl.analysis.checks.consistency.objects import split_by_key
from chaosctl.analysis.checks.evidence import count_text, value_text
from chaosctl.analysis.checks.linearizability.models import Mutex, ReentrantMutex, Register
from chaosctl.analysis.facts.transactions.balances import opening_balances
from chaosctl.analysis.findings.result import CheckResult, Verdict, untested
from chaosctl.analysis.importing.data_types import BANK_CHECKS, DATA_TYPES, HISTORY_CHECKS
from chaosctl.analysis.importing.formats import ImportedHistory, import_history
from chaosctl.analysis.importing.inference import HistoryOptions, PreparedHistory, prepare_history, values_by_key_text
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.support.errors import BadInput

CHECKS_WITH_MODEL = (*OBJECT_CHECKS, *QUEUE_CHECKS)
"""The checks that take the model of the data type. They split a history by key themselves, so they get all of it."""


class CheckedHistory(msgspec.Struct, frozen=True):
    """An imported history, the data type that it was checked as, and the results."""

    path: str
    format: str
    data_type: str
    """What the operations act on, such as "register"."""
    has_times: bool
    recording: Recording
    checks: dict[str, CheckResult]
    notes: list[str] = msgspec.field(default_factory=list)
    """Assumptions that the import had to make, as sentences."""


def check_history(path: Path, options: HistoryOptions) -> CheckedHistory:
    """Import a history and run its checks. Raises BadInput if the file or the options are invalid."""
    for name in options.checks:
        _require_known("check", name, HISTORY_CHECKS)
    if options.data_type is not None:
        _require_known("model", options.data_type, DATA_TYPES)

    imported = import_history(path)
    history = prepare_history(path, imported, options)
    if options.checks:
        results = {name: _run_check(name, history) for name in options.checks}
    else:
        results = _run_default_checks(history)
    if imported.sorted_by_time is not None:
        history, results = _in_time_order(history, results, path, imported, options)

    return CheckedHistory(
        path=str(path),
        format=imported.format,
        data_type=history.data_type,
        has_times=imported.has_times,
        recording=history.recording,
        checks=results,
        notes=_notes(history, results),
    )


def _require_known(option: str, name: str, valid_names: Collection[str]) -> None:
    if name not in valid_names:
        raise BadInput(f"--{option}: {unknown_name_text(option, name, tuple(valid_names))}")


# Running the checks.


def _run_default_checks(history: PreparedHistory) -> dict[str, CheckResult]:
    """Run the strongest checks for the history's data type. If none passes, add a weaker one.

    A set that is not linearizable, for example, may still keep every element, and its authors may promise no more.
    """
    names = DATA_TYPES[history.data_type].default_checks
    if history.data_type == "bank" and _can_check_transfers(history.recording):
        names = BANK_CHECKS
    results = {name: _run_check(name, history) for name in names}
    fallback = DATA_TYPES[history.data_type].fallback_check
    if fallback and not any(check.result == Verdict.PASS for check in results.values()):
        results[fallback] = _run_check(fallback, history)
    return results


def _in_time_order(
    history: PreparedHistory,
    results: dict[str, CheckResult],
    path: Path,
    imported: ImportedHistory,
    options: HistoryOptions,
) -> tuple[PreparedHistory, dict[str, CheckResult]]:
    """Return the history sorted by time, and its results. One that the order of the rows contradicts is unknown.

    Reports show this history, because only in it does each row have the time that the file gives it.
    """
    if not imported.sorted_by_time:
        invalid = untested("Sorted by time, the rows are not a valid history.")
        advice = "Correct the times, or remove them if the order is right."
        return history, dict.fromkeys(results, invalid.with_advice(advice))
    recording = replace(imported.recording, operations=imported.sorted_by_time)
    by_time = prepare_history(path, replace(imported, recording=recording), options)
    return by_time, {name: _if_agreed(result, _run_check(name, by_time)) for name, result in results.items()}


def _if_agreed(by_rows: CheckResult, by_time: CheckResult) -> CheckResult:
    """Return a result only if both orders give it, because we cannot know whether the rows or the clocks are wrong."""
    if by_rows.result is by_time.result:
        return by_time
    why = f'The order of the rows gives "{by_rows.result}", but that of their times gives "{by_time.result}".'
    return untested(why).with_advice(
        "If the times are right, sort the rows by them and remove any indexes. Otherwise remove the times."
    )


def _can_check_transfers(recording: Recording) -> bool:
    """Return whether "response-matches-outcome" has the opening balances, and a transfer with a known outcome."""
    transfers = calls_of(recording, "transfer")
    has_known_outcome = any(transfer.outcome != "info" for transfer in transfers)
    return has_known_outcome and bool(opening_balances(recording))


def _run_check(name: str, history: PreparedHistory) -> CheckResult:
    """Run one check on the history, or on each of its keys if the check knows only a single object."""
    if name in CHECKS_WITH_MODEL:
        return judge_check(name, history.recording, history.model)
    if not history.is_keyed or history.model is None:
        return judge_check(name, history.recording)

    recording_by_key = split_by_key(history.recording, history.model)
    return _worst_of_keys({key: judge_check(name, recording) for key, recording in recording_by_key.items()})


def _worst_of_keys(result_by_key: dict[Any, CheckResult]) -> CheckResult:
    """Return the result of the first key with the worst verdict, and say how many other keys share it."""
    worst_verdict = Verdict.worst([check.result for check in result_by_key.values()])
    first_key, *other_keys = [key for key, check in result_by_key.items() if check.result is worst_verdict]
    result = result_by_key[first_key]
    if other_keys:
        result = result.with_detail(f"The verdict on {count_text(len(other_keys), 'other key')} is the same.")
    return result.with_reason(result.reason._replace(claim=f"Key {value_text(first_key)}: {result.claim}"))


# Notes for the user.


def _notes(history: PreparedHistory, results: dict[str, CheckResult]) -> list[str]:
    """Return sentences on how the file was read, what was assumed, and which assumptions may explain a failure."""
    notes = list(history.notes)
    if history.assumptions:
        notes.append(f"Assumed: {'; '.join(history.assumptions)}.")
    if any(check.result == Verdict.FAIL for check in results.values()):
        notes += _failure_hints(history)
    return notes


def _failure_hints(history: PreparedHistory) -> list[str]:
    """Suggest options for failures that may come from a wrong assumption and not from a bug."""
    hints = []
    if history.unwritten_values and isinstance(history.model, Register):
        values = values_by_key_text(history.unwritten_values)
        hints.append(f"No client wrote {values}. If it existed before the test, use --initial.")

    forbids_reentry = isinstance(history.model, Mutex) and not isinstance(history.model, ReentrantMutex)
    if forbids_reentry and _has_reacquired_lock(calls_of(history.recording)):
        hints.append("An owner acquired the lock again. If the lock allows this, use --model reentrant-mutex.")
    return hints


def _has_reacquired_lock(calls: list[Call]) -> bool:
    """Return whether a process acquired a lock twice without a release in between."""
    holders: set[int] = set()
    for call in calls:
        if call.outcome != "ok":
            continue
        process = call.invoked.process
        if call.verb != "acquire":
            holders.discard(process)
        elif process in holders:
            return True
        else:
            holders.add(process)
    return False
