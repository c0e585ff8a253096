"""Finds the secrets of an experiment file: each `${NAME}`, and passwords and tokens that are written out.

Those that are written out move to the environment while the file is loaded. So no loaded experiment holds a secret.
"""

import re
from typing import Any

from chaosctl import masking
from chaosctl.experiment.placeholders import placeholders

_NAME = (
    r"(?P<name>password|passwd|(?<![a-z])pass|requirepass|passphrase|secret|token|credentials?|authorization|cookie"
    r"|(?<![a-z])auth|(?:api|access|secret|private|master)[-_]?key)"
)
_SCHEME = r"(?:(?:bearer|basic|token|apikey) +)?+"

SECRET_KEY = re.compile(rf"{_NAME}$", re.IGNORECASE)
"""A key or an option whose whole value is a secret: `DB_PASSWORD`, `X-Api-Key`, `--token`."""

WHOLE_VALUE = re.compile(rf"{_SCHEME}(?P<value>.+)", re.IGNORECASE | re.DOTALL)

IN_TEXT = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        rf"^--?[\w.-]*{_NAME}=(?P<value>.+)",  # --password=x
        rf"""{_NAME}(?:=|: +|": *)["']?{_SCHEME}(?P<value>[^\s&;,"']+)""",  # ?token=x, a header, JSON
        r"://[^/:@\s]*:(?P<value>[^/@\s]+)@",  # postgresql://user:x@host
    )
]


def hide_secrets(data: dict[str, Any]) -> None:
    """Replace the secrets in a parsed file's service and command faults by references, and have all of them masked."""
    for table in tables_with_secrets(data):
        table.update(_hidden(table))
        for name in masking.references(table):
            masking.register(name)


def tables_with_secrets(data: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the tables of a parsed file in which `${NAME}` has a meaning."""
    system, faults = data.get("system"), data.get("faults")
    service = system.get("service") if isinstance(system, dict) else None
    commands = [fault for fault in faults if isinstance(fault, dict)] if isinstance(faults, list) else []
    return [fault for fault in commands if fault.get("kind") == "command"] + (
        [service] if isinstance(service, dict) else []
    )


def _hidden(value: Any, key: str = "") -> Any:
    if isinstance(value, dict):
        return {name: _hidden(item, name) for name, item in value.items()}
    if isinstance(value, list):
        before = ["", *map(str, value)]
        return [
            _hidden(item, word if re.fullmatch(r"-[\w.-]+", word) else "")
            for word, item in zip(before, value, strict=False)
        ]
    if isinstance(value, str):
        for pattern in [WHOLE_VALUE] if SECRET_KEY.search(key) else IN_TEXT:
            value = pattern.sub(lambda match: _with_reference(match, key), value)
    return value


def _with_reference(match: re.Match[str], key: str) -> str:
    secret = match["value"]
    if "${" in secret or "{{" in secret or "\0" in secret or any(placeholders(secret)):
        return match[0]
    reference = masking.store(match.groupdict().get("name") or key or "password", secret)
    return (
        match.string[match.start() : match.start("value")] + reference + match.string[match.end("value") : match.end()]
    )
