"""Splits a history into independent objects for the consistency checks, and their calls into steps.

A history has one object with bare values, or several with `[key, value]` in every operation. There are two exceptions.
Registers that appear in one transaction form one object, and the value of a mutex operation names either the mutex or
the client.

An *object* is one register, queue, set or mutex, and its *model* says how it behaves without concurrency. A *step* is a
call, reduced to what the search for a valid order needs.

    write 5, read 5                               one object: "the register"
    write ["x", 5], read ["y", 3]                 two objects: "x" and "y"
    txn [["w", "x", 5], ["r", "y", 3]]            one object: "x, y"
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from chaosctl.checkers.linearizable_models import MODELS, Model, MultiRegister, Mutex, OwnerAwareMutex
from chaosctl.checkers.linearizable_plan import Step
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.registers import is_pair

Objects = dict[Any, list[Call]]
"""The calls of each object, by key."""


def model_of(calls: Sequence[Call]) -> Model | None:
    """Return the first of MODELS that fits all calls, or None."""
    names = {call.invoked.f for call in calls}
    for model_type in MODELS.values():
        model = model_type()
        if names <= model.operations and accepts(model, calls):
            return model
    return None


def accepts(model: Model, calls: Sequence[Call]) -> bool:
    """Return whether all arguments and results have a form that the model accepts."""
    keyed = has_keys(calls, model)
    for call in calls:
        if isinstance(model, MultiRegister) and not model.accepts("txn", call.invoked.value):
            return False  # Even a failed transaction is needed to group the registers.
        if call.invoked.f in model.answers:
            if call.outcome != "ok":
                continue
            value = call.result
        else:
            value = call.invoked.value
        if keyed:
            if not is_pair(value):
                return False
            value = value[1]
        if not model.accepts(call.invoked.f, value):
            return False
    return True


def objects_of(calls: list[Call], model: Model) -> Objects:
    """Group calls by object. Without keys there is one object, with a name such as "the register"."""
    if isinstance(model, MultiRegister):
        return _by_transaction(calls)
    if isinstance(model, Mutex):
        has_names = values_name_mutexes(calls, model)
        return _grouped(calls, [hashable(call.invoked.value) if has_names else None for call in calls])
    if has_keys(calls, model):
        return _grouped(calls, [hashable(call.invoked.value[0]) for call in calls])
    return {"the " + type(model).__name__.lower(): calls}


def models_of(objects: Objects, model: Model, info: RunInfo) -> dict[Any, Model]:
    """Return a model for each object that starts with the object's initial value."""
    if not info.initial_by_key and info.initial is None:
        return dict.fromkeys(objects, model)
    if isinstance(model, MultiRegister):
        return dict.fromkeys(objects, model.starting_with(_initial_registers(objects, info)))
    initial = {key: info.initial_value(key) for key in objects}
    return {key: model if value is None else model.starting_with(value) for key, value in initial.items()}


def has_keys(calls: Iterable[Call], model: Model) -> bool:
    """Return whether values are `[key, value]`. `model.keyed` decides if it is set, otherwise their shape."""
    if isinstance(model, MultiRegister | Mutex):
        return False
    return arguments_look_keyed(calls) if model.keyed is None else model.keyed


def arguments_look_keyed(calls: Iterable[Call]) -> bool:
    """Return whether every argument has the shape `[key, value]`. This is a guess: a bare value may be a pair too."""
    for call in calls:
        argument = call.invoked.value
        if not is_pair(argument):
            return False
        if call.invoked.f == "cas" and not is_pair(argument[1]):  # A bare cas is a pair too: [old, new].
            return False
    return True


def values_name_mutexes(calls: Iterable[Call], model: Mutex) -> bool:
    """Return whether values name mutexes. If no two processes use the same value, they name clients instead."""
    if isinstance(model, OwnerAwareMutex):
        return False
    if model.keyed is not None:
        return model.keyed
    users: dict[Hashable, set[int]] = defaultdict(set)
    for call in calls:
        users[hashable(call.invoked.value)].add(call.invoked.process)
    return None not in users and any(len(processes) > 1 for processes in users.values())


def recordings_of(recording: Recording, model: Model) -> dict[Any, Recording]:
    """Split a keyed recording into one per object, with bare values."""
    by_key = {}
    for key, calls in objects_of(calls_of(recording), model).items():
        rows = [row for call in calls for row in call.rows]
        bare = [replace(row, value=row.value[1] if is_pair(row.value) else None) for row in rows]
        info = replace(recording.info, initial=recording.info.initial_value(key), initial_by_key={})
        by_key[key] = Recording(info, sorted(bare, key=lambda row: row.index), faults=recording.faults)
    return by_key


def steps_of(calls: list[Call], model: Model) -> list[Step]:
    """Convert one object's calls to steps, numbered by their position in `calls`.

    Failed operations and unanswered reads constrain nothing, and are left out.
    """
    keyed = has_keys(calls, model)
    reads = model.reads
    answers = model.answers
    steps = []
    for number, (invoked, completed, _) in enumerate(calls):
        f = invoked.f
        outcome = "info" if completed is None else completed.type
        if outcome == "ok" and completed is not None:
            value = (completed if f in answers else invoked).value
            returned = completed.index
        elif outcome == "fail" or f in reads:
            continue
        else:
            value = invoked.value
            returned = None

        if keyed:
            value = value[1]
        if type(value) is not int:  # Saves a call for the most common type.
            value = hashable(value)
        if returned is None and f in answers:
            value = model.without_answer(value)
        steps.append(Step(number, f, value, invoked.index, returned))
    return steps


def _registers_of(transaction: Call) -> list[Any]:
    """Return the key of each [f, key, value] in a transaction."""
    return [part[1] for part in transaction.invoked.value or ()]


def _initial_registers(objects: Objects, info: RunInfo) -> dict[Hashable, object]:
    """Return the initial value of every register that a transaction uses."""
    initial: dict[Hashable, object] = {}
    for transactions in objects.values():
        for transaction in transactions:
            for key in _registers_of(transaction):
                initial[hashable(key)] = info.initial_value(key)
    return initial


def _grouped(calls: list[Call], keys: list[Hashable]) -> Objects:
    by_key: Objects = defaultdict(list)
    for key, call in zip(keys, calls, strict=True):
        by_key["the mutex" if key is None else key].append(call)
    return dict(by_key)


def _by_transaction(calls: list[Call]) -> Objects:
    """Group transactions that share registers, directly or through others (union-find)."""
    parent: dict[Hashable, Hashable] = {}

    def find(key: Hashable) -> Hashable:
        while parent.setdefault(key, key) != key:
            parent[key] = parent[parent[key]]  # Path halving.
            key = parent[key]
        return key

    keys_by_call = [list(map(hashable, _registers_of(call))) for call in calls]
    for keys in keys_by_call:
        for key in keys:
            parent[find(key)] = find(keys[0])

    # Each group is named after its registers, such as "x, y".
    members: dict[Hashable, list[str]] = defaultdict(list)
    for key in parent:
        members[find(key)].append(str(key))
    labels = {root: ", ".join(sorted(names)) for root, names in members.items()}
    return _grouped(calls, [labels[find(keys[0])] if keys else "nothing" for keys in keys_by_call])
