"""Keeps secrets out of results.

A secret lives in an environment variable, which all processes of a run inherit. Experiments and the files made from
them hold only the reference `${NAME}`. The process that needs the value calls `expand`. What comes back from a user's
programs passes `mask`, which puts the reference in place of the value:

    expand("Bearer ${TOKEN}")           -> "Bearer hunter22"
    mask("invalid token: hunter22")     -> "invalid token: ${TOKEN}"
"""

import json
import os
import re
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from html import escape
from typing import Any, NamedTuple
from urllib.parse import quote, quote_plus

from chaosctl.support.errors import FATAL_PREFIX

REFERENCE = re.compile(r"(?P<escaped>\$)?\$\{(?P<name>[A-Za-z_]\w*)\}")
"""`${NAME}`. `$${NAME}` stands for that text itself."""

SECRETS_VARIABLE = "CHAOSCTL_SECRETS"
"""The environment variable that names all variables with secrets, separated by spaces."""

MIN_SECRET_BYTES = 4
"""A shorter value, such as `1`, occurs in every log by chance."""

MIN_PREFIX_BYTES = 12
"""A program may truncate a text in the middle of a secret. We mask what is left if it has at least this length."""

NEVER_MASKED = f"{FATAL_PREFIX} append".encode()
"""A secret that is a substring of this text is not masked.

chaosctl reads masked output itself: it looks for `FATAL_PREFIX` in logs, and for the operation "append" in
transactions. If a test password were "chaosctl", masking it would change that prefix, and we would not find it.
"""

SWITCH_WORDS = ("true", "false", "yes", "no", "on", "off", "none", "null", "enabled", "disabled", "required")
"""Values that switch something, as in `--must-change-password=false`. They are no secrets, and every log has them."""

MAX_LINE_BYTES = 1 << 20
"""`LogMask` buffers at most this much of a line."""


def register(variable: str) -> None:
    """Mask the value of a variable from now on, in this process and in those that it starts."""
    variables = _secret_variables()
    if variable not in variables:
        os.environ[SECRETS_VARIABLE] = " ".join([*variables, variable])


def store_in_environment(label: str, value: str) -> str:
    """Put a secret into an environment variable of its own, `register` that, and return the reference."""
    stem = "CHAOSCTL_SECRET_" + re.sub(r"[^A-Z0-9]+", "_", label.upper()).strip("_")
    name = stem
    number = 1
    while name in os.environ and os.environ[name] != value:  # Another secret with the same label has this name.
        number += 1
        name = f"{stem}_{number}"
    os.environ[name] = value
    register(name)
    return f"${{{name}}}"


def references(value: Any) -> list[str]:
    """Return the variables that the texts in a JSON value refer to."""
    return [match["name"] for match in REFERENCE.finditer(json.dumps(value, default=str)) if not match["escaped"]]


def expand(value: Any, quote_secret: Callable[[str], str] = str, variables: Mapping[str, str] | None = None) -> Any:
    """Return a JSON value with the secrets in place of their references. `variables` replaces the environment."""

    def replace(match: re.Match[str]) -> str:
        reference = match[0]
        if match["escaped"]:
            return reference.removeprefix("$")
        return quote_secret((variables or os.environ).get(match["name"], reference))

    return _map_texts(value, lambda text: REFERENCE.sub(replace, text))


def mask(value: Any) -> Any:
    """Return a JSON value with references in place of the secrets in its texts."""
    if SECRETS_VARIABLE not in os.environ:
        return value
    return _map_texts(value, lambda text: mask_bytes(text.encode(errors="replace")).decode(errors="replace"))


def mask_bytes(data: bytes, replacement: bytes = b"") -> bytes:
    """Return data with `replacement` in place of each secret, or by default with its reference."""
    masked = bytearray()
    position = 0
    for start, end, variable in _find_secrets(data):
        if end <= position:
            continue  # This secret lies inside one that is already masked.
        masked += data[position:start]  # Empty if this secret overlaps the previous one.
        masked += replacement or f"${{{variable}}}".encode()
        position = end
    return bytes(masked) + data[position:]


class LogMask:
    """Masks a stream line by line, because a secret may arrive in two reads."""

    def __init__(self) -> None:
        self._unfinished = b""

    def feed(self, data: bytes) -> bytes:
        """Return the complete lines, masked, and buffer the rest."""
        if SECRETS_VARIABLE not in os.environ:
            return data
        lines, newline, self._unfinished = (self._unfinished + data).rpartition(b"\n")
        masked = mask_bytes(lines + newline)
        if len(self._unfinished) > MAX_LINE_BYTES:
            masked += self.flush()
        return masked

    def flush(self) -> bytes:
        """Return the unfinished line."""
        rest, self._unfinished = self._unfinished, b""
        return mask_bytes(rest)


class _SecretMatch(NamedTuple):
    start: int
    end: int
    variable: str


def _secret_variables() -> list[str]:
    return os.environ.get(SECRETS_VARIABLE, "").split()


def _find_secrets(data: bytes) -> list[_SecretMatch]:
    """Find whole and truncated secrets, from left to right. At the same offset, the longest comes first."""
    secrets = tuple((name, os.environ.get(name, "")) for name in _secret_variables())
    matches = []
    for spelling, variable in _spellings(secrets).items():
        prefix = spelling[:MIN_PREFIX_BYTES]
        start = data.find(prefix)
        while start >= 0:
            matched = os.path.commonprefix([spelling, data[start : start + len(spelling)]])  # noqa: RUF071 - no paths.
            matches.append(_SecretMatch(start, start + len(matched), variable))
            start = data.find(prefix, start + 1)
    return sorted(matches, key=lambda match: (match.start, -match.end))


@lru_cache(maxsize=1)
def _spellings(secrets: tuple[tuple[str, str], ...]) -> dict[bytes, str]:
    """Return each way in which a secret may be written, with its variable."""
    spellings: dict[bytes, str] = {}
    for name, value in secrets:
        for line in value.splitlines():  # Logs are masked line by line.
            spellings |= dict.fromkeys(_encodings(line.strip()), name)
    return {
        spelling: name
        for spelling, name in spellings.items()
        if len(spelling) >= MIN_SECRET_BYTES and spelling not in NEVER_MASKED
    }


def _encodings(text: str) -> Iterator[bytes]:
    """Yield the text as it may appear in logs: plain, escaped for JSON, Python, HTML or URLs, and in base64."""
    raw = os.fsencode(text)
    if len(raw) < MIN_SECRET_BYTES or text.lower() in SWITCH_WORDS:
        return
    in_json = json.dumps(text)[1:-1]  # This slice and those below remove the quotes.
    escaped = (
        in_json,
        in_json.replace("/", "\\/"),  # Some JSON encoders also escape slashes.
        repr(in_json)[1:-1],  # A JSON text that Python has printed.
        repr(text)[1:-1],
        repr(raw)[2:-1],
        escape(text),
    )
    in_urls = (quote(raw), quote(raw, safe=""), quote_plus(raw))
    yield from map(os.fsencode, (text, *escaped, *in_urls))
    yield from _base64_fragments(raw)


def _base64_fragments(secret: bytes) -> Iterator[bytes]:
    """Yield the three ways in which a secret can appear inside a longer base64 text, as in Basic authentication.

    Base64 turns 3 bytes into 4 characters, so the result depends on the offset modulo 3. We drop the characters at
    either end that share bits with neighbouring bytes.
    """
    for offset in range(3):
        start = (offset * 4 + 2) // 3  # Rounds up.
        end = (offset + len(secret)) * 4 // 3
        yield b64encode(bytes(offset) + secret)[start:end]


def _map_texts(value: Any, change: Callable[[str], str]) -> Any:
    """Return a JSON value with `change` applied to each of its strings, including the keys of objects."""
    if isinstance(value, dict):
        return {_map_texts(key, change): _map_texts(item, change) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_map_texts(item, change) for item in value]
    return change(value) if isinstance(value, str) else value
