"""Hash keys for JSON values that keep their types apart.

In Python, `True == 1 == 1.0`. But a store that returns one for another has changed the value, and checks must notice.
"""

from typing import Any

import msgspec

PLAIN = frozenset({int, str, type(None)})
"""Types that are their own hash key."""


def hashable(value: Any) -> Any:
    """Return a hash key: lists become tuples, dicts become frozensets of pairs, and bools and floats are wrapped."""
    if type(value) in PLAIN:
        return value
    if isinstance(value, list | tuple):
        return tuple(map(hashable, value))
    if isinstance(value, dict):
        return frozenset((hashable(key), hashable(part)) for key, part in value.items())
    return Typed(value) if isinstance(value, bool | float) else value


def encode(value: Any) -> str:
    """Return a value or its hash key as JSON."""
    return msgspec.json.encode(value, enc_hook=_unwrapped).decode()


class Typed:
    """Wraps a bool, float or None so that it equals only a wrapped value of the same type."""

    __slots__ = ("value",)

    def __init__(self, value: bool | float | None) -> None:  # noqa: FBT001 - a value, not a switch.
        self.value = value

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Typed) and type(self.value) is type(other.value) and self.value == other.value

    def __hash__(self) -> int:
        return hash((type(self.value), self.value))

    def __repr__(self) -> str:
        return repr(self.value)


def _unwrapped(value: Any) -> Any:
    if isinstance(value, Typed):
        return value.value
    raise TypeError(f"no JSON value: {type(value).__name__}")
