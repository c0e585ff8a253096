"""Placeholders of a service: `{data}`, `{listen:8080}`, `{key}` or `{value|base64}`.

The commands and HTTP requests of a service are *templates*: TOML values whose strings may hold placeholders. The
validation looks for unknown ones. The adapter fills them in:

    fill({"path": "/kv/{key}", "body": "{value}"}, {"key": 7, "value": 3}) == {"path": "/kv/7", "body": 3}

`{n1:8080}` is the address of one node, and `{db:5432}` that of a service. `{{word}}` stands for the text `{word}`.

A configuration file, as in `files = { "app.ini" = "app.ini.in" }`, is a template too. But it has braces of its own, as
in the log format "{asctime} {message}". So there, only a word with a port, such as `{db:5432}`, and the words of a
node, such as `{data}`, are placeholders.

Every adapter process imports this module, so it must stay quick to import.
"""

import json
import re
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from chaosctl.support.masking import REFERENCE, expand

PlaceholderValues = Mapping[str, object]
"""The value of each placeholder by its name, such as "key" or "listen:8080"."""

ADDRESS_WORDS = ("listen", "port", "self", "peer", "peers", "members")
"""The addresses of a node and its peers. They need a port, as in `{listen:8080}`."""

PROPERTY_WORDS = ("data", "name", "number")
"""The other properties of a node."""

PID = "pid"
"""The process of a node's program. Only the `run` of an action has it."""

HOST = "host"
"""The host of a node's endpoint. Only a `command` fault has it."""

COOKIE = "cookie"
"""`{cookie:csrftoken}` is the value of a cookie. Only the headers and the body of a request have it."""

PAGE = "page"
"""The number of a page. Only a request for a list has it."""

OFFSET = "offset"
"""How many items of a list come before a page."""

PAGING_WORDS = (PAGE, OFFSET)

BASE64 = "base64"
"""`{value|base64}` is the value in Base64."""

TEXT = "text"
"""`{value|text}` is the value as text, also in JSON: "2" where `{value}` is the number 2."""

PORT_ONLY = "port"
"""`{db:5432|port}` is an address without its host."""

HOST_ONLY = "host"
"""`{self:8080|host}` is an address without its port."""

ADDRESS_PARTS = (HOST_ONLY, PORT_ONLY)

_NAME = r"[A-Za-z_.][\w.-]*"
_ESCAPABLE = rf"\{{\w+(?:-[0-9]+:|:{_NAME})?[\w:|]*\}}"

_PLACEHOLDER = re.compile(
    rf"\{{(?P<escaped>{_ESCAPABLE})\}}"  # {{word}}
    r"|(?<!\$)\{"  # ${NAME} is an environment variable.
    r"(?P<name>(?P<word>[A-Za-z_]\w*(?:-[0-9]+(?=:))?)"  # A node may be called api-1.
    rf"(?::(?P<port>[0-9]+)|(?<=\{{{COOKIE}):(?P<cookie>{_NAME}))?)"
    r"(?:\|(?P<encoding>\w+))?\}"
)

_LOOKALIKE = re.compile(rf"\{{{_ESCAPABLE}\}}|(?<!\$)\{{(?P<word>[A-Za-z_]\w*):{_NAME}(?:\|\w+)?\}}")


def placeholders(template: object) -> Iterator[re.Match[str]]:
    """Yield the placeholders in a TOML value, as matches with five groups.

    In `{db:5432|port}`, `word` is "db", `port` is "5432", `name` is "db:5432", and `encoding` is "port".
    In `{cookie:sid}`, `cookie` is "sid".
    """
    if isinstance(template, str):
        yield from (match for match in _PLACEHOLDER.finditer(template) if match["name"])
    elif isinstance(template, dict | list):
        items = template.values() if isinstance(template, dict) else template
        for item in items:
            yield from placeholders(item)


def lookalikes(text: str) -> Iterator[re.Match[str]]:
    """Yield what has the form of `{cookie:sid}` with another `word`, such as `{header:Date}`. Nothing fills it in."""
    return (match for match in _LOOKALIKE.finditer(text) if match["word"] not in (None, COOKIE))


def cookie_names(template: object) -> list[str]:
    """Return the names of the cookies whose values a TOML value uses."""
    return [match["cookie"] for match in placeholders(template) if match["cookie"]]


def paging_words(template: object) -> list[str]:
    """Return those of `PAGING_WORDS` that a TOML value uses as placeholders."""
    names = {match["name"] for match in placeholders(template)}
    return [word for word in PAGING_WORDS if word in names]


def node_placeholders(template: object) -> Iterator[re.Match[str]]:
    """Yield those that can only mean a node or a service, unlike the braces in `awk {print}`."""
    words = (*ADDRESS_WORDS, *PROPERTY_WORDS, PID, HOST)
    return (match for match in placeholders(template) if match["port"] or match["word"] in words)


def fill_text(template: str, values: PlaceholderValues, escape: Callable[[str], str] = str) -> str:
    """Return a text with the values in place of their placeholders. A placeholder without a value stays.

    `escape` is applied to each value, for example to quote it for a URL.
    """

    def replace(match: re.Match[str]) -> str:
        if match["escaped"]:
            return match["escaped"]
        if match["name"] not in values:
            return match[0]
        text = as_text(values[match["name"]])
        if match["encoding"] in ADDRESS_PARTS:  # `{peers:8080}` has several addresses.
            addresses = (address.rpartition(":") for address in text.split(","))
            return ",".join(host if match["encoding"] == HOST_ONLY else port for host, _, port in addresses)
        if match["encoding"] == BASE64:
            text = b64encode(text.encode()).decode()
        return escape(text)

    return _PLACEHOLDER.sub(replace, template)


def fill(template: Any, values: PlaceholderValues) -> Any:
    """Return a TOML value with its placeholders filled in. One that stands alone keeps the type of its value."""
    if isinstance(template, dict):
        return {key: fill(item, values) for key, item in template.items()}
    if isinstance(template, list):
        return [fill(item, values) for item in template]
    if not isinstance(template, str):
        return template
    if stands_alone(template, values) and template[1:-1] in values:
        return values[template[1:-1]]
    return fill_text(template, values)


def as_literal(text: str) -> str:
    """Return the template that stands for exactly this text: "{key}" becomes "{{key}}"."""
    return re.sub(_ESCAPABLE, r"{\g<0>}", text)


def stands_alone(template: str, values: PlaceholderValues) -> bool:
    """Return whether a text is one placeholder and nothing else: "{value}" or "{value|text}", but no other encoding."""
    return template.startswith("{") and template.endswith("}") and template[1:-1].removesuffix(f"|{TEXT}") in values


def as_text(value: object) -> str:
    """Return a text as it is, and any other value as JSON."""
    if type(value) is int:  # A shortcut for the most common case: json.dumps is much slower.
        return str(value)
    return value if isinstance(value, str) else json.dumps(value)


# Configuration files.

_BRACES = re.compile(r"\$?\$\{\w+\}|\{\{\w+(?:-[0-9]+:)?[\w:|]*\}\}|\{\w+(?:-[0-9]+:)?[\w:|]*\}")
"""What may be ours in a configuration file: `${NAME}`, `{word}`, and their escaped forms `$${NAME}` and `{{word}}`."""


def read_template(path: str) -> str:
    """Return the text of a template, with its line ends and any bytes that are not UTF-8. Raises OSError."""
    return Path(path).read_bytes().decode(errors="surrogateescape")


def words_to_fill(text: str) -> Iterator[re.Match[str]]:
    """Yield the placeholders and variables of a template, and those that are escaped."""
    return (match for match in _BRACES.finditer(text) if _is_ours(match[0]))


def write_filled(template: str, target: Path, values: PlaceholderValues) -> None:
    """Write a template with its values. A file of an earlier start stays, because the program may have added to it."""
    if target.exists():
        return

    def fill(braces: re.Match[str]) -> str:
        return str(expand(fill_text(braces[0], values))) if _is_ours(braces[0]) else braces[0]

    text = _BRACES.sub(fill, read_template(template))
    target.parent.mkdir(parents=True, exist_ok=True)
    target.touch(mode=0o600)
    target.write_bytes(text.encode(errors="surrogateescape"))


def _is_ours(braces: str) -> bool:
    if reference := REFERENCE.fullmatch(braces):
        return reference["name"].isupper()  # `${host}` is a variable of the program itself.
    unescaped = braces[1:-1] if braces.startswith("{{") else braces
    return any(match["port"] or match["word"] in (*ADDRESS_WORDS, *PROPERTY_WORDS) for match in placeholders(unescaped))
