"""The requests and answers of an iteration, taken apart so that `prediction.py` can search them for values.

An *iteration* is one pass through the user's scenario, such as "log in, order, pay", and each request in it is a step.
A request as a whole becomes one text, in which values can be replaced. The messages before it become named fields.
"""

import json
import re
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple
from urllib.parse import parse_qsl

from chaosctl.services.adapter.http.messages import RelayedRequest, Response

MAX_CHARS = 100_000
"""Only this much of a message is searched for values, and a longer request is not made."""

MAX_SPLIT_CHARS = 2000
"""Only this much of a field is split into words."""

MAX_PLAIN_BODY_CHARS = 200
"""Of a body without fields, this much counts as its one value."""

LOGIN_MARK = "\0"
"""Stands before a decoded login. No header has this character."""

_DELIMITED_WORD = re.compile(r"[^\s/?&=;,\"']+")
ALPHANUMERIC_WORD = re.compile(r"[A-Za-z0-9]+")

TIME = re.compile(
    r"(?:\d{4}-\d\d-\d\d.)?"  # An optional date: 2025-01-31T
    r"\d\d(?:(?::|%3A)\d\d){1,2}"  # 12:00 or 12:00:00. A URL has %3A for the colon.
    r"(\.\d*[1-9])?[.0]*Z?"  # An optional fraction, its trailing zeros, and the zone.
    r"|\b[12]\d{9}\b(\.\d*[1-9])?"  # Or else seconds since 1970, with an optional fraction.
)
"""Finds times, which we do not split into words, because the 17 of 12:17:00 could be mistaken for the ID 17.

The groups capture a fraction of a second other than zero. Without one, two times may well be equal by chance.
"""

_BASIC_LOGIN = re.compile(r"Basic ((?:[A-Za-z0-9+/]{4})+(?:[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?)")
_FIELDS_IN_TEXT = (
    re.compile(r'name="([^"]{1,100})"[^>]{0,300}?(?:value|content)="([^"]*)"'),
    re.compile(r'\b(href|action|filename)="([^"]{1,300})"'),
    re.compile(r'; name="([^"]{1,100})"\r\n\r\n(.{0,2000}?)\r\n--', re.DOTALL),
)
"""Patterns for the name and the value of a field in HTML or in a multipart body."""


class Transcript(NamedTuple):
    """What an iteration has sent and got so far, by the number of the step."""

    id: str
    exchanges: Mapping[int, tuple[RelayedRequest, Response | None]]
    addresses: Mapping[str, str] = {}
    """The address at which this iteration reaches each program, which appears in the Host header of its requests."""

    def request(self, step: int) -> RelayedRequest:
        request, _response = self.exchanges[step]
        return request


class MessageField(NamedTuple):
    """A field of a step's request or answer, from which a later request may take a value."""

    step: int
    is_answer: bool
    name: str


def as_text(request: RelayedRequest) -> str:
    headers = "".join(f"\n{name}: {_decoded_login(value)}" for name, value in request.headers.items())
    return f"{request.method} {request.target}{headers}\n\n{request.body.decode(errors='surrogateescape')}"


def as_request(text: str) -> RelayedRequest:
    head, _, body = text.partition("\n\n")
    first_line, *lines = head.split("\n")
    method, _, target = first_line.partition(" ")
    headers = {}
    for line in lines:
        name, _, value = line.partition(": ")
        headers[name] = _encoded_login(value)
    return RelayedRequest(method, target, headers, body.encode(errors="surrogateescape"))


def _decoded_login(header: str) -> str:
    """Return a header with its Basic login in plain text, because Base64 would hide the user's name."""
    login = _BASIC_LOGIN.fullmatch(header)
    if login is None:
        return header
    return LOGIN_MARK + b64decode(login[1]).decode(errors="surrogateescape")


def _encoded_login(header: str) -> str:
    if not header.startswith(LOGIN_MARK):
        return header
    login = header.removeprefix(LOGIN_MARK).encode(errors="surrogateescape")
    return f"Basic {b64encode(login).decode()}"


def values_before(transcript: Transcript, later: int) -> dict[MessageField, str]:
    """Return each field of the requests and answers before step `later`, and also each single word of those fields.

    The result is in the order of the messages, and each whole field follows its words.
    """
    fields = _all_fields(transcript)
    earlier = [field for field in fields if field.step < later]
    values: dict[MessageField, str] = {}
    for field in sorted(earlier, key=lambda each: (each.step, each.is_answer)):
        values |= _words_of(field, fields[field])
        values[field] = fields[field]
    return values


def _words_of(field: MessageField, value: str) -> dict[MessageField, str]:
    """Return each word of a value as a field of its own, because a scenario may use only a part of the value.

    Level 0 splits by delimiters, and level 1 by all punctuation. The names only have to be the same in each iteration.
    If the field "location#1" is "/orders/A-17", its words include:

        location#1[0.1]    "A-17"    the word at level 0 and position 1
        location#1[1.2]    "17"
    """
    text = TIME.sub(" ", value[:MAX_SPLIT_CHARS])
    words = {}
    for level, pattern in enumerate((_DELIMITED_WORD, ALPHANUMERIC_WORD)):
        for position, word in enumerate(pattern.findall(text)):
            words[field._replace(name=f"{field.name}[{level}.{position}]")] = word
    return words


def _all_fields(transcript: Transcript) -> dict[MessageField, str]:
    # The ID and the addresses of an iteration are known from its start, so they count as part of its first request.
    fields = {MessageField(0, is_answer=False, name="id"): transcript.id} | _sent_fields(transcript)
    for program, address in transcript.addresses.items():
        fields[MessageField(0, is_answer=False, name=f"{program} address")] = address
    return fields | _received_fields(transcript)


def _sent_fields(transcript: Transcript) -> dict[MessageField, str]:
    fields: dict[MessageField, str] = {}
    for step, (request, _response) in transcript.exchanges.items():
        path, _, query = request.target.partition("?")
        head = [("path", part) for part in path.split("/")]
        head += parse_qsl(query)
        head += [(name, _decoded_login(value)) for name, value in request.headers.items()]
        fields |= {MessageField(step, is_answer=False, name=name): value for name, value in _fields(head, request.body)}
    return fields


def _received_fields(transcript: Transcript) -> dict[MessageField, str]:
    fields: dict[MessageField, str] = {}
    for step, (_request, response) in transcript.exchanges.items():
        if not response:
            continue
        head = [(name.decode("latin-1"), value) for name, value in response.headers.items() if name != b"date"]
        # "sid=7; Path=/" gives ("sid", "sid=7"), whose value is what a client sends back.
        head += [(cookie.partition("=")[0], cookie.partition(";")[0]) for cookie in response.cookies]
        fields |= {MessageField(step, is_answer=True, name=name): value for name, value in _fields(head, response.body)}
    return fields


def _fields(head: list[tuple[str, str]], body: bytes) -> Iterator[tuple[str, str]]:
    """Yield the values of one message, each with a name of its own: "path#2" is the second one named "path"."""
    text = body[:MAX_CHARS].decode(errors="replace")
    try:
        in_body = list(_leaves(json.loads(text), "body"))
    except (ValueError, RecursionError):
        in_body = [field for pattern in _FIELDS_IN_TEXT for field in pattern.findall(text)]
        in_body = in_body or parse_qsl(text) or [("body", text[:MAX_PLAIN_BODY_CHARS])]
    seen: Counter[str] = Counter()
    for name, value in head + in_body:
        seen[name] += 1
        yield f"{name}#{seen[name]}", value


def _leaves(value: object, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, f"{path}.{key}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _leaves(item, f"{path}.{index}")
    else:
        yield path, str(value)
