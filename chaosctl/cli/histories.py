"""Histories that are judged alone, without the run that they come from: which model, which checks, what is printed."""

import json
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec
import typer

from chaosctl.checkers import OBJECT_CHECKS, QUEUE_CHECKS, SESSION_CHECKS
from chaosctl.checkers.check import value_text
from chaosctl.checkers.isolation.graph import LEVELS
from chaosctl.checkers.isolation.txns import PARTS, READS, WRITES
from chaosctl.checkers.linearizable_models import (
    MODELS,
    KeyValue,
    Model,
    MultiRegister,
    Mutex,
    OwnerAwareMutex,
    ReentrantMutex,
    Register,
)
from chaosctl.checkers.locks import names_owners, with_owners
from chaosctl.checkers.objects import accepts, has_keys, is_keyed, is_named, recordings_of
from chaosctl.checkers.preloaded import there_before
from chaosctl.cli.output import print_json
from chaosctl.errors import BadInput
from chaosctl.experiment.suggestions import unknown
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.importing import Imported, import_history
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Operation
from chaosctl.history.transactions import opened_with
from chaosctl.reports.evidence import Judged, text_of
from chaosctl.verdict.decide import judge_check
from chaosctl.verdict.result import CheckResult, Verdict


def _any(_calls: list[Call]) -> bool:
    return True


@dataclass(frozen=True)
class Kind:
    """What a history may be of: the operations, whether their values fit, and its checks; the strongest are `usual`.

    `is_likely` says whether it is assumed if the user names no model.
    """

    operations: frozenset[str]
    fits: Callable[[list[Call]], bool]
    checks: tuple[str, ...]
    usual: tuple[str, ...]
    is_likely: Callable[[list[Call]], bool] = _any


OBJECTS: dict[str, type[Model]] = {
    **MODELS,
    "owner-aware-mutex": OwnerAwareMutex,
    "reentrant-mutex": ReentrantMutex,
}
"""Models of objects by name; in the last two the values are what `with_owners` makes of them."""


WEAKER = {"set": "set-full", "counter": "counter-sums", "long-fork": "long-fork"}
"""Checks that say more where the strongest one does not pass: a system may promise less, or a search be too large."""


def _of_model(name: str, kind: type[Model]) -> Kind:
    more: tuple[str, ...] = (WEAKER[name],) if name in WEAKER else QUEUE_CHECKS if name == "queue" else ()
    if issubclass(kind, Register | KeyValue):
        more = SESSION_CHECKS
    usual = ("linearizable", "total-queue") if name == "queue" else ("linearizable",)
    return Kind(kind.operations, lambda calls: accepts(kind(), calls), ("linearizable", "sequential", *more), usual)


def _is_of_parts(calls: list[Call], names: Collection[str]) -> bool:
    """Return whether all transactions are lists of [name, key, value] with these names."""
    values = [value for call in calls for value in (call.invoked.value, call.result or [])]
    return all(
        isinstance(value, list)
        and all(isinstance(part, list) and len(part) == PARTS and part[0] in names for part in value)
        for value in values
    )


def _is_bank(calls: list[Call]) -> bool:
    """Return whether reads answer all balances, by account."""
    return all(isinstance(call.result, dict) for call in calls if call.invoked.f == "read" and call.outcome == "ok")


def _are_lists(calls: list[Call]) -> bool:
    """Return whether what answers several values at once answers a list."""
    return all(isinstance(call.result, list | None) for call in calls if call.invoked.f in ("read", "drain"))


def _is_answered_transfer(call: Call) -> bool:
    return call.invoked.f == "transfer" and call.outcome != "info"


LOG_VALUES: dict[str, tuple[Any, Any]] = {
    "send": (tuple[str, Any], int),
    "poll": (dict[str, int], dict[str, list[tuple[int, Any]]]),
    "commit_offsets": (dict[str, int], Any),
    "list_committed_offsets": (list[str], dict[str, int]),
}
"""Operations on logs, as in Kafka: what is asked, and what is answered."""


def _is_kafka(calls: list[Call]) -> bool:
    """Return whether the values are keys, offsets and messages."""
    try:
        for call in calls:
            asked, answered = LOG_VALUES[call.invoked.f]
            msgspec.convert(call.invoked.value, asked)
            if call.outcome == "ok":
                msgspec.convert(call.result, answered)
    except msgspec.ValidationError:
        return False
    return True


def _is_of_single_writes(calls: list[Call]) -> bool:
    """Return whether transactions write one key each, which no other one writes, or read several."""
    values = [call.invoked.value for call in calls]
    written = [parts[0][1] for parts in values if len(parts) == 1 and parts[0][0] not in READS]
    reads = [parts for parts in values if parts and all(part[0] in READS for part in parts)]
    is_once = len(set(map(value_text, written))) == len(written)
    return is_once and len(written) + len(reads) == len(values) and any(len(parts) > 1 for parts in reads)


MOST_SHOWN = 3
"""Of keys so many are named."""

BANK_CHECKS = ("conservation", "ack-truth", "no-overdraft")

LOCK = ("linearizable", "sequential")

KINDS = {
    "long-fork": Kind(
        frozenset({"txn"}),
        lambda calls: accepts(MultiRegister(), calls) and _is_of_single_writes(calls),
        (*LEVELS, "long-fork"),
        ("strict-serializable",),
    ),
    "owner-aware-mutex": Kind(Mutex.operations, _any, LOCK, LOCK[:1], names_owners),
    "reentrant-mutex": Kind(Mutex.operations, _any, LOCK, LOCK[:1], lambda _calls: False),
    **{name: _of_model(name, kind) for name, kind in MODELS.items()},
    "drained-queue": Kind(MODELS["queue"].operations | {"drain"}, _are_lists, QUEUE_CHECKS, ("total-queue",)),
    "list-append": Kind(
        frozenset({"txn"}),
        lambda calls: _is_of_parts(calls, (*READS, "append")),
        tuple(LEVELS),
        ("strict-serializable",),
    ),
    "rw-register": Kind(
        frozenset({"txn"}),
        lambda calls: _is_of_parts(calls, (*READS, *WRITES)),
        (*LEVELS, "long-fork"),
        ("strict-serializable",),
    ),
    "broadcast": Kind(frozenset({"broadcast", "read"}), _are_lists, ("set-full",), ("set-full",)),
    "unique-ids": Kind(frozenset({"generate"}), _any, ("unique-ids",), ("unique-ids",)),
    "echo": Kind(frozenset({"echo"}), _any, ("echo",), ("echo",)),
    "kafka": Kind(frozenset(LOG_VALUES), _is_kafka, ("kafka",), ("kafka",)),
    "bank": Kind(frozenset({"transfer", "read"}), _is_bank, BANK_CHECKS, ("conservation", "no-overdraft")),
}
"""What a history may be of, by the name that --model takes; the first that fits is assumed."""

VALUES = {
    **dict.fromkeys(("long-fork", "multi-register", "rw-register"), 'a list of ["r" or "w", key, value] as value'),
    "list-append": 'a list of ["r" or "append", key, value] as value',
    **dict.fromkeys(("register", "cas-register"), "cas [old, new]"),
    **dict.fromkeys(("set", "log", "broadcast"), "reads that return lists"),
    **dict.fromkeys(("queue", "drained-queue"), "drains that return lists"),
    "counter": "whole numbers",
    "kv": "text",
    "bank": "transfer {from, to, amount} and read {account: balance}",
    "kafka": "Maelstrom's form of keys, offsets and messages",
}
"""What values must be, for models that do not take any."""

TXN_MODELS = ("list-append", "rw-register", "long-fork")
"""What transactions are of, where their isolation is judged."""

CHECKS = tuple(dict.fromkeys(check for kind in KINDS.values() for check in kind.checks))


@dataclass(frozen=True)
class Asked:
    """What the user says of a history; what is empty or None is taken from its operations."""

    model: str = ""
    checks: Sequence[str] = ()
    initial: str = ""
    keyed: bool | None = None
    null_is_unknown: bool = False


@dataclass
class _History:
    """A recording with what it is of; `assumed` are the facts that no row and no option says."""

    recording: Recording
    kind: str
    model: Model | None
    keyed: bool
    there: dict[str, Any]
    """Values by key that were read and that no client wrote."""

    notes: list[str] = field(default_factory=list)
    assumed: list[str] = field(default_factory=list)


def judge_history(path: Path, asked: Asked) -> Judged:
    """Return what the checks say of a history; raises BadInput where file or options are wrong."""
    for name in asked.checks:
        _known("check", name, CHECKS)
    if asked.model:
        _known("model", asked.model, KINDS)
    imported = import_history(path)
    history = _understood(path, imported, asked)
    found = {name: _judge(name, history) for name in asked.checks or _usual(history)}
    if not asked.checks and history.kind in WEAKER and all(check.valid != "pass" for check in found.values()):
        found[WEAKER[history.kind]] = _judge(WEAKER[history.kind], history)
    notes = [*history.notes, *([f"Assumed: {'; '.join(history.assumed)}."] if history.assumed else [])]
    if any(check.valid == "fail" for check in found.values()):
        notes += _other_reasons(history)
    return Judged(str(path), imported.format, history.kind, imported.has_times, history.recording, found, notes)


def _understood(path: Path, imported: Imported, asked: Asked) -> _History:
    """Return a history with what it is of, in the form that its checks take."""
    recording, notes = imported.recording, imported.notes
    if asked.model in ("", "set") and _are_inserts(calls_of(recording)):
        recording = _with_adds(recording)
        notes.append("Reads return lists of written values, so each write counts as an added element.")
    calls = calls_of(recording)
    kind = _what_it_is(path, calls, asked)
    model = OBJECTS[kind]() if kind in OBJECTS else None
    assumed = [] if asked.model else [f"the model is {kind} (change with --model)"]
    if model is not None:
        model.keyed = asked.keyed
        assumed += _what_values_are(calls, model)
    if asked.keyed and (model is None or isinstance(model, MultiRegister | OwnerAwareMutex)):
        raise BadInput(f"--keyed: the values of model {kind} cannot be [key, value].")
    if asked.keyed is not None and model is not None and not _fits_keys(calls, model):
        option = "--keyed: not every value is [key, value]" if asked.keyed else f"--no-keyed: model {kind} has no lists"
        raise BadInput(f"{path}: {option}.")
    if isinstance(model, OwnerAwareMutex):
        recording = with_owners(recording)
    keyed = model is not None and has_keys(calls, model)
    recording.declared = msgspec.structs.replace(recording.declared, initial=imported.initial)
    if asked.initial:
        recording.declared = _begun(recording.declared, kind, asked, model, keyed=keyed)
    there = {} if asked.initial else there_before(calls, keyed=keyed)
    if there and kind in (*TXN_MODELS, "multi-register"):
        recording.declared = msgspec.structs.replace(recording.declared, initial_by_key=there)
        if isinstance(model, MultiRegister):
            model.is_initial_assumed = True
        assumed.append(f"values that no client wrote existed at the start: {_listed(there)} (change with --initial)")
    if asked.null_is_unknown:
        recording = _without_nulls(recording)
    elif any(_is_null_read(call.completed) for call in calls if call.completed is not None):
        assumed.append("null means that no value was written (change with --null-is-unknown)")
    return _History(recording, kind, model, keyed, there, notes, assumed)


def _usual(history: _History) -> tuple[str, ...]:
    """Return the checks of a history for which the user names none."""
    transfers = any(_is_answered_transfer(call) for call in calls_of(history.recording))
    if history.kind == "bank" and opened_with(history.recording) and transfers:
        return BANK_CHECKS
    return KINDS[history.kind].usual


def _other_reasons(history: _History) -> list[str]:
    """Return why a history may have failed although the system is right, with the option that says so."""
    notes = []
    if history.there and isinstance(history.model, Register):
        notes.append(f"No client wrote {_listed(history.there)}. If it existed before the test, use --initial.")
    is_reentrant = isinstance(history.model, ReentrantMutex)
    if isinstance(history.model, Mutex) and not is_reentrant and _is_reacquired(calls_of(history.recording)):
        notes.append("An owner acquired the lock again. If the lock allows this, use --model reentrant-mutex.")
    return notes


def _judge(name: str, history: _History) -> CheckResult:
    """Return what a check says; one that knows of a single object is asked about each key."""
    recording, model = history.recording, history.model
    if name in (*OBJECT_CHECKS, *QUEUE_CHECKS):
        return judge_check(name, recording, model)
    if not history.keyed or model is None:
        return judge_check(name, recording)
    by_key = {key: judge_check(name, part) for key, part in recordings_of(recording, model).items()}
    worst = Verdict.worst([found.valid for found in by_key.values()])
    alike = {key: found for key, found in by_key.items() if found.valid is worst}
    key, found = next(iter(alike.items()))
    more = f" The verdict on {len(alike) - 1} other keys is the same." if len(alike) > 1 else ""
    return msgspec.structs.replace(found, why=f"Key {value_text(key)}: {found.why}{more}")


def _are_inserts(calls: list[Call]) -> bool:
    """Return whether what is called a write adds to what reads list, as in Jepsen's test of comments."""
    if {call.invoked.f for call in calls} != {"read", "write"}:
        return False
    keyed = is_keyed(calls)
    written = [call.invoked.value for call in calls if call.invoked.f == "write"]
    shown = [call.result for call in calls if call.invoked.f == "read" and call.result is not None]
    if keyed:
        written, shown = ([value[1] for value in values if isinstance(value, list)] for values in (written, shown))
    return bool(shown) and all(isinstance(v, list) for v in shown) and not any(isinstance(v, list) for v in written)


def _with_adds(recording: Recording) -> Recording:
    rows = [msgspec.structs.replace(row, f="add") if row.f == "write" else row for row in recording.operations]
    return replace(recording, operations=rows)


def _fits_keys(calls: list[Call], model: Model) -> bool:
    """Return whether the values are as --keyed or --no-keyed says."""
    if isinstance(model, Mutex):
        return True  # Any value can name a lock.
    return (is_keyed(calls) or not model.keyed) and accepts(model, calls)


def _is_reacquired(calls: list[Call]) -> bool:
    """Return whether a process acquired a lock twice without a release in between."""
    last: dict[int, str] = {}
    for call in calls:
        if call.outcome == "ok":
            if call.invoked.f == last.get(call.invoked.process) == "acquire":
                return True
            last[call.invoked.process] = call.invoked.f
    return False


def _listed(values: dict[str, Any]) -> str:
    """Return values by their keys for people, the first of many."""
    shown = ", ".join(f"{key} = {value_text(value)}" for key, value in list(values.items())[:MOST_SHOWN])
    return shown + (f" and {len(values) - MOST_SHOWN} more" if len(values) > MOST_SHOWN else "")


def show_history(judged: Judged, *, as_json: bool) -> None:
    """Print the verdicts on a history."""
    if not as_json:
        for line in text_of(judged):
            typer.echo(line)
        return
    document = {
        "history": judged.path,
        "format": judged.format,
        "model": judged.model,
        "rows": len(judged.recording.operations),
        "notes": judged.notes,
        "checks": msgspec.to_builtins(judged.checks),
    }
    print_json(document)


def _what_it_is(path: Path, calls: list[Call], asked: Asked) -> str:
    """Return the name of what a history is of: what the user says, or the first that fits it and the checks."""
    names = {call.invoked.f for call in calls}
    fitting = [name for name, kind in KINDS.items() if names <= kind.operations and kind.fits(calls)]
    likely = [name for name in fitting if KINDS[name].is_likely(calls)]
    able = [name for name in likely if set(asked.checks) <= set(KINDS[name].checks)]
    if not asked.model and able:
        return able[0]
    name = asked.model or next(iter(likely), "")
    if not name:
        raise BadInput(f"{path}: {_why_none_fits(names)}")
    kind = KINDS[name]
    hint = f' Did you mean "{(able or likely)[0]}"?' if likely else ""
    if unsupported := sorted(names - kind.operations):
        has = ", ".join(sorted(kind.operations))
        raise BadInput(f"{path}: model {name} does not support {', '.join(unsupported)}. Valid: {has}.{hint}")
    if name not in fitting:
        hint = f' Did you mean "{(able or likely)[0]}"?' if likely else ""
        raise BadInput(f"{path}: the values of the history do not fit model {name}.{hint}")
    if unfit := [check for check in asked.checks if check not in kind.checks]:
        models = ", ".join(model for model, other in KINDS.items() if unfit[0] in other.checks)
        what = "transactions on lists or registers" if name in TXN_MODELS else name
        raise BadInput(f"--check: {unfit[0]} does not support {what}. It supports: {models}.")
    return name


def _why_none_fits(names: set[str]) -> str:
    """Return what the nearest models need: of those with all operations the values, else the names of operations."""
    which = ", ".join(sorted(names))
    if values := [f"{name} needs {VALUES[name]}" for name in VALUES if names <= KINDS[name].operations]:
        return f"no model fits the values of {which}. Model {'; '.join(values)}."
    near = sorted(KINDS, key=lambda name: (-len(names & KINDS[name].operations), len(KINDS[name].operations)))
    have = "; ".join(f"{name} has {', '.join(sorted(KINDS[name].operations))}" for name in near[:MOST_SHOWN])
    return f"no model has the operations {which}. Nearest: {have}. Rename the operations in the file."


def _what_values_are(calls: list[Call], model: Model) -> list[str]:
    """Return what is assumed of the values, with the option that changes it; empty where the user has said it."""
    if model.keyed is not None or isinstance(model, MultiRegister | OwnerAwareMutex):
        return []
    if isinstance(model, Mutex):
        if all(call.invoked.value is None for call in calls):
            return []
        return [
            "each value names a lock (change with --no-keyed)"
            if is_named(calls, model)
            else "there is one lock (change with --keyed)"
        ]
    return ["each value is [key, value] (change with --no-keyed)"] if has_keys(calls, model) else []


def _begun(declared: RunInfo, name: str, asked: Asked, model: Model | None, *, keyed: bool) -> RunInfo:
    """Return what is declared, with what objects hold at first: one value for all, or a JSON object with one by key."""
    try:
        first = json.loads(asked.initial)
    except ValueError as error:
        raise BadInput(f"--initial: invalid JSON: {error}") from error
    by_key = isinstance(first, dict) and (keyed or name in (*TXN_MODELS, "multi-register", "bank"))
    for value in first.values() if by_key else [first]:
        if not _can_hold(name, model, value):
            raise BadInput(f"--initial: {value_text(value)} is not a valid initial value for model {name}.")
    return msgspec.structs.replace(declared, **{"initial_by_key" if by_key else "initial": first})


def _can_hold(name: str, model: Model | None, value: Any) -> bool:
    """Return whether an object of a history can hold this value at first."""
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
    return row.value is None or (isinstance(row.value, list) and len(row.value) == 2 and row.value[1] is None)


def _without_nulls(recording: Recording) -> Recording:
    """Return a recording in which a read of null has an answer that nobody noted, as in Knossos."""
    changed: dict[int, Operation] = {}
    for invoked, completed, _ in calls_of(recording):
        if completed is None or completed.type != "ok":
            continue
        if _is_null_read(completed):
            changed[completed.index] = msgspec.structs.replace(completed, type="info")
        elif completed.f == "txn" and isinstance(completed.value, list):
            noted = [place for place, part in enumerate(completed.value) if part[0] not in READS or part[2] is not None]
            for row in (invoked, completed):
                changed[row.index] = msgspec.structs.replace(row, value=[row.value[place] for place in noted])
    return replace(recording, operations=[changed.get(row.index, row) for row in recording.operations])


def _known(what: str, name: str, known: Collection[str]) -> None:
    if name not in known:
        raise BadInput(f"--{what}: {unknown(what, name, tuple(known))}")
