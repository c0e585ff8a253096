"""Fills in `${NAME}` in *plain* texts, which chaosctl itself must understand, such as a folder or a duration.

All other texts of a file with services go to a program or a server, and may hold secrets. They keep their references
until the process that needs the value calls `masking.expand`, so that results never have it (credentials.py).
"""

import os
import re
from collections.abc import Collection, Iterator
from pathlib import PurePath
from typing import Any

from chaosctl.experiment.credentials import tables_with_secrets
from chaosctl.experiment.suggestions import nearest_name
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import TomlTable, children
from chaosctl.support.masking import REFERENCE
from chaosctl.support.user_code import is_user_file

PLAIN_KEYS = (
    *("folder", "kind", "ca_file", "start_timeout", "network", "after", "service", "times", "timeout"),
    *("at", "duration", "every"),
)
"""The keys of a service, a query, the workload and a fault that hold no secret."""

COMMAND_KEYS = ("start", "scenario")

SCRIPT_SUFFIXES = (".py", ".js", ".rb", ".pl", ".sh")


def fill_plain_variables(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Replace the references in the plain texts of a parsed file, in place. Raises BadInput if one is not set."""
    system = data.get("system")
    if not isinstance(system, dict) or not ("services" in system or "compose" in system):
        return
    earlier_error_count = len(diagnostics)
    for parent, path in list(_plain_texts(data, (), tables_with_secrets(data))):
        parent[path[-1]] = _filled(parent[path[-1]], path, diagnostics)
    if len(diagnostics) > earlier_error_count:  # A text such as "${TIMEOUT}" would cause further errors.
        diagnostics.raise_if_any()


def unset_variable_text(name: str) -> str:
    closest = nearest_name(name, list(os.environ))
    advice = f"Did you mean {closest}?" if closest else f"Set it, or write $${{{name}}} to pass the text on."
    return f"the environment variable {name} is not set. {advice}"


def _plain_texts(
    parent: Any, path: KeyPath, secret_tables: Collection[object], *, is_secret: bool = False
) -> Iterator[tuple[Any, KeyPath]]:
    """Yield the path of each plain text below `parent`, with the table or list that holds it."""
    is_secret |= any(parent is table for table in secret_tables)
    for key, value in children(parent):
        is_plain = not is_secret or _is_setting(parent, path, key) or _names_program(path, key, value)
        if not isinstance(value, str):
            yield from _plain_texts(value, (*path, key), secret_tables, is_secret=not is_plain)
        elif is_plain and key != "description":  # That is prose, which may mention a variable.
            yield parent, (*path, key)


def _is_setting(table: TomlTable, path: KeyPath, key: str | int) -> bool:
    """Return whether chaosctl itself reads this key of a table that may hold secrets."""
    match path:
        case ("system", "services", _) | ("workload",) | ("expect", _, _) | ("faults", _):
            # The options of the user's own description may be secrets. Those of a built-in server are choices.
            return key in PLAIN_KEYS or (key == "options" and not is_user_file(table.get("kind")))
    return False


def _names_program(path: KeyPath, index: str | int, word: object) -> bool:
    """Return whether a word is the program of a command, or its script. chaosctl looks for these files."""
    is_script = index == 1 and PurePath(str(word)).suffix in SCRIPT_SUFFIXES
    return bool(path) and path[-1] in COMMAND_KEYS and (index == 0 or is_script)


def _filled(text: str, path: KeyPath, diagnostics: Diagnostics) -> str:
    def value_of(reference: re.Match[str]) -> str:
        if reference["escaped"]:
            return reference[0]
        if reference["name"] not in os.environ:
            diagnostics.add(path, unset_variable_text(reference["name"]))
        return os.environ.get(reference["name"], reference[0])

    return REFERENCE.sub(value_of, text)
