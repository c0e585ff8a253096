"""Checks a history file that comes without an experiment, such as one recorded by Jepsen.

Such a file does not declare its data type, keys or initial values. chaosctl infers them from the operations, and
reports each assumption together with the option that overrides it.

The *kind* of a history is the name that --model takes, such as "register" or "bank". Some kinds have a *model*, the
sequential specification of one object. A *keyed* history has many independent objects, and each value is [key, value].
"""

import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec
import typer

from chaosctl.checkers import OBJECT_CHECKS, QUEUE_CHECKS
from chaosctl.checkers.check import value_text
from chaosctl.checkers.isolation.txns import READS
from chaosctl.checkers.linearizable_models import Model, MultiRegister, Mutex, OwnerAwareMutex, ReentrantMutex, Register
from chaosctl.checkers.locks import with_owners
from chaosctl.checkers.objects import accepts, arguments_look_keyed, has_keys, recordings_of, values_name_mutexes
from chaosctl.checkers.preloaded import infer_initial_values
from chaosctl.cli.history_models import BANK_CHECKS, CHECKS, FALLBACK_CHECKS, KINDS, OBJECTS, TXN_MODELS, choose_model
from chaosctl.cli.output import print_json
from chaosctl.errors import BadInput
from chaosctl.experiment.suggestions import unknown
from chaosctl.history.balances import opening_balances
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.importing import Imported, import_history
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Operation
from chaosctl.reports.history_text import CheckedHistory, text_of
from chaosctl.verdict.decide import judge_check
from chaosctl.verdict.result import CheckResult, Verdict

MAX_LISTED_KEYS = 3


@dataclass(frozen=True)
class HistoryOptions:
    """The options of `chaosctl check` for histories. Unset ones are inferred from the operations."""

    model: str = ""
    checks: Sequence[str] = ()
    initial: str = ""
    keyed: bool | None = None
    null_is_unknown: bool = False


def check_history(path: Path, options: HistoryOptions) -> CheckedHistory:
    """Import a history and run its checks. Raises BadInput if the file or the options are invalid."""
    for name in options.checks:
        _require_known("check", name, CHECKS)
    if options.model:
        _require_known("model", options.model, KINDS)
    imported = import_history(path)
    history = _prepare(path, imported, options)
    results = {name: _run_check(name, history) for name in options.checks or _default_checks(history)}
    fallback = FALLBACK_CHECKS.get(history.kind)
    if fallback and not options.checks and all(check.valid != "pass" for check in results.values()):
        results[fallback] = _run_check(fallback, history)

    notes = list(history.notes)
    if history.assumed:
        notes.append(f"Assumed: {'; '.join(history.assumed)}.")
    if any(check.valid == "fail" for check in results.values()):
        notes += _failure_hints(history)
    return CheckedHistory(
        str(path), imported.format, history.kind, imported.has_times, history.recording, results, notes
    )


def show_history(checked: CheckedHistory, *, as_json: bool) -> None:
    """Print the verdicts on a history."""
    if not as_json:
        for line in text_of(checked):
            typer.echo(line)
        return
    document = {
        "history": checked.path,
        "format": checked.format,
        "model": checked.model,
        "rows": len(checked.recording.operations),
        "notes": checked.notes,
        "checks": msgspec.to_builtins(checked.checks),
    }
    print_json(document)


@dataclass
class _History:
    """A recording prepared for its checks. `assumed` lists the inferences to report to the user."""

    recording: Recording
    kind: str
    model: Model | None
    keyed: bool
    preexisting: dict[str, Any] = field(default_factory=dict)
    """Values by key that were read and that no client wrote."""

    notes: list[str] = field(default_factory=list)
    assumed: list[str] = field(default_factory=list)


def _prepare(path: Path, imported: Imported, options: HistoryOptions) -> _History:
    """Determine the model, keys and initial values, and convert the history to the form that its checks expect."""
    recording = imported.recording
    notes = imported.notes
    if options.model in ("", "set") and _are_inserts(calls_of(recording)):
        recording = _with_adds(recording)
        notes.append("Reads return lists of written values, so each write counts as an added element.")
    calls = calls_of(recording)

    kind = choose_model(path, calls, options.model, options.checks)
    model = OBJECTS[kind]() if kind in OBJECTS else None
    assumed = [] if options.model else [f"the model is {kind} (change with --model)"]
    if model is not None:
        model.keyed = options.keyed
        assumed += _key_assumptions(calls, model)
    _check_keyed_option(path, calls, kind, model, options)
    if isinstance(model, OwnerAwareMutex):
        recording = with_owners(recording)
    keyed = model is not None and has_keys(calls, model)

    history = _History(recording, kind, model, keyed, notes=notes, assumed=assumed)
    recording.info = msgspec.structs.replace(recording.info, initial=imported.initial)
    if options.initial:
        recording.info = _with_initial(recording.info, kind, options, model, keyed=keyed)
    else:
        _assume_initial_values(history, calls)

    if options.null_is_unknown:
        history.recording = _without_nulls(recording)
    elif any(_is_null_read(call.completed) for call in calls if call.completed is not None):
        history.assumed.append("null means that no value was written (change with --null-is-unknown)")
    return history


def _check_keyed_option(path: Path, calls: list[Call], kind: str, model: Model | None, options: HistoryOptions) -> None:
    """Raise BadInput if --keyed or --no-keyed contradicts the model or the values."""
    if options.keyed and (model is None or isinstance(model, MultiRegister | OwnerAwareMutex)):
        raise BadInput(f"--keyed: the values of model {kind} cannot be [key, value].")
    if options.keyed is None or model is None or _fits_keys(calls, model):
        return
    if options.keyed:
        raise BadInput(f"{path}: --keyed: not every value is [key, value].")
    raise BadInput(f"{path}: --no-keyed: model {kind} has no lists.")


def _assume_initial_values(history: _History, calls: list[Call]) -> None:
    """Find the values that were read but never written. For transactions, assume that they existed at the start."""
    history.preexisting = infer_initial_values(calls, keyed=history.keyed)
    if not history.preexisting or history.kind not in (*TXN_MODELS, "multi-register"):
        return
    recording = history.recording
    recording.info = msgspec.structs.replace(recording.info, initial_by_key=history.preexisting)
    if isinstance(history.model, MultiRegister):
        history.model.is_initial_assumed = True
    values = _format_values(history.preexisting)
    history.assumed.append(f"values that no client wrote existed at the start: {values} (change with --initial)")


def _default_checks(history: _History) -> tuple[str, ...]:
    calls = calls_of(history.recording)
    has_answered_transfer = any(call.invoked.f == "transfer" and call.outcome != "info" for call in calls)
    if history.kind == "bank" and opening_balances(history.recording) and has_answered_transfer:
        return BANK_CHECKS
    return KINDS[history.kind].default_checks


def _failure_hints(history: _History) -> list[str]:
    """Suggest options for failures that may come from a wrong assumption and not from a bug."""
    notes = []
    if history.preexisting and isinstance(history.model, Register):
        notes.append(
            f"No client wrote {_format_values(history.preexisting)}. If it existed before the test, use --initial."
        )
    is_reentrant = isinstance(history.model, ReentrantMutex)
    if isinstance(history.model, Mutex) and not is_reentrant and _is_reacquired(calls_of(history.recording)):
        notes.append("An owner acquired the lock again. If the lock allows this, use --model reentrant-mutex.")
    return notes


def _run_check(name: str, history: _History) -> CheckResult:
    """Run one check. A check of single objects runs once per key, and the worst result counts."""
    recording = history.recording
    model = history.model
    if name in (*OBJECT_CHECKS, *QUEUE_CHECKS):
        return judge_check(name, recording, model)
    if not history.keyed or model is None:
        return judge_check(name, recording)
    by_key = {key: judge_check(name, part) for key, part in recordings_of(recording, model).items()}
    return _worst_of_keys(by_key)


def _worst_of_keys(by_key: dict[Any, CheckResult]) -> CheckResult:
    """Return the result of the first key with the worst verdict, and say how many other keys share it."""
    worst = Verdict.worst([result.valid for result in by_key.values()])
    first_key, *other_keys = [key for key, result in by_key.items() if result.valid is worst]
    result = by_key[first_key]
    why = f"Key {value_text(first_key)}: {result.why}"
    if other_keys:
        why += f" The verdict on {len(other_keys)} other keys is the same."
    return msgspec.structs.replace(result, why=why)


def _are_inserts(calls: list[Call]) -> bool:
    """Return whether writes add elements to a list that reads return, as in Jepsen's comments test."""
    if {call.invoked.f for call in calls} != {"read", "write"}:
        return False
    keyed = arguments_look_keyed(calls)
    written = [call.invoked.value for call in calls if call.invoked.f == "write"]
    read = [call.result for call in calls if call.invoked.f == "read" and call.result is not None]
    if keyed:
        written = [pair[1] for pair in written if isinstance(pair, list)]
        read = [pair[1] for pair in read if isinstance(pair, list)]
    reads_lists = bool(read) and all(isinstance(value, list) for value in read)
    return reads_lists and not any(isinstance(value, list) for value in written)


def _with_adds(recording: Recording) -> Recording:
    rows = [msgspec.structs.replace(row, f="add") if row.f == "write" else row for row in recording.operations]
    return replace(recording, operations=rows)


def _fits_keys(calls: list[Call], model: Model) -> bool:
    """Return whether the values are as --keyed or --no-keyed says."""
    if isinstance(model, Mutex):
        return True  # Any value can name a lock.
    return (arguments_look_keyed(calls) or not model.keyed) and accepts(model, calls)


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


def _format_values(values: dict[str, Any]) -> str:
    """Format the first few values as `key = value`."""
    listed = list(values)[:MAX_LISTED_KEYS]
    text = ", ".join(f"{key} = {value_text(values[key])}" for key in listed)
    omitted = len(values) - len(listed)
    return f"{text} and {omitted} more" if omitted else text


def _key_assumptions(calls: list[Call], model: Model) -> list[str]:
    """Describe how keys were inferred, unless the user chose --keyed or --no-keyed."""
    if model.keyed is not None or isinstance(model, MultiRegister | OwnerAwareMutex):
        return []
    if isinstance(model, Mutex):
        if all(call.invoked.value is None for call in calls):
            return []
        if values_name_mutexes(calls, model):
            return ["each value names a lock (change with --no-keyed)"]
        return ["there is one lock (change with --keyed)"]
    return ["each value is [key, value] (change with --no-keyed)"] if has_keys(calls, model) else []


def _with_initial(info: RunInfo, name: str, options: HistoryOptions, model: Model | None, *, keyed: bool) -> RunInfo:
    """Apply --initial, which is one JSON value for all keys or an object with a value per key."""
    try:
        initial = json.loads(options.initial)
    except ValueError as error:
        raise BadInput(f"--initial: invalid JSON: {error}") from error
    by_key = isinstance(initial, dict) and (keyed or name in (*TXN_MODELS, "multi-register", "bank"))
    values = initial.values() if by_key else [initial]
    for value in values:
        if not _is_valid_initial(name, model, value):
            raise BadInput(f"--initial: {value_text(value)} is not a valid initial value for model {name}.")
    if by_key:
        return msgspec.structs.replace(info, initial_by_key=initial)
    return msgspec.structs.replace(info, initial=initial)


def _is_valid_initial(name: str, model: Model | None, value: object) -> bool:
    if name in ("broadcast", "drained-queue", "list-append"):
        return isinstance(value, list)
    if name in ("unique-ids", "echo", "kafka"):
        return False
    if name == "bank":
        return type(value) is int
    return model is None or isinstance(model, MultiRegister) or model.accepts("read", value)


def _is_null_read(row: Operation) -> bool:
    """Return whether a client read null, bare or as [key, null]."""
    if row.type != "ok" or row.f not in ("read", "get"):
        return False
    is_pair = isinstance(row.value, list) and len(row.value) == 2
    value = row.value[1] if is_pair else row.value
    return value is None


def _without_nulls(recording: Recording) -> Recording:
    """Treat reads of null as indeterminate, as Knossos does."""
    changed: dict[int, Operation] = {}
    for invoked, completed, _ in calls_of(recording):
        if completed is None or completed.type != "ok":
            continue
        if _is_null_read(completed):
            changed[completed.index] = msgspec.structs.replace(completed, type="info")
        elif completed.f == "txn" and isinstance(completed.value, list):
            known = [index for index, part in enumerate(completed.value) if not _is_null_micro_read(part)]
            for row in (invoked, completed):
                changed[row.index] = msgspec.structs.replace(row, value=[row.value[index] for index in known])
    return replace(recording, operations=[changed.get(row.index, row) for row in recording.operations])


def _is_null_micro_read(part: Sequence[object]) -> bool:
    """Return whether a part of a transaction, [operation, key, value], read null."""
    return part[0] in READS and part[2] is None


def _require_known(what: str, name: str, known: Collection[str]) -> None:
    if name not in known:
        raise BadInput(f"--{what}: {unknown(what, name, tuple(known))}")
