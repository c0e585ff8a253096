"""All that is wrong in one experiment file: where, what, and the nearest right name, in the order of the file's lines.

Nothing here decides what is wrong: toml.py, load.py and the checks do, and say it through `add`.
"""

import difflib
from collections.abc import Iterable, Sequence

from chaosctl.experiment.values import toml_value


def unknown(what: str, word: str, names: Sequence[str]) -> str:
    """Return `unknown fault "partion". Did you mean "partition"?`."""
    return f"unknown {what} {toml_value(word)}." + (suggestion(word, names) or f" There is no {what}." * (not names))


def suggestion(word: str, names: Sequence[str]) -> str:
    """Return ` Did you mean "x"?`, or all names where none is near and they are few, or nothing."""
    near = nearest(word, names)
    if near is not None:
        return f' Did you mean "{near}"?'
    return f" Valid: {', '.join(names)}." if 0 < len(names) <= 16 else ""


def nearest(word: str, names: Iterable[str]) -> str | None:
    """Return the name that was probably meant, or None where nothing is near."""
    plain = {_plain(name): name for name in names}
    close = difflib.get_close_matches(_plain(word), plain, n=1, cutoff=0.65)
    if close:
        return plain[close[0]]
    parts = [name for name in plain if len(word) >= 3 and (_plain(word) in name or name in _plain(word))]
    return plain[parts[0]] if len(parts) == 1 else None


def misspelling(word: str, keys: Iterable[str]) -> str | None:
    """Return the key that seems to be this word misspelt; None where the word is there, or nothing is near."""
    keys = list(keys)
    return None if word in keys else next((key for key in keys if nearest(key, [word]) is not None), None)


def listing(names: Sequence[str]) -> str:
    """Return names for a sentence: `a, b and c`."""
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"


def _plain(name: str) -> str:
    return name.lower().replace("_", "-").strip()
