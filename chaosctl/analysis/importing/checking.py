"""Checks a history file that comes without an experiment, such as one recorded by Jepsen.

    chaosctl check history.edn

No experiment names the checks, so they follow from the data type of the history, which inference.py detects.
A wrong guess can make a correct system fail. So the result lists every assumption, and a failure comes with hints on
the options that might explain it.
"""

import json
import shlex
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.checks import OBJECT_CHECKS, QUEUE_CHECKS
from chaosctl.analysis.checks.consistency.objects import split_by_key
from chaosctl.analysis.checks.each_key import worst_of_keys
from chaosctl.analysis.checks.linearizability.models import Model, Mutex, ReentrantMutex
from chaosctl.analysis.facts.transactions.balances import opening_balances
from chaosctl.analysis.findings.result import CheckResult, Verdict, untested
from chaosctl.analysis.importing.data_types import BANK_CHECKS, DATA_TYPES, HISTORY_CHECKS, KeyForm
from chaosctl.analysis.importing.formats import ImportedHistory, import_history
from chaosctl.analysis.importing.inference import HistoryOptions, PreparedHistory, readings_of
from chaosctl.analysis.importing.initial_values import first_shown_value
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.support.errors import BadInput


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
    history, results, without_keys = _judge(path, imported, options)
    notes = list(history.notes)
    if history.assumptions:
        guesses = [f"{guess} (change with {option})" for option, guess in history.assumptions.items()]
        notes.append(f"Assumed: {'; '.join(guesses)}.")
    if without_keys:  # A hint would hold in only one of the two readings, and could hide a bug in the other.
        notes += _notes_on_two_readings(without_keys)
    elif _has_failure(results):
        notes += _initial_hints(path, imported, options, history)
        notes += _lock_hints(history)

    return CheckedHistory(
        path=str(path),
        format=imported.format,
        data_type=history.data_type,
        has_times=imported.has_times,
        recording=history.recording,
        checks=results,
        notes=notes,
    )


def _require_known(option: str, name: str, valid_names: Collection[str]) -> None:
    if name not in valid_names:
        raise BadInput(f"--{option}: {unknown_name_text(option, name, tuple(valid_names))}")


# Running the checks.


class _Judged(NamedTuple):
    history: PreparedHistory
    results: dict[str, CheckResult]
    without_keys: dict[str, CheckResult]
    """The results of the second reading, if the rows allow two."""


def _judge(path: Path, imported: ImportedHistory, options: HistoryOptions) -> _Judged:
    """Check each reading of the history, in each order of its rows. A result is unknown unless all of them agree."""
    by_rows = _judge_readings(path, imported, options)
    if imported.sorted_by_time is None:
        return by_rows
    if not imported.sorted_by_time:
        invalid = untested("Sorted by time, the rows are not a valid history.")
        advice = "Correct the times, or remove them if the order is right."
        return by_rows._replace(results=dict.fromkeys(by_rows.results, invalid.with_advice(advice)))

    # Reports show this history, because only in it does each row have the time that the file gives it.
    recording = replace(imported.recording, operations=imported.sorted_by_time)
    same_checks = replace(options, checks=tuple(by_rows.results))
    by_time = _judge_readings(path, replace(imported, recording=recording), same_checks)
    agreed = {name: _if_orders_agree(by_rows.results[name], result) for name, result in by_time.results.items()}
    return by_time._replace(results=agreed)


def _judge_readings(path: Path, imported: ImportedHistory, options: HistoryOptions) -> _Judged:
    """Return the first reading and its results. One that the reading without keys contradicts is unknown."""
    history, *others = readings_of(path, imported, options)
    if options.checks:
        results = {name: _run_check(name, history) for name in options.checks}
    else:
        results = _run_default_checks(history)
    if not others:
        return _Judged(history, results, without_keys={})
    without_keys = {name: _run_check(name, others[0]) for name in results}
    agreed = {name: _if_readings_agree(result, without_keys[name]) for name, result in results.items()}
    assumptions = {option: guess for option, guess in history.assumptions.items() if option != "--no-keyed"}
    return _Judged(replace(history, assumptions=assumptions), agreed, without_keys)


def _notes_on_two_readings(without_keys: dict[str, CheckResult]) -> list[str]:
    both = (
        "The values may or may not have keys, so chaosctl has checked both readings, and shows the one with keys. "
        "Choose with --keyed or --no-keyed."
    )
    failures = [result for result in without_keys.values() if result.result is Verdict.FAIL]
    return [both, *(f"Without keys: {failure.claim}" for failure in failures)]


def _if_readings_agree(with_keys: CheckResult, without_keys: CheckResult) -> CheckResult:
    if with_keys.result is without_keys.result:
        return with_keys
    verdicts = f'With keys, the verdict is "{with_keys.result}", and without keys it is "{without_keys.result}".'
    why = f"The rows do not show whether their values have keys. {verdicts}"
    return untested(why).with_advice("Choose with --keyed or --no-keyed.")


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


def _if_orders_agree(by_rows: CheckResult, by_time: CheckResult) -> CheckResult:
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
    if name in OBJECT_CHECKS:
        return judge_check(name, history.recording, history.model)
    if name in QUEUE_CHECKS or not history.is_keyed or history.model is None:
        return judge_check(name, history.recording)

    recording_by_key = _single_objects(history, history.model)
    return worst_of_keys({key: judge_check(name, recording) for key, recording in recording_by_key.items()})


def _single_objects(history: PreparedHistory, model: Model) -> dict[Any, Recording]:
    """Return the history of each key, with values and a declaration that have no keys."""
    semantics = DATA_TYPES[history.data_type].semantics(has_keys=False)
    recordings = {}
    for key, recording in split_by_key(history.recording, model).items():
        recordings[key] = replace(recording, info=msgspec.structs.replace(recording.info, semantics=semantics))
    return recordings


# Options that may explain a failure, if it comes from a wrong assumption and not from a bug.


def _has_failure(results: dict[str, CheckResult]) -> bool:
    return any(check.result is Verdict.FAIL for check in results.values())


def _initial_hints(
    path: Path, imported: ImportedHistory, options: HistoryOptions, history: PreparedHistory
) -> list[str]:
    """Name the --initial that the first reads suggest. We check the history with it, to say whether it is enough."""
    candidates = [] if options.initial_json else _initial_candidates(history)
    if not candidates:
        return []
    advice = "Clients saw data before any client had written it. If it existed before the test, use --initial"
    for initial_json in candidates:
        if not _has_failure(_judge(path, imported, replace(options, initial_json=initial_json)).results):
            return [f"{advice} {shlex.quote(initial_json)}, with which no check fails."]
    return [f"{advice} {shlex.quote(candidates[-1])}. A check fails with that too."]


def _initial_candidates(history: PreparedHistory) -> list[str]:
    """Return values for --initial, as JSON. One value for all keys comes first, because it is shorter."""
    if history.model is None or DATA_TYPES[history.data_type].keys is not KeyForm.IN_PAIRS:
        return []
    if not history.is_keyed:
        value = first_shown_value(history.recording, history.model)
        return [] if value is None else [_as_json(value)]

    by_key = {}
    for key, recording in _single_objects(history, history.model).items():
        value = first_shown_value(recording, history.model)
        if value is not None:
            by_key[str(key)] = value
    if not by_key:
        return []
    first, *others = by_key.values()
    is_uniform = all(value == first for value in others)
    if is_uniform and not isinstance(first, dict):  # --initial would take an object for values by key.
        return [_as_json(first), _as_json(by_key)]
    return [_as_json(by_key)]


def _as_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def _lock_hints(history: PreparedHistory) -> list[str]:
    forbids_reentry = isinstance(history.model, Mutex) and not isinstance(history.model, ReentrantMutex)
    if forbids_reentry and _has_reacquired_lock(calls_of(history.recording)):
        return ["An owner acquired the lock again. If the lock allows this, use --model reentrant-mutex."]
    return []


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
