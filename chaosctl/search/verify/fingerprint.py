"""Tells whether two nodes are in the same state, by hashing every object that their code can reach.

That includes what a waiting coroutine holds: its variables, the iterators of its loops, and its open `with` blocks.
Two states that differ must never get one fingerprint, because the search would then skip runs. So an object whose
content we cannot see is an error. The other mistake is harmless: equal states with two fingerprints only cost time.

To make a fingerprint, `describe` flattens the objects into a list of tokens, which we hash. For example, `[1, "a"]`
gives a tag for the type `list`, then 1, "a", and an end mark. `type_rules.py` says how to take each type apart.
A second hash follows the first, and covers the order in which each set iterates (`_layout_of`).
"""

import ctypes
import marshal
from collections.abc import Container, Iterable
from collections.abc import Set as AbstractSet
from hashlib import blake2b
from typing import Any, NamedTuple

from chaosctl.search.verify.scope import CannotVerify
from chaosctl.search.verify.type_rules import InvisibleState, rule_for

PLAIN = frozenset({type(None), str, int, bytes, bool, float})

HASH_BYTES = 16

_END = ...
"""The token after the parts of an object, so that [[1], 2] differs from [[1, 2]]."""


def fingerprint(roots: Iterable[object], shared_ids: Container[int] = ()) -> bytes:
    """Return a hash of all that these objects refer to, which is valid in this process. Raises InvisibleState.

    Objects normally count by their content. An object whose `id` is in `shared_ids` also counts by its identity, so
    that we can tell apart constants such as `IDLE, BUSY = object(), object()`.
    """
    tokens, objects = describe(roots, shared_ids)
    layouts = [_layout_of(each) for each in objects if isinstance(each, set | frozenset)]
    return _hash(tokens) + _hash(layouts)


def without_set_order(whole: bytes) -> bytes:
    """Return the part of a fingerprint that does not depend on the order in which sets iterate."""
    return whole[:HASH_BYTES]


class FlatState(NamedTuple):
    """All that some objects refer to."""

    tokens: list[object]
    objects: list[object]
    """The mutable objects that the walk has met. Frozensets are listed too, because their layout counts."""


def describe(roots: Iterable[object], shared_ids: Container[int] = ()) -> FlatState:
    """Walk all that `roots` refer to. The arguments and errors are those of `fingerprint`."""
    tokens: list[object] = []
    objects: list[object] = []
    numbers_by_id: dict[int, int] = {}  # No `id` is used twice, because `objects` keeps even temporary objects alive.
    add = tokens.append

    def walk(values: Iterable[object]) -> None:
        for value in values:
            kind: type = type(value)
            if kind in PLAIN:
                add(value)
                continue
            rule = rule_for(kind)
            tag, parts_of = rule.tag, rule.parts_of
            if rule.is_mutable:
                # Two references to one list behave differently from two equal lists, so they need different tokens.
                if id(value) in numbers_by_id:
                    back_reference = [numbers_by_id[id(value)]]  # No other token is a list.
                    add(back_reference)
                    continue
                numbers_by_id[id(value)] = len(numbers_by_id)
                objects.append(value)
                if id(value) in shared_ids:
                    tag = (id(value),)  # A tag of its own, as if it were the only instance of a type.
            elif kind is frozenset:
                objects.append(value)
            add(tag)
            if parts_of is not None:
                try:
                    walk(parts_of(value))
                except InvisibleState as error:
                    error.note_holder(value)
                    raise
        add(_END)

    try:
        walk(roots)
    except RecursionError as error:
        raise CannotVerify("The state of a node is nested too deeply to compare it.") from error
    return FlatState(tokens, objects)


def _hash(tokens: list[Any]) -> bytes:
    # We use version 2 of marshal's format, because the output of later versions depends on reference counts.
    return blake2b(marshal.dumps(tokens, 2), digest_size=HASH_BYTES).digest()


def _layout_of(members: AbstractSet[object]) -> list[int]:
    """Return where a set keeps its elements, which decides their order now and after each later change.

    Equal sets can iterate in different orders. For example, 0 and 8 hash to the same slot, so their order depends on
    which was added first. Even after one of them is removed, the other stays in the slot that it got. Python has no way
    to ask for the slots, so we read the set's memory.
    """
    inside = _SetObject.from_address(id(members))
    slot_count = inside.mask + 1
    is_power_of_two = slot_count & (slot_count - 1) == 0
    if inside.used != len(members) or not is_power_of_two:  # This Python has another `PySetObject`.
        raise InvisibleState(members)
    addresses = inside.table[0 : 2 * slot_count : 2] if inside.fill else []  # `fill` counts the slots ever used.
    # A slot is False if it is empty, True if its element was removed, and otherwise the element's rank, from 2.
    ranks = {id(member): rank for rank, member in enumerate(sorted(members, key=repr), 2)}
    slots = [ranks.get(address, bool(address)) for address in addresses]
    return [inside.finger, *slots]  # `finger` is the slot at which `pop` begins to look.


class _SetObject(ctypes.Structure):
    """CPython's `PySetObject`. Each slot of its `table` has two fields: the address of an element, and its hash."""

    _fields_ = (
        ("header", ctypes.c_char * object.__basicsize__),
        ("fill", ctypes.c_ssize_t),
        ("used", ctypes.c_ssize_t),
        ("mask", ctypes.c_ssize_t),
        ("table", ctypes.POINTER(ctypes.c_ssize_t)),
        ("hash", ctypes.c_ssize_t),
        ("finger", ctypes.c_ssize_t),
    )
