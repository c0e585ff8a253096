"""Builds the model checker's script for a workload that brings none, from its `Semantics` and from drawn operations.

A bug shows only if reads and writes meet on one object, which random draws from many keys rarely do. So registers,
sets, counters and queues get the same sequence of verbs as the built-in workload of that data type, on one key, and
transactions get the same five on two keys. Only the names, the keys and the written values are the workload's own.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from itertools import cycle, zip_longest
from typing import Any

from msgspec.structs import replace

from chaosctl.analysis.facts.data.values import hashable, is_same
from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.workload import Invocation, Workload

KEYED_BY_PAIRS = ("register", "set", "counter", "records")
"""The data types whose arguments are `[key, value]` if the declaration is keyed."""

SCRIPTED_BY_VERBS = ("register", "set", "counter", "queue")
"""The data types whose writes may have any value, so that we can arrange them as the built-in workload does."""

ALTERNATING_LENGTH = 6
"""The length of the script for the other data types. It is a choice: a search rarely finishes a longer one."""


def declared_script(workload: Workload, drawn: list[Invocation]) -> list[Invocation]:
    """Return a few operations that conflict. `drawn` are operations with which the load could begin."""
    script = _script_by_verbs(workload, drawn) or _script_of_transactions(workload.semantics, drawn)
    return script or _alternating_script(workload, drawn)


def transactions_on_two_keys(write: str, keys: Sequence[Any], values: Sequence[Any]) -> list[list[list[Any]]]:
    """Return the micro-operations of five transactions. `write` is "w" or "append".

    Together with the first transaction, the second can show a lost update, and the third a write skew. The last two
    only read both keys.
    """
    x, y = keys
    first, second = values
    read_x, read_y = ["r", x, None], ["r", y, None]
    return [
        [read_x, read_y, [write, x, first]],
        [read_x, [write, x, second], [write, y, first]],
        [read_x, read_y, [write, y, second]],
        [read_x, read_y],
        [read_y, read_x],
    ]


def objects_written(workload: Workload, invocation: Invocation) -> list[Any]:
    """Return the keys that an operation may change, by the declaration. None stands for the only object."""
    if invocation.f in workload.read_only:
        return []
    return _keys_in(workload.semantics, invocation, only_written=True)


def repeats_one_value(semantics: Semantics | None, script: Sequence[Invocation]) -> bool:
    """Return whether a script writes some object twice, but never with two different values.

    No read can then tell which of the writes took effect, so the script does not test what it seems to.
    """
    if semantics is None or semantics.data_type == "counter":  # A sum shows each of two equal amounts.
        return False
    values_by_key: defaultdict[Hashable, list[Hashable]] = defaultdict(list)
    for invocation in script:
        for key, value in _writes_in(semantics, invocation):
            values_by_key[hashable(key)].append(hashable(value))
    rewritten = [values for values in values_by_key.values() if len(values) > 1]
    return bool(rewritten) and all(len(set(values)) == 1 for values in rewritten)


def _writes_in(semantics: Semantics, invocation: Invocation) -> list[tuple[Any, Any]]:
    """Return the key of each write, with its argument."""
    match semantics.verbs.get(invocation.f):
        case "write" | "add" | "enqueue":
            return [(key, invocation.value) for key in _keys_in(semantics, invocation)]
        case "txn" if _are_micro_operations(invocation.value):
            return [(key, value) for f, key, value in invocation.value if f != "r"]
    return []


def _keys_in(semantics: Semantics | None, invocation: Invocation, *, only_written: bool = False) -> list[Any]:
    if semantics is None or not semantics.is_keyed:
        return [None]
    verb = semantics.verbs.get(invocation.f)
    match verb, invocation.value:
        case "txn", [*parts] if _are_micro_operations(parts):
            return [key for f, key, _ in parts if f != "r" or not only_written]
        case "send", [key, _]:
            return [key]
        case (("poll" | "commit_offsets"), dict(offsets)):
            return [] if only_written else list(offsets)
        case _, [key, _] if semantics.data_type in KEYED_BY_PAIRS:
            return [key]
    return [None]


def _script_by_verbs(workload: Workload, drawn: list[Invocation]) -> list[Invocation]:
    """Return the script of the built-in workload in this workload's terms, or [] if that cannot be done."""
    semantics = workload.semantics
    if semantics is None or semantics.data_type not in SCRIPTED_BY_VERBS:
        return []
    shares = workload.options.shares()
    names_by_verb: defaultdict[str, list[str]] = defaultdict(list)
    for f in workload.operations:
        if f in semantics.verbs and shares.get(f, 1) > 0:
            names_by_verb[semantics.verbs[f]].append(f)
    verbs = _verbs_of_built_in(semantics, names_by_verb)
    writes = [each for each in drawn if each.f in names_by_verb[verbs[0]]]
    has_pairs = semantics.is_keyed and semantics.data_type in KEYED_BY_PAIRS
    if not writes or (has_pairs and not all(map(_has_pair, writes))):
        return []

    one_object = _OneObject(writes, drawn, semantics, has_pairs=has_pairs)
    next_names = {verb: cycle(names) for verb, names in names_by_verb.items() if names}
    return [one_object.operation(next(next_names[verb]), verb) for verb in verbs if verb in next_names]


def _verbs_of_built_in(semantics: Semantics, available: Collection[str]) -> list[str]:
    """Return the verbs in the `small_script` of the built-in workload. The first one writes a value."""
    match semantics.data_type:
        case "register" if "delete" in available:
            return ["write", "read", "delete", "read", "read", "read"]
        case "register":
            return ["write", "read", "write", "read", "read", "read", "write", "cas", "cas"]
        case "set" if semantics.is_keyed:
            return ["add", "read", "add", "remove", "read"]
        case "set" if "remove" in available:
            return ["add", "read", "remove", "read"]
        case "set" | "counter":
            return ["add", "read", "add", "read"]
        case _:  # A queue.
            return ["enqueue", "dequeue", "enqueue", "dequeue", "dequeue"]


class _OneObject:
    """Makes operations on the object of the first drawn write."""

    def __init__(
        self, writes: list[Invocation], drawn: list[Invocation], semantics: Semantics, *, has_pairs: bool
    ) -> None:
        self._first_write = writes[0]
        self._drawn = drawn
        self._has_pairs = has_pairs
        # The values of other keys come last, because a workload may derive a value from its key.
        nearest_first = sorted(writes, key=lambda write: not self._is_on_object(write))
        values = [write.value[1] if has_pairs else write.value for write in nearest_first]
        distinct = _values_to_write(semantics, values)
        self._first_value = distinct[0]
        self._values: Iterator[Any] = cycle(distinct)

    def operation(self, f: str, verb: str) -> Invocation:
        value = self._value_for(verb)
        argument = [self._first_write.value[0], value] if self._has_pairs else value
        examples = [each for each in self._drawn if each.f == f]
        if on_object := next(filter(self._is_on_object, examples), None):
            return replace(on_object, value=argument)
        if not examples:  # It is rare, or needs an earlier response, or is only a final read.
            return Invocation(f, argument, node=self._first_write.node)
        # The node that a draw for another key names may not have this key.
        return replace(examples[0], value=argument, node=examples[0].node and self._first_write.node)

    def _value_for(self, verb: str) -> Any:
        match verb:
            case "read" | "delete" | "dequeue":
                return None
            case "remove":
                return self._first_value
            case "cas":
                return [self._first_value, next(self._values)]
        return next(self._values)

    def _is_on_object(self, invocation: Invocation) -> bool:
        if not self._has_pairs:
            return True
        return _has_pair(invocation) and is_same(invocation.value[0], self._first_write.value[0])


def _has_pair(invocation: Invocation) -> bool:
    return isinstance(invocation.value, list | tuple) and len(invocation.value) == 2


def _script_of_transactions(semantics: Semantics | None, drawn: list[Invocation]) -> list[Invocation]:
    """Return `transactions_on_two_keys`, or [] unless the draws write at least two keys and two values."""
    if semantics is None:
        return []
    transactions = [each for each in drawn if semantics.verbs.get(each.f) == "txn"]
    writes: list[Sequence[Any]] = []
    for transaction in transactions:
        if not _are_micro_operations(transaction.value):
            return []
        writes += [part for part in transaction.value if part[0] != "r"]
    keys = _distinct_values([key for _f, key, _value in writes], invisible=None)
    values = _distinct_values([value for _f, _key, value in writes], invisible=None)
    if len(keys) < 2 or len(values) < 2:
        return []
    writer = next(each for each in transactions if _keys_in(semantics, each, only_written=True))
    return [replace(writer, value=parts) for parts in transactions_on_two_keys(writes[0][0], keys[:2], values[:2])]


def _are_micro_operations(parts: object) -> bool:
    if not isinstance(parts, list | tuple):
        return False
    return all(isinstance(part, list | tuple) and len(part) == 3 for part in parts)


def _values_to_write(semantics: Semantics, values: list[Any]) -> list[Any]:
    """Return the different values of the drawn writes, in the order in which the script uses them."""
    if semantics.data_type == "counter":
        return _distinct_values(values, invisible=0)
    distinct = _distinct_values(values, invisible=None)
    if semantics.data_type == "queue":  # A dequeue of null may also mean "empty".
        return distinct
    # Null comes last, because a register starts as null, and so shows that write only after another one.
    has_null_left = None in values and None not in distinct
    return [*distinct, None] if has_null_left else distinct


def _distinct_values(values: list[Any], invisible: object) -> list[Any]:
    """Return each value once, so that a read shows which write it saw. No read can see a write of `invisible`."""
    distinct = {hashable(value): value for value in values if not is_same(value, invisible)}
    return list(distinct.values()) or values


def _alternating_script(workload: Workload, drawn: list[Invocation]) -> list[Invocation]:
    """Alternate the writes that share a key with the first one with reads, preferably of such a key."""
    writes = [each for each in drawn if objects_written(workload, each)]
    reads = [each for each in drawn if not objects_written(workload, each)]
    keys = objects_written(workload, writes[0]) if writes else []

    def has_shared_key(others: list[Any]) -> bool:
        return any(key in keys for key in others)

    conflicting = [each for each in writes if has_shared_key(objects_written(workload, each))]
    reads_of_keys = [each for each in reads if has_shared_key(_keys_in(workload.semantics, each))]
    return _alternate(conflicting, reads_of_keys or reads)[:ALTERNATING_LENGTH]


def _alternate(writes: list[Invocation], reads: list[Invocation]) -> list[Invocation]:
    alternating: list[Invocation] = []
    for write_and_read in zip_longest(writes, reads):
        alternating += [each for each in write_and_read if each is not None]
    return alternating
