"""Checks a history file that comes without an experiment, such as one recorded by Jepsen.

    chaosctl check history.edn

No experiment names the checks, so they follow from the data type of the history, which history_inference.py detects.
A wrong guess can make a correct system fail. So the result lists every assumption, and a failure comes with hints on
the options that might explain it.
"""

from collections.abc import Collection
from pathlib import Path
from typing import Any

import msgspec
import typer

from chaosctl.checkers import OBJECT_CHECKS, QUEUE_CHECKS
from chaosctl.checkers.evidence import value_text
from chaosctl.checkers.linearizability.models import Mutex, ReentrantMutex, Register
from chaosctl.checkers.objects import split_by_key
from chaosctl.cli.history_inference import HistoryOptions, PreparedHistory, prepare_history, values_by_key_text
from chaosctl.cli.history_kinds import BANK_CHECKS, FALLBACK_CHECKS, HISTORY_CHECKS, HISTORY_KINDS
from chaosctl.cli.output import print_json
from chaosctl.errors import BadInput
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.history.balances import opening_balances
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.importing import import_history
from chaosctl.reports.history_text import CheckedHistory, text_of
from chaosctl.verdict.decide import judge_check
from chaosctl.verdict.result import CheckResult, Verdict


def check_history(path: Path, options: HistoryOptions) -> CheckedHistory:
    """Import a history and run its checks. Raises BadInput if the file or the options are invalid."""
    for name in options.checks:
        _require_known("check", name, HISTORY_CHECKS)
    if options.model:
        _require_known("model", options.model, HISTORY_KINDS)

    imported = import_history(path)
    history = prepare_history(path, imported, options)
    if options.checks:
        results = {name: _run_check(name, history) for name in options.checks}
    else:
        results = _run_default_checks(history)

    notes = list(history.notes)
    if history.assumptions:
        notes.append(f"Assumed: {'; '.join(history.assumptions)}.")
    if any(result.valid == Verdict.FAIL for result in results.values()):
        notes += _failure_hints(history)
    return CheckedHistory(
        path=str(path),
        format=imported.format,
        model=history.kind,
        has_times=imported.has_times,
        recording=history.recording,
        checks=results,
        notes=notes,
    )


def show_history(history: CheckedHistory, *, as_json: bool) -> None:
    """Print the verdicts on a history."""
    if not as_json:
        for line in text_of(history):
            typer.echo(line)
        return
    document = {
        "history": history.path,
        "format": history.format,
        "model": history.model,
        "rows": len(history.recording.operations),
        "notes": history.notes,
        "checks": msgspec.to_builtins(history.checks),
    }
    print_json(document)


def _run_default_checks(history: PreparedHistory) -> dict[str, CheckResult]:
    """Run the strongest checks for the history's kind, which is its data type. If none passes, add a weaker one.

    A set that is not linearizable, for example, may still keep every element, and its authors may promise no more.
    """
    results = {name: _run_check(name, history) for name in _default_checks(history)}
    fallback = FALLBACK_CHECKS.get(history.kind)
    if fallback and not any(result.valid == Verdict.PASS for result in results.values()):
        results[fallback] = _run_check(fallback, history)
    return results


def _default_checks(history: PreparedHistory) -> tuple[str, ...]:
    """Return the default checks of the history's kind.

    A bank also gets "ack-truth", which compares the balances with the answers to transfers. That needs the opening
    balances, and at least one transfer with a known outcome ("info" means unknown).
    """
    calls = calls_of(history.recording)
    has_answered_transfer = any(call.invoked.f == "transfer" and call.outcome != "info" for call in calls)
    if history.kind == "bank" and opening_balances(history.recording) and has_answered_transfer:
        return BANK_CHECKS
    return HISTORY_KINDS[history.kind].default_checks


def _failure_hints(history: PreparedHistory) -> list[str]:
    """Suggest options for failures that may come from a wrong assumption and not from a bug."""
    notes = []
    if history.unwritten_values and isinstance(history.model, Register):
        values = values_by_key_text(history.unwritten_values)
        notes.append(f"No client wrote {values}. If it existed before the test, use --initial.")

    is_reentrant = isinstance(history.model, ReentrantMutex)
    if isinstance(history.model, Mutex) and not is_reentrant and _is_reacquired(calls_of(history.recording)):
        notes.append("An owner acquired the lock again. If the lock allows this, use --model reentrant-mutex.")
    return notes


def _run_check(name: str, history: PreparedHistory) -> CheckResult:
    """Run one check.

    A keyed history contains many independent objects, one per key. The checks that take a model get the whole history.
    The others expect a single object, so we run them once per key, and the worst result counts.
    """
    recording = history.recording
    model = history.model
    takes_model = name in (*OBJECT_CHECKS, *QUEUE_CHECKS)
    if takes_model:
        return judge_check(name, recording, model)
    if not history.is_keyed or model is None:
        return judge_check(name, recording)
    result_by_key = {key: judge_check(name, part) for key, part in split_by_key(recording, model).items()}
    return _worst_of_keys(result_by_key)


def _worst_of_keys(result_by_key: dict[Any, CheckResult]) -> CheckResult:
    """Return the result of the first key with the worst verdict, and say how many other keys share it."""
    worst_verdict = Verdict.worst([result.valid for result in result_by_key.values()])
    first_key, *other_keys = [key for key, result in result_by_key.items() if result.valid is worst_verdict]
    result = result_by_key[first_key]
    why = f"Key {value_text(first_key)}: {result.why}"
    if other_keys:
        why += f" The verdict on {len(other_keys)} other keys is the same."
    return msgspec.structs.replace(result, why=why)


def _is_reacquired(calls: list[Call]) -> bool:
    """Return whether a process acquired a lock twice without a release in between."""
    holders: set[int] = set()
    for call in calls:
        if call.outcome != "ok":
            continue
        process = call.invoked.process
        if call.invoked.f != "acquire":
            holders.discard(process)
        elif process in holders:
            return True
        else:
            holders.add(process)
    return False


def _require_known(option: str, name: str, valid_names: Collection[str]) -> None:
    if name not in valid_names:
        raise BadInput(f"--{option}: {unknown_name_text(option, name, tuple(valid_names))}")
