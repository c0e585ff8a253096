"""`${NAME}` in an experiment file: where loading fills in a variable, and where it keeps or adds a reference to one.

Every run folder gets a copy of the experiment, and run folders are shared. So there are two kinds of texts:

- chaosctl itself must understand a *plain* text, such as a folder or a duration. Loading fills in its variables.
- Any other text goes to a program or a server, and may hold secrets. It keeps its references until the process that
  needs the value calls `masking.expand`. Loading also moves each literal secret to a variable:
  "postgresql://shop:hunter2@db" becomes "postgresql://shop:${...}@db".
"""

import os
import re
from collections.abc import Collection, Iterator
from pathlib import PurePath
from typing import Any

from chaosctl.experiment.services.placeholders import placeholders
from chaosctl.experiment.suggestions import nearest_name
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import TomlTable, children
from chaosctl.support import masking
from chaosctl.support.user_code import is_user_file

SECRET_TABLES = {"system": ("services", "environment"), "expect": ("effects", "pending")}
"""The tables that may hold secrets, by their parent. Command faults and a scenario may hold them too."""


def tables_with_secrets(data: TomlTable) -> list[TomlTable]:
    """Return the tables of a parsed file in which `${NAME}` has a meaning."""
    tables = []
    faults = data.get("faults")
    if isinstance(faults, list):
        tables += [fault for fault in faults if isinstance(fault, dict) and fault.get("kind") == "command"]
    if isinstance(workload := data.get("workload"), dict) and "scenario" in workload:
        tables.append(workload)
    for name, keys in SECRET_TABLES.items():
        parent = data.get(name)
        if isinstance(parent, dict):
            tables += [parent[key] for key in keys if isinstance(parent.get(key), dict)]
    return tables


# Plain texts.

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

    return masking.REFERENCE.sub(value_of, text)


# Literal secrets. In the patterns, the group `value` is the secret, and `name` is the word that announced it.

_KEYWORD = (
    r"(?P<name>password|passwd|(?<![a-z])pass|requirepass|passphrase|secret|token|credentials?|authorization|cookie"
    r"|(?<![a-z])auth|(?:api|access|secret|private|master)[-_]?key)"
)
"""The words that announce a secret. "pass" and "auth" must start a word, so "bypass" is none."""

_SCHEME = r"(?:(?:bearer|basic|token|apikey) +)?+"
"""The scheme of an Authorization header, which is not part of the secret.

`?+` never gives back what it has matched, so the word "Bearer" cannot become the start of the secret.
"""

SECRET_KEY = re.compile(rf"{_KEYWORD}$", re.IGNORECASE)
"""A key or an option whose whole value is a secret: `DB_PASSWORD`, `X-Api-Key`, `--token`."""

WHOLE_VALUE = re.compile(rf"{_SCHEME}(?P<value>.+)", re.IGNORECASE | re.DOTALL)
"""The secret in the value of a SECRET_KEY."""

EMBEDDED_SECRETS = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"^--?[\w.-]*{_KEYWORD}=(?P<value>.+)",  # --password=x
        rf"""{_KEYWORD}(?:=|: +|": *)["']?{_SCHEME}(?P<value>[^\s&;,"']+)""",  # ?token=x, a header, JSON
        r"://[^/:@\s]*:(?P<value>[^/@\s]+)@",  # postgresql://user:x@host
    )
]
"""Secrets inside a longer string. The group `value` is the secret."""

SETTING = re.compile(r"""\s*"?(?P<key>[\w.-]+)"?\s*[=:]\s*["'`]?(?P<value>[^\s"'`]+)["'`]?,?\s*$""")
"""A line of an INI, YAML, TOML or JSON file that sets a key to one word."""


def hide_secrets(data: TomlTable) -> None:
    """Replace the literal secrets in a parsed file by references, in place.

    Every variable that the file then refers to is registered for masking, which hides its value in chaosctl's output.
    """
    for table in tables_with_secrets(data):
        table.update(_with_references(table))
        for name in masking.references(table):
            masking.register(name)


def register_secrets_in(configuration: str) -> None:
    """Mask the literal secrets of a configuration file from now on. The program that reads them may print them."""
    for line in configuration.splitlines():
        setting = SETTING.match(line)
        value, key = setting.group("value", "key") if setting else (line, "")
        _with_references(value, key)


def _with_references(value: Any, key: str = "") -> Any:
    """Replace the secrets in a TOML value. `key` is its key, or in a list the option before it, such as `--token`."""
    if isinstance(value, dict):
        return {name: _with_references(item, name) for name, item in value.items()}
    if isinstance(value, list):
        items = []
        preceding_option = ""
        for item in value:
            # An option such as `--use-auth` or `--no-password` is a switch, and what follows it is not its value.
            is_long_option = str(item).startswith("--")
            items.append(_with_references(item, "" if is_long_option else preceding_option))
            takes_value = re.fullmatch(r"(?!--no-)-[\w.-]+", str(item))
            preceding_option = str(item) if takes_value else ""
        return items
    if isinstance(value, str):
        patterns = [WHOLE_VALUE] if SECRET_KEY.search(key) else EMBEDDED_SECRETS
        for pattern in patterns:
            value = pattern.sub(lambda match: _replace_secret(match, key), value)
    return value


def _replace_secret(match: re.Match[str], key: str) -> str:
    """Return the matched text with a reference instead of the secret.

    A template such as "${DB_PASSWORD}" or "{token}" stays as it is: it holds no secret, and is filled in later.
    """
    secret = match["value"]
    is_template = "${" in secret or "{{" in secret or any(placeholders(secret))
    fits_in_variable = "\0" not in secret
    if is_template or secret.lower() in masking.SWITCH_WORDS or not fits_in_variable:
        return match[0]

    name = match.groupdict().get("name") or key or "password"  # Only a label for the variable.
    reference = masking.store_in_environment(name, secret)
    prefix = match.string[match.start() : match.start("value")]
    suffix = match.string[match.end("value") : match.end()]
    return prefix + reference + suffix
