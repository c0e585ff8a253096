"""Turns a history from another tool, which declares nothing, into a recording with a declaration (`Semantics`).

chaosctl guesses the data type and the keys here, once, unless an option states them. The rows then get the form that
the declaration describes, so no check has to guess again. Each guess is reported with the option that overrides it. A
history of `write [1, 5]` and `read [1, null]` gives "the model is register (change with --model)" and "each value is
[key, value] (change with --no-keyed)".
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.linearizability.models import Model, MultiRegister
from chaosctl.analysis.facts.data.micro_ops import READS
from chaosctl.analysis.importing import keys
from chaosctl.analysis.importing.data_types import DATA_TYPES, KeyForm, choose_data_type
from chaosctl.analysis.importing.formats import ImportedHistory
from chaosctl.analysis.importing.initial_values import require_known_keys, unwritten_values, with_initial_values
from chaosctl.analysis.importing.shapes import with_writes_as_adds, writes_add_to_set
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation
from chaosctl.support.errors import BadInput
from chaosctl.support.text import abbreviate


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
    assumptions: dict[str, str]
    """Each guess, by the option that overrides it."""


def readings_of(path: Path, imported: ImportedHistory, options: HistoryOptions) -> list[PreparedHistory]:
    """Return the history in each reading that its rows and the options allow: with keys, without, or both.

    Raises BadInput if there is none.
    """
    calls = calls_of(imported.recording)
    readings = []
    errors = []
    for has_keys in _key_choices(calls, imported, options):
        try:
            readings.append(_read_as(path, imported, options, has_keys=has_keys))
        except BadInput as error:
            errors.append(error)
    if not readings:
        raise errors[0]
    if options.initial_json:
        for reading in readings:
            require_known_keys(reading.recording.info.initial_by_key, calls, reading.data_type)
    return readings


def _key_choices(calls: list[Call], imported: ImportedHistory, options: HistoryOptions) -> tuple[bool, ...]:
    if options.keyed is not None:
        return (options.keyed,)
    match _possible_keys(calls, options):
        case KeyForm.IN_PAIRS:
            return keys.pair_readings(calls, has_key_field=imported.has_key_field)
        case KeyForm.LOCK_NAMES:
            return keys.lock_readings(calls)
    return keys.WITHOUT_KEYS


def _possible_keys(calls: list[Call], options: HistoryOptions) -> KeyForm:
    """Return how the values would name keys, if they did. The names of the operations are enough to tell."""
    if options.data_type:
        return DATA_TYPES[options.data_type].keys
    operations = {call.invoked.f for call in calls}
    for data_type in DATA_TYPES.values():
        if operations <= data_type.operations and data_type.is_likely(calls):
            return data_type.keys
    return KeyForm.NONE


def _read_as(path: Path, imported: ImportedHistory, options: HistoryOptions, *, has_keys: bool) -> PreparedHistory:
    """Return one reading of the history. Raises BadInput if the rows or the options contradict it."""
    recording = imported.recording
    notes = list(imported.notes)
    if has_keys and _possible_keys(calls_of(recording), options) is KeyForm.IN_PAIRS:
        recording = keys.with_keys_in_requests(path, recording)
    if options.data_type in (None, "set") and writes_add_to_set(calls_of(recording), has_keys=has_keys):
        recording = with_writes_as_adds(recording)
        notes.append("Reads return lists of written values, so each write counts as an added element.")

    calls = calls_of(recording)
    name = choose_data_type(path, calls, options.data_type, options.checks, has_keys=has_keys)
    data_type = DATA_TYPES[name]
    if data_type.keys is KeyForm.NONE:
        if options.keyed:
            raise BadInput(f"--keyed: the values of model {name} cannot be [key, value].")
        has_keys = False
    is_keyed = has_keys and data_type.keys is KeyForm.IN_PAIRS
    model = data_type.new_model(has_keys=has_keys)
    assumptions = {} if options.data_type else {"--model": f"the model is {name}"}
    if options.keyed is None:
        assumptions |= _key_assumptions(calls, data_type.keys, has_keys=has_keys)

    semantics = data_type.semantics(has_keys=has_keys)
    info = msgspec.structs.replace(recording.info, semantics=semantics, initial=imported.initial)
    if options.initial_json:
        info = with_initial_values(info, options.initial_json, name, is_keyed=is_keyed)
    elif data_type.is_transactional and (unwritten := unwritten_values(calls)):
        info = msgspec.structs.replace(info, initial_by_key=unwritten)
        if isinstance(model, MultiRegister):
            model.is_initial_assumed = True
        values = abbreviate([f"{key} = {value_text(value)}" for key, value in unwritten.items()])
        assumptions["--initial"] = f"values that no client wrote existed at the start: {values}"
    recording = data_type.prepare(replace(recording, info=info))

    if options.null_is_unknown:
        recording = _without_nulls(recording, is_keyed=is_keyed)
    elif any(_is_null_read(row, is_keyed=is_keyed) for row in recording.operations):
        assumptions["--null-is-unknown"] = "null means that no value was written"
    return PreparedHistory(recording, name, model, is_keyed, notes, assumptions)


def _key_assumptions(calls: list[Call], form: KeyForm, *, has_keys: bool) -> dict[str, str]:
    """Describe the guess about keys, if the values leave room for another."""
    if form is KeyForm.LOCK_NAMES:
        if has_keys:
            return {"--no-keyed": "each value names a lock"}
        if any(call.invoked.value is not None for call in calls):
            return {"--keyed": "there is one lock"}
    if form is KeyForm.IN_PAIRS:
        if has_keys:
            return {"--no-keyed": "each value is [key, value]"}
        if any(call.outcome == "ok" for call in calls) and all(map(keys.has_key, calls)):
            return {"--keyed": "each pair is one value, and has no key"}
    return {}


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
    value = row.value[1] if is_keyed else row.value
    return value is None


def _is_null_micro_read(part: Sequence[object]) -> bool:
    """Return whether a part of a transaction, [operation, key, value], read null."""
    return part[0] in READS and part[2] is None
