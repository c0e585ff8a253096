"""Infers what a history file from another tool does not declare: its data type, its keys and its initial values.

chaosctl guesses them from the operations, and records each guess together with the option that overrides it. A history
of `write [1, 5]` and `read [1, 5]` gives "the model is register (change with --model)" and "each value is [key, value]
(change with --no-keyed)".
"""

import json
from collections import defaultdict
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.checks.consistency.objects import arguments_look_keyed, fits_model, has_keys, values_name_mutexes
from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.linearizability.models import Model, MultiRegister, Mutex, OwnerAwareMutex
from chaosctl.analysis.facts.data.micro_ops import MICRO_OP_LENGTH, READS
from chaosctl.analysis.facts.data.registers import is_key_value_pair
from chaosctl.analysis.facts.data.values import hashable
from chaosctl.analysis.importing.data_types import DATA_TYPES, choose_data_type
from chaosctl.analysis.importing.formats import TOO_DEEP_MESSAGE, ImportedHistory, is_too_deep
from chaosctl.analysis.importing.shapes import with_writes_as_adds, writes_add_to_set
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import Operation
from chaosctl.support.errors import BadInput
from chaosctl.support.lookalikes import lookalike_advice, without_strings
from chaosctl.support.text import abbreviate
from chaosctl.support.units import END_OF_TIME

DEFAULT_KEY = "the register"
"""The key of the only register in a history without keys."""


@dataclass(frozen=True)
class HistoryOptions:
    """The options of `chaosctl check` for histories. Unset ones are inferred from the operations."""

    data_type: str | None = None
    """The value of --model, such as "register" or "bank"."""
    checks: Sequence[str] = ()
    initial_json: str | None = None
    """One value for all keys, or an object with a value per key."""
    keyed: bool | None = None
    null_is_unknown: bool = False
    """Ignore reads that returned null. By default, such a read claims that nothing was written yet."""


@dataclass(frozen=True)
class PreparedHistory:
    """A recording in the form that its checks expect, with what was inferred about it."""

    recording: Recording
    data_type: str
    model: Model | None
    """The sequential specification of one object. Some data types, such as "bank", have none."""
    is_keyed: bool
    """Whether there are many independent objects, and each value is [key, value]."""
    notes: list[str]
    """Sentences for the user about how the file was read."""
    assumptions: list[str]
    """Each guess, with the option that overrides it."""
    unwritten_values: dict[str, Any]
    """Values by key that were read and that no client wrote. Only transactions assume that these are initial."""


def prepare_history(path: Path, imported: ImportedHistory, options: HistoryOptions) -> PreparedHistory:
    """Determine the data type, keys and initial values, and convert the history to the form that its checks expect."""
    recording = imported.recording
    notes = imported.notes
    if options.data_type in (None, "set") and writes_add_to_set(calls_of(recording)):
        recording = with_writes_as_adds(recording)
        notes.append("Reads return lists of written values, so each write counts as an added element.")
    calls = calls_of(recording)

    data_type = choose_data_type(path, calls, options.data_type, options.checks)
    model = _make_model(path, calls, data_type, options)
    assumptions = [] if options.data_type else [f"the model is {data_type} (change with --model)"]
    if model is not None and options.keyed is None:
        assumptions += _key_assumptions(calls, model)
    recording = DATA_TYPES[data_type].prepare(recording)
    is_keyed = model is not None and has_keys(calls, model)

    info = msgspec.structs.replace(recording.info, initial=imported.initial)
    unwritten = {} if options.initial_json else _infer_initial_values(calls, keyed=is_keyed)
    if options.initial_json:
        info = _with_initial_values(info, options.initial_json, data_type, is_keyed=is_keyed)
    elif unwritten and DATA_TYPES[data_type].is_transactional:
        info = msgspec.structs.replace(info, initial_by_key=unwritten)
        if isinstance(model, MultiRegister):
            model.is_initial_assumed = True
        values = values_by_key_text(unwritten)
        assumptions.append(f"values that no client wrote existed at the start: {values} (change with --initial)")
    recording.info = info

    if options.null_is_unknown:
        recording = _without_nulls(recording, is_keyed=is_keyed)
    elif any(_is_null_read(call.completed, is_keyed=is_keyed) for call in calls if call.completed is not None):
        assumptions.append("null means that no value was written (change with --null-is-unknown)")
    return PreparedHistory(recording, data_type, model, is_keyed, notes, assumptions, unwritten)


def values_by_key_text(values: dict[str, Any]) -> str:
    """Format the first few values as `key = value`."""
    return abbreviate([f"{key} = {value_text(value)}" for key, value in values.items()])


# Keys.


def _make_model(path: Path, calls: list[Call], data_type: str, options: HistoryOptions) -> Model | None:
    """Return the data type's model, if any. Raises BadInput if --keyed or --no-keyed contradicts it or the values."""
    model_class = DATA_TYPES[data_type].model
    model = model_class() if model_class else None
    if options.keyed and not _can_be_keyed(model):
        raise BadInput(f"--keyed: the values of model {data_type} cannot be [key, value].")
    if model is None:
        return None

    model.keyed = options.keyed
    if options.keyed is None or isinstance(model, Mutex):  # Any value can name a lock.
        return model
    if options.keyed and not (arguments_look_keyed(calls) and fits_model(model, calls)):
        raise BadInput(f"{path}: --keyed: not every value is [key, value].")
    if not options.keyed and not fits_model(model, calls):
        raise BadInput(f"{path}: --no-keyed: model {data_type} has no lists.")
    return model


def _can_be_keyed(model: Model | None) -> bool:
    """Return whether a model's values can be [key, value].

    A multi-register has its keys inside its transactions, and an owner-aware mutex has values [owner, token].
    """
    return model is not None and not isinstance(model, MultiRegister | OwnerAwareMutex)


def _key_assumptions(calls: list[Call], model: Model) -> list[str]:
    """Describe how keys were inferred."""
    if not _can_be_keyed(model):
        return []
    if isinstance(model, Mutex):
        if all(call.invoked.value is None for call in calls):
            return []
        if values_name_mutexes(calls, model):
            return ["each value names a lock (change with --no-keyed)"]
        return ["there is one lock (change with --keyed)"]
    return ["each value is [key, value] (change with --no-keyed)"] if has_keys(calls, model) else []


# Initial values.


def _with_initial_values(info: RunInfo, initial_json: str, data_type: str, *, is_keyed: bool) -> RunInfo:
    """Return the recording's info with the values of --initial. Raises BadInput if they do not fit the history."""
    try:
        initial = json.loads(initial_json)
    except (ValueError, RecursionError) as error:
        advice = lookalike_advice(without_strings(initial_json))
        raise BadInput(f"--initial: invalid JSON: {error}.{advice}") from error
    if is_too_deep(initial_json, initial):
        raise BadInput(f"--initial: {TOO_DEEP_MESSAGE}")

    has_many_objects = is_keyed or DATA_TYPES[data_type].is_transactional or data_type == "bank"
    is_by_key = has_many_objects and isinstance(initial, dict)
    values = initial.values() if is_by_key else [initial]
    for value in values:
        if not DATA_TYPES[data_type].accepts_initial(value):
            raise BadInput(f"--initial: {value_text(value)} is not a valid initial value for model {data_type}.")

    if is_by_key:
        return msgspec.structs.replace(info, initial_by_key=initial)
    return msgspec.structs.replace(info, initial=initial)


class _Read(NamedTuple):
    invoked_row: int
    value: object


@dataclass
class _KeyHistory:
    """The reads and writes of one key."""

    written: set[Hashable] = field(default_factory=set)
    first_acknowledged_row: int = END_OF_TIME
    """The position in the history of the first acknowledgement of a write. END_OF_TIME is above every position."""
    reads: list[_Read] = field(default_factory=list)


def _infer_initial_values(calls: list[Call], *, keyed: bool) -> dict[str, Any]:
    """Return the initial values that the reads reveal, by `str(key)`.

    The calls are transactions, or reads, writes and compare-and-sets of registers. With `keyed`, there are several
    registers, and the value of each such call is `[key, value]`.

    The database may have been filled before the test. A value that was read but never written is normally a violation.
    It counts as initial only if it is the key's only such value, and all of its reads began before the first write of
    the key was acknowledged.

        read 7, write 1, read 1    the initial value is 7
        write 1, read 7            no initial value: the read of 7 remains a violation
    """
    histories: dict[str, _KeyHistory] = defaultdict(_KeyHistory)
    for call in calls:
        for micro_op in _micro_operations(call, keyed=keyed):
            if not isinstance(micro_op, list) or len(micro_op) != MICRO_OP_LENGTH:
                return {}  # Infer nothing. The check that reads this history later reports the malformed transaction.
            f, key, value = micro_op
            history = histories[str(key)]
            if f not in READS:
                # Even a write that was not acknowledged may be the source of a value, which is then not initial.
                history.written.add(hashable(value))
                if call.outcome == "ok":
                    history.first_acknowledged_row = min(history.first_acknowledged_row, call.last.index)
            elif call.outcome == "ok":
                history.reads.append(_Read(call.invoked.index, value))

    initial = {name: _initial_value(history) for name, history in histories.items()}
    return {name: value for name, value in initial.items() if value is not None}


def _micro_operations(call: Call, *, keyed: bool) -> list[Any]:
    """Return a call's reads and writes in the form that a transaction has, such as [["write", "x", 1]].

    The first element is the verb. A compare-and-set counts as a write of its new value.
    """
    verb = call.verb
    has_result = call.outcome == "ok" and verb in ("txn", "read")
    payload = call.result if has_result else call.invoked.value
    if verb == "txn":
        return payload if isinstance(payload, list) else []
    if verb not in ("read", "write", "cas"):
        return []

    key, value = payload if keyed else (DEFAULT_KEY, payload)
    if verb == "cas":
        value = value[1]  # [old, new]
    return [[verb, key, value]]


def _initial_value(history: _KeyHistory) -> object:
    """Return the key's initial value, or None if it cannot be inferred.

    A write replaces a register's value, so an initial value can be read only before the first write. An append leaves
    the older elements in a list, so that test does not work for lists, and a list never counts as initial.
    """
    unexplained = [read for read in history.reads if hashable(read.value) not in history.written]
    if len({hashable(read.value) for read in unexplained}) != 1:
        return None
    if any(read.invoked_row > history.first_acknowledged_row for read in unexplained):
        return None
    value = unexplained[-1].value
    return None if isinstance(value, list) else value


# Reads of null.


def _without_nulls(recording: Recording, *, is_keyed: bool) -> Recording:
    """Return the recording without the claims that reads of null make, as Jepsen's checker Knossos does.

    A plain read of null gets the type "info", which means that its outcome is unknown. A transaction has other parts
    that still count. So we remove only its reads of null, from both its invocation and its completion.
    """
    replacements: dict[int, Operation] = {}
    for call in calls_of(recording):
        invoked, completed = call.invoked, call.completed
        if completed is None or completed.type != "ok":
            continue
        if _is_null_read(completed, is_keyed=is_keyed):
            replacements[completed.index] = msgspec.structs.replace(completed, type="info")
        elif completed.f == "txn" and isinstance(completed.value, list):
            null_positions = {position for position, part in enumerate(completed.value) if _is_null_micro_read(part)}
            for row in (invoked, completed):
                kept_parts = [part for position, part in enumerate(row.value) if position not in null_positions]
                replacements[row.index] = msgspec.structs.replace(row, value=kept_parts)
    return replace(recording, operations=[replacements.get(row.index, row) for row in recording.operations])


def _is_null_read(row: Operation, *, is_keyed: bool) -> bool:
    """Return whether a client read null, which is [key, null] if the history has keys."""
    if row.type != "ok" or row.f not in ("read", "get"):
        return False
    value = row.value[1] if is_keyed and is_key_value_pair(row.value) else row.value
    return value is None


def _is_null_micro_read(part: Sequence[object]) -> bool:
    """Return whether a part of a transaction, [operation, key, value], read null."""
    return part[0] in READS and part[2] is None
