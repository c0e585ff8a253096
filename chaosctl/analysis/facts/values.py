"""When two keys or values of a history are equal: if they are the same JSON, with the same types.

In Python, `True == 1 == 1.0`. But a store that returns one for another has changed the value, and checks must notice.
They also need lists and objects as keys of dicts and as members of sets. `hashable` solves both:

    hashable([1, "a"]) == (1, "a")
    hashable(True) != hashable(1)
    hashable("7") != hashable(7)
"""

from collections.abc import Hashable
from typing import Any

import msgspec

SELF_HASHING_TYPES = frozenset({int, str, type(None)})
"""Types that are their own hash key."""


def hashable(value: Any) -> Any:
    """Return a hash key: lists become tuples, dicts become frozensets of pairs, and bools and floats are wrapped."""
    if type(value) in SELF_HASHING_TYPES:
        return value
    if isinstance(value, list | tuple):
        return tuple(map(hashable, value))
    if isinstance(value, dict):
        return _Pairs((hashable(key), hashable(part)) for key, part in value.items())
    if isinstance(value, bool | float):
        return StrictValue(value)
    return value


def is_same_json(one: bytes, other: bytes) -> bool:
    """Return whether two JSON texts have equal values. A check keeps many values as text, which takes less memory."""
    return one == other or hashable(msgspec.json.decode(one)) == hashable(msgspec.json.decode(other))


def hashable_set(values: list[Any]) -> set[Hashable]:
    """Return the set of these values, each made `hashable`."""
    types = set(map(type, values))
    if types <= SELF_HASHING_TYPES:  # The usual case needs no Python call per element, and reads of sets are long.
        return set(values)
    return {hashable(value) for value in values}


def to_json(value: Any) -> str:
    """Return the JSON of a value. It may also be a key from `hashable`, with wrapped bools and floats in it."""
    return msgspec.json.encode(_with_objects(value), enc_hook=_unwrap).decode()


class StrictValue:
    """Wraps a value so that it equals only a wrapped value of the same type.

    `hashable` wraps bools and floats. A check can also wrap None, to get a null that differs from the plain one.
    """

    __slots__ = ("value",)

    def __init__(self, value: bool | float | None) -> None:  # noqa: FBT001 - a value, not a switch.
        self.value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, StrictValue) and type(self.value) is type(other.value) and self.value == other.value

    def __hash__(self) -> int:
        return hash((type(self.value), self.value))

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
