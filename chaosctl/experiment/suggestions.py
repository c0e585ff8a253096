"""Suggests the closest valid name for a misspelt one, and builds the related phrases of error messages."""

import difflib
from collections.abc import Iterable, Sequence

from chaosctl.experiment.values import short_toml_text

MIN_SIMILARITY = 0.65
"""The lowest difflib ratio at which a name is suggested."""

MIN_SUBSTRING_CHARS = 3
"""A shorter word is part of a name only by chance."""

MAX_LISTED_NAMES = 16
"""If no name is close, a message lists the valid ones, unless there are more than this."""


def unknown_name_text(noun: str, word: str, names: Sequence[str]) -> str:
    """Return a message such as `unknown fault "partion". Did you mean "partition"?`."""
    hint = suggestion(word, names) if names else f" There is no {noun}."
    return f"unknown {noun} {short_toml_text(word)}.{hint}"


def suggestion(word: str, names: Sequence[str]) -> str:
    """Return a hint with a leading space: the closest name, or else all names if there are few. May be empty."""
    closest = nearest_name(word, names)
    if closest is not None:
        return f' Did you mean "{closest}"?'
    return f" Valid: {', '.join(names)}." if 0 < len(names) <= MAX_LISTED_NAMES else ""


def nearest_name(word: str, names: Iterable[str]) -> str | None:
    """Return the most similar name, or else the only one that contains `word` or is part of it, or None.

    Case and the difference between `_` and `-` are ignored.
    """
    normalized_word = _normalize(word)
    originals = {_normalize(name): name for name in names}
    close_matches = difflib.get_close_matches(normalized_word, originals, n=1, cutoff=MIN_SIMILARITY)
    if close_matches:
        return originals[close_matches[0]]

    if len(word) < MIN_SUBSTRING_CHARS:
        return None
    substring_matches = [name for name in originals if normalized_word in name or name in normalized_word]
    return originals[substring_matches[0]] if len(substring_matches) == 1 else None


def find_misspelling(word: str, keys: Iterable[str]) -> str | None:
    """Return the key that looks like a misspelling of `word`, or None if there is none or `word` is itself a key."""
    keys = list(keys)
    if word in keys:
        return None
    return next((key for key in keys if nearest_name(key, [word]) is not None), None)


def join_names(names: Sequence[str]) -> str:
    """Join one or more names as `a, b and c`."""
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"


def _normalize(name: str) -> str:
    return name.lower().replace("_", "-").strip()
