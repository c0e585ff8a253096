"""When two keys or values are equal: if they are the same JSON. The checks and the preflight of a service share this.

JSON has one type of number, so 7 and 7.0 are equal. Python compares them exactly, and never rounds a large integer.
But it also takes True for 1, although a store that returns one for the other has changed the value. Checks also need
lists and objects as keys of dicts and as members of sets. `hashable` solves both:

    hashable([1, "a"]) == (1, "a")
    hashable(7.0) == hashable(7)
    hashable(True) != hashable(1)
    hashable("7") != hashable(7)
"""

from collections.abc import Hashable, Sequence
from typing import Any

import msgspec

SELF_HASHING_TYPES = frozenset({int, float, str, type(None)})
"""Types that are their own hash key."""


def hashable(value: Any) -> Any:
    """Return a hash key: lists become tuples, dicts become frozensets of pairs, and bools are wrapped."""
    if type(value) in SELF_HASHING_TYPES:
        return value
    if isinstance(value, list | tuple):
        return tuple(map(hashable, value))
    if isinstance(value, dict):
        return _Pairs((hashable(key), hashable(part)) for key, part in value.items())
    if isinstance(value, bool):
        return StrictValue(value)
    return value


def is_same(one: object, other: object) -> bool:
    """Return whether two values are equal."""
    return bool(hashable(one) == hashable(other))


def is_same_json(one: bytes, other: bytes) -> bool:
    """Return whether two JSON texts have equal values. A check keeps many values as text, which takes less memory."""
    return one == other or is_same(msgspec.json.decode(one), msgspec.json.decode(other))


def is_pair(value: object) -> bool:
    """Return whether a value is a list of two, such as [key, value] or [old, new]."""
    return isinstance(value, list | tuple) and len(value) == 2


def is_integer(value: object) -> bool:
    """Return whether a value is a whole number, such as 7 or 7.0. Python would take `true` for one too."""
    return type(value) is int or (type(value) is float and value.is_integer())


def hashable_set(values: Sequence[Any]) -> set[Hashable]:
    """Return the set of these values, each made `hashable`."""
    types = set(map(type, values))
    if types <= SELF_HASHING_TYPES:  # The usual case needs no Python call per element, and reads of sets are long.
        return set(values)
    return {hashable(value) for value in values}


def to_json(value: Any) -> str:
    """Return the JSON of a value. It may also be a key from `hashable`, with wrapped bools in it."""
    return msgspec.json.encode(_with_objects(value), enc_hook=_unwrap).decode()


class StrictValue:
    """Wraps a value so that it equals only the same wrapped value.

    `hashable` wraps bools. A check can also wrap None or a constant, to get a value that no client can write.
    """

    __slots__ = ("value",)

    def __init__(self, value: object) -> None:
        self.value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, StrictValue) and self.value is other.value

    def __hash__(self) -> int:
        return hash((StrictValue, self.value))

    def __repr__(self) -> str:
        return repr(self.value)


class _Pairs(frozenset[tuple[Any, Any]]):
    """The keys and values of a JSON object."""


def _with_objects(value: Any) -> Any:
    """Turn the objects within a hash key into dicts again."""
    if isinstance(value, _Pairs):
        return {key: _with_objects(part) for key, part in sorted(value, key=lambda pair: str(pair[0]))}
    return list(map(_with_objects, value)) if isinstance(value, tuple) else value


def _unwrap(value: Any) -> Any:
    """Tell msgspec how to encode a `StrictValue`."""
    if isinstance(value, StrictValue):
        return value.value
    raise TypeError(f"not a JSON value: {type(value).__name__}")
