"""Operations of clients as HTTP requests, and what an answer says about the operation.

| answer                                              | a read or an audit | other operations |
| --------------------------------------------------- | ------------------ | ---------------- |
| 2xx                                                 | ok                 | ok               |
| 307, 308                                            | the same request there, up to 5 times, then fail |  |
| 4xx but 408; a status in `refused`; no connection   | fail               | fail             |
| 5xx, 408, another 3xx; no answer; connection broken | fail               | indeterminate    |

The operation decides and not the method, for a GET may change something. Nothing is sent twice.
"""

import json
import re
import select
import threading
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import quote, urljoin, urlsplit

import msgspec

from chaosctl.experiment.placeholders import FIELD
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Refused

FILE = "service.json"
"""The instructions for a node's adapter, beside the node's data folder."""

HARMLESS = ("read", "audit")
"""Operations that change nothing: whatever went wrong, they failed."""

ANSWERED = (*HARMLESS, "dequeue", "acquire", "txn")
"""Operations whose answer has a value."""

MISTAKEN = frozenset({400, 401, 403, 404, 405, 406, 410, 411, 415, 422})
"""Statuses that no correct request gets from a service: the file is wrong, or the service is."""

RULES = {"cas": (400, 404, 422), "transfer": (400, 422), "release": (400, 403, 404, 410, 422)}
"""Operations that a service may refuse so by its own rules: another value, no cover, another owner."""

FORWARDED = (307, 308)
MOST_FORWARDS = 5

MOST_KEYS = 10**6
"""A run uses fewer keys."""

LONGEST_ANSWER = 1 << 24
"""Bytes: no answer is longer."""

LONGEST_TEXT = 150
"""Of an answer that is an error so many characters are reported."""


class Instruction(msgspec.Struct):
    """One operation as an HTTP request: `method` and `path`, and how to read the answer (see `Request` of the file)."""

    method: str
    path: str
    body: Any = None
    answer: str = ""
    missing: int | None = None
    refused: list[int] = []


class Instructions(msgspec.Struct, tag="service"):
    """How to start and use the service of one node. `ports` are those at which the program listens.

    `namespaces` are paths of those to which the node belongs, where it has a network of its own.

    `outside` says under which address other nodes find a node that listens at an address: a program that sends a client
    to another node may name either. `run` is 0 for a service that began with the run. Another one may still have what
    an earlier run wrote: this number makes keys new.
    """

    start: list[str]
    environment: dict[str, str]
    ready: str
    start_timeout: float
    timeout: float
    headers: dict[str, str]
    operations: dict[str, Instruction]
    ports: list[int]
    outside: dict[str, str]
    run: int = 0
    namespaces: list[str] = []


class Doubtful(Exception):
    """Nobody knows whether the operation was done."""


class Requests:
    """Sends operations to one node's service. Each thread keeps its connections."""

    def __init__(self, instructions: Instructions) -> None:
        self._instructions = instructions
        self._here = "http://" + urlsplit(instructions.ready).netloc
        self._local = threading.local()
        self.environment = instructions.environment

    def commands(self) -> list[list[str]]:
        """Return the command that starts the service; none for one that already runs."""
        return [self._instructions.start] if self._instructions.start else []

    def is_ready(self) -> str:
        """Return why the service is not ready; empty where it is."""
        try:
            status, text, _ = self._send("GET", self._instructions.ready, None)
        except (Refused, Doubtful) as error:
            return str(error)
        return "" if status == 200 else f"GET {self._instructions.ready}: status {status}{_shown(text)}"

    def do(self, operation: dict[str, Any]) -> Any:
        """Return the value that the service answered; raises Refused or Doubtful."""
        name = operation["type"]
        instruction = self._instructions.operations.get(name)
        if instruction is None:
            raise Refused(f"[system.service.operations] has no {name}", ErrorCode.NOT_SUPPORTED)
        if self._instructions.run and "key" in operation:
            operation = operation | {"key": _new_key(operation["key"], self._instructions.run)}
        path = FIELD.sub(lambda match: quote(str(operation[match[1]]), safe=""), instruction.path)
        method, url, body = instruction.method.upper(), self._here + path, _body(instruction.body, operation)
        for _ in range(MOST_FORWARDS + 1):
            status, text, location = self._send(method, url, body)
            if status not in FORWARDED or location is None:
                return _value(name, instruction, status, text, f"{method} {path}")
            url = self._from_here(urljoin(url, location))
        raise Refused(f"{method} {path}: more than {MOST_FORWARDS} redirects")

    def _from_here(self, url: str) -> str:
        """Return an address as other nodes must use it: a connection past the runner would pass partitions."""
        place = urlsplit(url)
        return place._replace(netloc=self._instructions.outside.get(place.netloc, place.netloc)).geturl()

    def _send(self, method: str, url: str, body: bytes | None) -> tuple[int, bytes, str | None]:
        """Return status, text and location of an answer. Raises Refused if nothing was sent, else Doubtful."""
        place = urlsplit(url)
        connections = self._local.__dict__.setdefault("connections", {})
        connection = connections.pop(place.netloc, None)
        if connection is None or _is_closed(connection):
            connection = HTTPConnection(place.netloc, timeout=self._instructions.timeout)
            try:
                connection.connect()
            except (OSError, HTTPException) as error:
                raise Refused(f"no connection to {place.netloc}: {error}") from error
        headers = ({"Content-Type": "application/json"} if body is not None else {}) | self._instructions.headers
        try:
            connection.request(method, url.removeprefix(f"http://{place.netloc}") or "/", body, headers)
            answer = connection.getresponse()
            text = answer.read(LONGEST_ANSWER)
        except (OSError, HTTPException, ValueError) as error:
            connection.close()
            raise Doubtful(f"{method} {url}: {type(error).__name__} {error}".strip()) from error
        if answer.isclosed():
            connections[place.netloc] = connection
        else:
            connection.close()
        return answer.status, text, answer.headers.get("Location")


def _new_key(key: int | str, run: int) -> int | str:
    """Return a key that no other run has; 3 becomes 482913375000003, for instance."""
    return run * MOST_KEYS + key if isinstance(key, int) else f"{key}-{run}"


def _is_closed(connection: HTTPConnection) -> bool:
    """Return whether the service has closed a connection that we kept: a request on it would be in doubt."""
    return connection.sock is None or bool(select.select([connection.sock], [], [], 0)[0])


def _body(template: Any, operation: dict[str, Any]) -> bytes | None:
    """Return the body of a request: a text as it is, everything else as JSON."""
    if template is None:
        return None
    filled = _filled(template, operation)
    is_text = isinstance(template, str) and not FIELD.fullmatch(template)
    return (filled if is_text else json.dumps(filled)).encode()


def _filled(template: Any, operation: dict[str, Any]) -> Any:
    """Return a template with the operation's fields. A field that stands alone keeps its type."""
    if isinstance(template, dict):
        return {key: _filled(value, operation) for key, value in template.items()}
    if isinstance(template, list):
        return [_filled(value, operation) for value in template]
    if not isinstance(template, str):
        return template
    alone = FIELD.fullmatch(template)
    return operation[alone[1]] if alone else FIELD.sub(lambda match: str(operation[match[1]]), template)


def _value(name: str, instruction: Instruction, status: int, text: bytes, request: str) -> Any:
    """Return what an answer says; raises Refused or Doubtful."""
    said = f"{request}: status {status}{_shown(text)}"
    if status == instruction.missing and name == "dequeue":
        return None
    if status == instruction.missing:
        raise Refused(said, ErrorCode.KEY_DOES_NOT_EXIST)
    if 200 <= status < 300:
        return _found(name, instruction.answer, text, request)
    if status in instruction.refused:
        raise Refused(said)
    if 400 <= status < 500 and status != 408:
        if status in MISTAKEN and status not in RULES.get(name, ()):
            raise Refused(said, ErrorCode.NOT_SUPPORTED)
        raise Refused(said, ErrorCode.TEMPORARILY_UNAVAILABLE if status == 429 else ErrorCode.PRECONDITION_FAILED)
    raise Doubtful(said)


def _found(name: str, where: str, text: bytes, request: str) -> Any:
    """Return the value in an answer of success; the rest of an answer to a change means nothing."""
    if name not in ANSWERED:
        return None
    try:
        value = json.loads(text) if text else None
    except ValueError:
        value = text.decode(errors="replace").strip()
    for word in where.split(".") if where else ():
        if not isinstance(value, dict) or word not in value:
            said = f'{request}: the answer has no "{where}":{_shown(text)}'
            raise Refused(said, ErrorCode.NOT_SUPPORTED) if name in HARMLESS else Doubtful(said)
        value = value[word]
    if isinstance(value, str) and re.fullmatch(r"-?[0-9]{1,18}", value):
        return int(value)  # Many services keep text.
    return value


def _shown(text: bytes) -> str:
    """Return the start of an answer after a blank; nothing where it is empty."""
    return f" {text[:LONGEST_TEXT].decode(errors='replace')!r}" if text else ""
