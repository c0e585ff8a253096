"""Recognizes a name that lacks its quotes, such as that of a design, a service or a region.

TOML allows only ASCII letters, digits, `-` and `_` in a bare key. `[designs.hot standby]` is therefore a syntax error.
`[designs.raft-2.1]` is valid, but means a table `1` within a design `raft-2`.
"""

import re
from collections.abc import Collection

from chaosctl.experiment.suggestions import nearest_name
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import TomlTable, toml_key

_DOTTED_KEY = re.compile(r"^\s*+\[\[?([^\[\]=]++)\]|(?:^|[{,])([^\[\]{},=]++)=(?!=)")
"""What stands between the brackets of a header, or before the `=` of a key."""

_PART = re.compile(r"""\s*+("[^"]*+"|'[^']*+'|[^.]++)""")


def quoting_advice(line: str, column: int) -> str:
    """Return how to write the key at a column of a line, with a leading space. Return "" if it needs no quotes."""
    for match in _DOTTED_KEY.finditer(line):
        if not match.start() < column <= match.end():
            continue
        parts = [part.strip() for part in _PART.findall(match[1] or match[2])]
        quoted = [part if part.startswith(('"', "'")) else toml_key(part) for part in parts]
        if quoted != parts and all(part.isprintable() for part in parts):
            return f" Put a name in quotes unless it has only A-Z, a-z, 0-9, - and _: {'.'.join(quoted)}"
    return ""


def dot_advice(*parts: str) -> str:
    """Return how to write a name that TOML has split into these parts."""
    return f"A dot begins a table, so put a name with a dot in quotes: {toml_key('.'.join(parts))}"


def reject_dotted_names(table: TomlTable, keys: Collection[str], path: KeyPath, diagnostics: Diagnostics) -> bool:
    """Report a table that the user has named, if a dot has split its name. Return whether that is so.

    `keys` are the valid keys of such a table. The sign of a split is that they stand one or more levels too deep.
    """
    has_own_keys = any(key in keys and diagnostics.is_written((*path, key)) for key in table)
    for key, value in table.items():
        if has_own_keys and not key[:1].isdigit():  # Then it is a misplaced table, such as `[services.api.health]`.
            continue
        if rest := _rest_of_name(key, value, keys):
            diagnostics.reject(path, f'has no key "{key}". {dot_advice(str(path[-1]), *rest)}')
            return True
    return False


def _rest_of_name(key: str, value: object, keys: Collection[str]) -> list[str]:
    """Return the unknown keys that lead from `key` down to a table of valid keys, or [] if there is none."""
    if not isinstance(value, dict) or key in keys or nearest_name(key, keys):
        return []
    if all(inner in keys for inner in value):
        return [key]
    for inner, inner_value in value.items():
        if rest := _rest_of_name(inner, inner_value, keys):
            return [key, *rest]
    return []
