"""Splits a history into independent objects for the consistency checks, and describes their operations in words.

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
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from chaosctl.checkers.check import client_name, value_text
from chaosctl.checkers.linearizable_models import MODELS, Model, MultiRegister, Mutex, OwnerAwareMutex
from chaosctl.checkers.linearizable_plan import NEVER, Step
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.registers import is_pair

Objects = dict[Any, list[Call]]
"""The calls of each object, by key."""

ANSWERING = frozenset().union(*(model.answers for model in MODELS.values()))
"""Operations whose result is always shown, even if it is null."""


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


def is_keyed(calls: Iterable[Call]) -> bool:
    """Return whether every argument looks like `[key, value]`."""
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


def has_keys(calls: Iterable[Call], model: Model) -> bool:
    """Return whether values are `[key, value]`, as the model says or else as they look."""
    if isinstance(model, MultiRegister | Mutex):
        return False
    return is_keyed(calls) if model.keyed is None else model.keyed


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
    has_key = has_keys(calls, model)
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

        if has_key:
            value = value[1]
        if type(value) is not int:  # Saves a call for the most common type.
            value = hashable(value)
        if returned is None and f in answers:
            value = model.without_answer(value)
        steps.append(Step(number, f, value, invoked.index, returned))
    return steps


def count_compared(
    objects: Objects, steps: Mapping[Any, Sequence[Step]], models: Mapping[Any, Model], *, by_session: bool
) -> int:
    """Count the answers that could have been wrong. Zero means that a system without storage would have passed.

    An answer counts if it observes an update, or follows an acknowledged update or a refused write. With `by_session`,
    that update must be the same process's. For a mutex, the contended acquires count.
    """
    if any(isinstance(model, Mutex) for model in models.values()):
        return sum(map(_count_contended, objects.values()))
    return sum(_count_testable(objects[key], steps[key], models[key], by_session=by_session) for key in steps)


def why_nothing_compared(model: Model) -> str:
    """Return the reason for the user when `count_compared` is zero."""
    if isinstance(model, Mutex):
        return "Nothing was compared: no client requested the lock while another one held it. Use more clients."
    names = " or ".join(sorted(model.answers | ({"cas"} & model.operations)))
    return f"Nothing was compared: no {names} succeeded after an acknowledged or refused update. Send more operations."


def who(call: Call) -> str:
    """Return the name of a call's client, such as "c5" or "process 4"."""
    return client_name(call.invoked)


def call_text(call: Call, key: Hashable = None, *, mark_unanswered: bool = True) -> str:
    """Return an operation as a sentence: "c5 wrote 42 to key 1 through n5".

    Pass `key` if the values are `[key, value]`. `mark_unanswered` adds ", no answer" to a write that did not succeed.
    """
    f = call.invoked.f
    node = call.last.node or call.invoked.node
    has_result = call.outcome == "ok" and (f in ANSWERING or call.result not in (None, call.invoked.value))
    argument = _without_key(call.invoked.value, key)
    result = _without_key(call.result, key)
    request = f if argument is None else f"{f} {value_text(argument)}"
    through = f" through {node}" if node else ""
    unanswered = ", no answer" if mark_unanswered and call.outcome != "ok" else ""

    def key_text(preposition: str) -> str:
        return "" if argument is call.invoked.value else f" {preposition} key {value_text(key)}"

    if f in ("write", "put") and not has_result:
        return f"{who(call)} wrote {value_text(argument)}{key_text('to')}{through}{unanswered}"
    if f == "cas" and is_pair(argument) and not has_result:
        old, new = map(value_text, argument)
        return f"{who(call)} replaced {old} with {new}{key_text('in')}{through}{unanswered}"
    if call.outcome != "ok":
        to_node = f" to {node}" if node else ""
        return f"{who(call)} sent {request}{key_text('for')}{to_node} and got no answer"
    if f in ("read", "get"):
        return f"{who(call)} read {value_text(result)}{key_text('from')}{through}"
    completed = f"{who(call)} completed {request}{key_text('on')}{through}"
    return f"{completed}: {value_text(result)}" if has_result else completed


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


def _without_key(value: Any, key: Hashable) -> Any:
    """Return the value of `[key, value]`, and anything else unchanged."""
    return value[1] if key is not None and is_pair(value) and hashable(value[0]) == key else value


def _count_testable(calls: list[Call], steps: Sequence[Step], model: Model, *, by_session: bool) -> int:
    """Apply the rule of `count_compared` to one object."""
    refused = (call for call in calls if call.outcome == "fail" and call.invoked.f in model.blind)
    first_refusal = min((call.last.index for call in refused), default=NEVER)
    first_update: defaultdict[int, int] = defaultdict(lambda: NEVER)  # Row of the acknowledgement, by session.
    count = 0
    for number, f, value, invoked, returned in steps:
        if returned is None:
            continue
        session = calls[number].invoked.process if by_session else 0
        observes_update = model.observes_update(f, value)
        follows_update = min(first_update[session], first_refusal) < invoked
        if observes_update or (observes_update is False and follows_update):
            count += 1
        if model.is_update(f, value):
            first_update[session] = min(returned, first_update[session])
    return count


def _count_contended(calls: list[Call]) -> int:
    """Return how many requests for a lock were under way while another process held it."""
    rows = sorted((row for call in calls for row in call.rows), key=lambda row: row.index)
    holders: set[int] = set()
    waiting: set[int] = set()
    count = 0
    for row in rows:
        match row.f, row.type:
            case "acquire", "invoke" if holders - {row.process}:
                count += 1
            case "acquire", "invoke":
                waiting.add(row.process)
            case "acquire", "ok":  # The requests that still wait have become contended.
                holders.add(row.process)
                count += len(waiting - {row.process})
                waiting.clear()
            case "acquire", _:
                waiting.discard(row.process)
            case _, "invoke":  # A release may take effect as soon as it is sent.
                holders.discard(row.process)
    return count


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
