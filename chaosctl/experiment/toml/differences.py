"""Finds the keys in which two versions of an experiment differ."""

from collections.abc import Iterator
from itertools import zip_longest
from typing import Any

from chaosctl.experiment.toml.positions import KeyPath


def changed_values(before: Any, now: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Any, Any]]:
    """Yield the path and both values of each key that differs between two TOML values. None is a missing key."""
    if isinstance(before, dict | None) and isinstance(now, dict | None):
        old, new = before or {}, now or {}
        for key in dict.fromkeys([*old, *new]):
            yield from changed_values(old.get(key), new.get(key), (*path, key))
    # An empty list and a missing key differ in no entry, so the last branch compares them as a whole.
    elif isinstance(before, list | None) and isinstance(now, list | None) and (before or now):
        for number, (old, new) in enumerate(zip_longest(before or [], now or [])):
            yield from changed_values(old, new, (*path, number))
    elif before != now:
        yield path, before, now
