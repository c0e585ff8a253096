"""The system that `[system.service]` describes in TOML: a program whose operations are HTTP requests.

| answer                                                          | the operation          |
| --------------------------------------------------------------- | ---------------------- |
| 2xx                                                             | succeeded              |
| 307, 308                                                        | goes to `Location`     |
| 2xx without `success`; 4xx but 408; `refused`; no connection    | failed                 |
| 5xx, 408, another 3xx; no answer, or an incomplete one          | is indeterminate       |

No request is ever repeated, not even a GET: it may change something.
"""

import json
import threading
from collections.abc import Callable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, ClassVar
from urllib.parse import quote, urljoin, urlsplit
from uuid import uuid4

import msgspec

from chaosctl.adapter.expectation import Expectation
from chaosctl.adapter.http_client import HttpClient, Response
from chaosctl.adapter.json_paths import ABSENT, find, parse, suggest
from chaosctl.experiment.placeholders import as_text, fill, fill_text, placeholders, stands_alone
from chaosctl.masking import mask_bytes
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import READ_ONLY, VALUE_FIELDS, Indeterminate, Node, Options, Refused, System
from chaosctl.text import as_sentence

BAD_REQUEST = frozenset({400, 401, 403, 404, 405, 406, 410, 411, 415, 422})
"""Statuses that a correct request does not get: the file is wrong, or the service is."""

CONDITIONAL = {"cas": (400, 404, 422), "transfer": (400, 422), "release": (400, 403, 404, 410, 422), "acquire": ()}
"""Operations that a healthy service may refuse, with the statuses of BAD_REQUEST that can mean this."""

UNAUTHORIZED = (401, 403)

REDIRECTS = (307, 308)
"""The redirects that keep method and body."""

MAX_REDIRECTS = 5
MAX_KEYS = 10**6
MAX_SHOWN_CHARACTERS = 300

MIN_SECRET_CHARACTERS = 4
"""A shorter cookie is a setting. To mask it would make messages unreadable."""


class Request(msgspec.Struct, frozen=True):
    """The template of a request, and how to read its answer. `experiment.model.Request` explains the fields."""

    method: str
    path: str
    body: Any = None
    headers: dict[str, str] = {}
    answer: str = ""
    missing: int | str | None = None
    refused: list[int] = []
    success: Any = None
    same: list[str] = []


class HttpOptions(Options, frozen=True):
    """The keys of `experiment.model.Service` for one node, and what the runner adds."""

    ready: str
    operations: dict[str, Request]
    start: list[str] = []
    folder: str | None = None
    environment: dict[str, str] = {}
    member: str = "{address}"
    headers: dict[str, str] = {}
    login: Request | None = None
    leader: Request | None = None
    ca_file: str | None = None
    tls_name: str | None = None
    proxies: dict[str, str] = {}
    """For each address at which another node listens, the address through which faults apply."""
    key_prefix: int = 0
    """Makes keys new for a service that may still have those of an earlier run."""


class HttpService(System):
    """One node of the user's HTTP service."""

    Options = HttpOptions
    max_clients: ClassVar[int] = 1024
    options: HttpOptions

    def __init__(self, node: Node, options: HttpOptions, timeout: float) -> None:
        super().__init__(node, options, timeout)
        self._values = self._node_values()
        self.environment = {name: fill_text(text, self._values) for name, text in options.environment.items()}
        self.working_folder = options.folder and fill_text(options.folder, self._values)
        self._ready_url = fill_text(options.ready, self._values)
        self._origin = "{0.scheme}://{0.netloc}".format(urlsplit(self._ready_url))
        self._client = HttpClient(timeout, options.ca_file, options.tls_name)
        self._login_lock = threading.Lock()
        self._token: str | None = None
        self._all_tokens: frozenset[str] = frozenset()

    def start(self) -> list[list[str]]:
        """Return the command of the service; none if it already runs."""
        command = []
        for word in self.options.start:
            if any(match["word"] == "peer" for match in placeholders(word)):
                command += self._repeat_for_peers(word)
            else:
                command.append(fill_text(word, self._values))
        return [command] if command else []

    def connect(self) -> HttpClient:
        """Return the client that all threads share, with its cookies."""
        return self._client

    def is_ready(self, client: HttpClient) -> bool:
        """Return True if `ready` answers 2xx. Raises Refused with any other answer."""
        response = client.send("GET", self._ready_url, self._headers({}, self._values))
        if response.status in UNAUTHORIZED and self.options.login:
            response = client.send("GET", self._ready_url, self._headers({}, self._values | self._log_in(client)))
        client.close()  # A single-threaded server must be free for its peers, which may still be starting.
        if not response.is_2xx:
            raise Refused(f"GET {self._ready_url}: {self._describe(response)}")
        return True

    def term_led(self, client: HttpClient) -> int | None:
        """Return the term if the `leader` request succeeds at this node; 0 if the service has no terms."""
        request = self.options.leader
        assert request is not None, "the driver asks only a service that tells who leads"
        values = self._values | self._log_in(client)
        response = self._send(client, request, values, max_redirects=0)  # A follower may redirect to the leader.
        document = parse(response.body)
        if not response.is_2xx or not _is_success(request, document, values):
            return None
        term = find(document, request.answer) if request.answer else 0
        return term if isinstance(term, int) else None

    def method_for(self, operation: dict[str, Any]) -> tuple[Callable[..., Any], list[Any]]:
        """Return the one method that sends all operations."""
        return self._perform, [operation]

    def _perform(self, client: HttpClient, operation: dict[str, Any]) -> Any:
        """Like `_exchange`. In the preflight, an error also says what to correct in the experiment file."""
        try:
            return self._exchange(client, operation)
        except _Mismatch as mismatch:
            if (preflight := operation.get("preflight")) is None:
                raise
            raise Refused(mismatch.explain(preflight.get("after", "")), mismatch.code) from mismatch

    def _exchange(self, client: HttpClient, operation: dict[str, Any]) -> Any:
        """Send an operation and return its value. Raises Refused or Indeterminate, as in the table above."""
        name, preflight = operation["type"], operation.get("preflight")
        if name not in self.options.operations:
            raise _Mismatch(name, f"[system.service.operations] has no {name}")
        request = self.options.operations[name]
        values = self._operation_values(client, operation)
        response = self._send(client, request, values)
        summary = f"{request.method} {_path(request, values)}: {self._describe(response)}"
        document = parse(response.body)

        if response.status == request.missing:
            value, is_missing = None, True
        elif response.status == HTTPStatus.UNAUTHORIZED and self.options.login and preflight is None:
            raise Refused(summary)  # The login has expired.
        else:
            _check_status(name, request, response.status, summary)
            _check_success(name, request, document, values, summary)
            value = find(document, request.answer) if name in VALUE_FIELDS else None
            is_missing = value is ABSENT and request.missing == "absent"
            if is_missing:
                value = None

        if preflight:
            _check_preflight(name, request, document, value, summary, msgspec.convert(preflight, Expectation))
        if is_missing and name != "dequeue":  # An empty queue is no error.
            raise Refused(summary, ErrorCode.KEY_DOES_NOT_EXIST)
        if value is ABSENT:
            why = f'{summary} has no "{request.answer}"'
            raise _Mismatch(name, why) if name in READ_ONLY else Indeterminate(why)
        return value

    def _operation_values(self, client: HttpClient, operation: dict[str, Any]) -> dict[str, Any]:
        """Return the values of all placeholders in the request of an operation."""
        values = self._values | self._log_in(client) | {"id": str(uuid4())} | operation
        prefix, key = self.options.key_prefix, operation.get("key")
        if prefix and key is not None:
            values["key"] = prefix * MAX_KEYS + key if isinstance(key, int) else f"{key}-{prefix}"
        return values

    def _send_checked(self, client: HttpClient, request: Request, values: Mapping[str, Any]) -> tuple[Any, str]:
        """Return the body of a success, and a summary for messages. Raises Refused or Indeterminate otherwise."""
        response = self._send(client, request, values)
        document = parse(response.body)
        summary = f"{request.method} {_path(request, values)}: {self._describe(response)}"
        _check_status("", request, response.status, summary)
        _check_success("", request, document, values, summary)
        return document, summary

    def _log_in(self, client: HttpClient) -> dict[str, str]:
        """Return the value of `{token}`, after a login if there is no valid one. Raises Refused."""
        if (request := self.options.login) is None:
            return {}
        if not self._login_lock.acquire(timeout=self.timeout):
            raise Refused("login: no answer")
        try:
            if (token := self._token) is None:
                token = self._token = self._new_token(client, request)
                self._all_tokens |= {token}
        except Indeterminate as error:
            raise Refused(f"login: {error}") from error  # The operation itself was not sent.
        finally:
            self._login_lock.release()
        return {"token": token}

    def _new_token(self, client: HttpClient, request: Request) -> str:
        """Log in. No error shows the body of the answer, which may hold a secret."""
        response = self._send(client, request, self._values)
        document, summary = parse(response.body), f"login: {request.method} {request.path}: status {response.status}"
        if response.status not in (302, 303):  # A login form sets its cookie and redirects.
            _check_status("login", request, response.status, summary)
        _check_success("login", request, document, self._values, summary)
        if (token := find(document, request.answer)) is ABSENT:
            hint = suggest(document, request.answer, lambda value: isinstance(value, str))
            raise _Mismatch("login", f'{summary} has no "{request.answer}".{hint}')
        if request.answer and not as_text(token).isprintable():
            raise _Mismatch("login", f"{summary}: the token has control characters")
        return " ".join(as_text(token or "").split())

    def _send(
        self, client: HttpClient, request: Request, values: Mapping[str, Any], max_redirects: int = MAX_REDIRECTS
    ) -> Response:
        """Fill in a request, send it and follow redirects. Forget the token if the service rejects it."""
        url, body = self._origin + _path(request, values), _body(request.body, values)
        headers = {} if body is None else {"Content-Type": "application/json"}
        headers |= self._headers(request.headers, values)
        for _ in range(max_redirects + 1):
            response = client.send(request.method, url, headers, body)
            if response.status not in REDIRECTS or response.location is None:
                break
            target = urlsplit(urljoin(url, response.location))
            # A direct connection to another node would bypass partitions.
            url = target._replace(netloc=self.options.proxies.get(target.netloc, target.netloc)).geturl()
        if response.status == HTTPStatus.UNAUTHORIZED and values.get("token") == self._token:
            self._token = None
        return response

    def _headers(self, own: dict[str, str], values: Mapping[str, Any]) -> dict[str, str]:
        """Return the headers of a request, without those that need a value which this request does not have."""
        return {
            name: fill_text(text, values)
            for name, text in (self.options.headers | own).items()
            if all(match["name"] in values for match in placeholders(text))
        }

    def _describe(self, response: Response) -> str:
        """Return the status and the start of the body. It goes into the results, so tokens and cookies are masked."""
        text = mask_bytes(response.body).decode(errors="replace")
        for secret in (*self._all_tokens, *self._client.cookie_values):
            if len(secret) >= MIN_SECRET_CHARACTERS:
                text = text.replace(secret, "***")
        return f"status {response.status}" + (f" {text[:MAX_SHOWN_CHARACTERS]!r}" if text else "")

    def _node_values(self) -> dict[str, Any]:
        """Return the values of the placeholders that never change, such as `{data}` and `{listen:8080}`."""
        node = self.node
        values = {"data": node.folder, "name": node.name, "number": node.names.index(node.name) + 1}
        for port, address in node.listening.items():
            values |= {
                f"listen:{port}": address,
                f"port:{port}": int(address.rpartition(":")[2]),
                f"self:{port}": node.address(port),
                f"members:{port}": ",".join(self._member(name, port) for name in node.names),
                f"peers:{port}": ",".join(self._member(name, port) for name in node.peers),
            }
        return values

    def _repeat_for_peers(self, template: str) -> list[str]:
        """Expand a template such as "--join {peer:7000}" into arguments, once for each other node."""
        arguments = []
        for peer in self.node.peers:
            values = self._values | {f"peer:{port}": self._member(peer, port) for port in self.node.listening}
            arguments += [fill_text(word, values) for word in template.split()]
        return arguments

    def _member(self, name: str, port: int) -> str:
        values = {"name": name, "number": self.node.names.index(name) + 1, "address": self.node.address(port, name)}
        return fill_text(self.options.member, values)


class _Mismatch(Refused):
    """A request of the experiment file does not fit the service. `name` is its operation, or "login"."""

    def __init__(self, name: str, why: str, *, status: int | None = None, has_hint: bool = False) -> None:
        super().__init__(why, ErrorCode.NOT_SUPPORTED)
        self._name, self._status, self._has_hint = name, status, has_hint

    def explain(self, after: str) -> str:
        """Return the error with the key to correct, and advice. For `after`, see `Expectation`."""
        error = as_sentence(str(self))
        if self._name == "login":
            return f"system.service.{error}"  # These errors start with "login:".
        if after and not self._has_hint:
            error += f" Correct the path of `{self._name}` or `{after}`."
        elif self._status == HTTPStatus.NOT_FOUND and self._name in ("read", "dequeue"):
            error += " If nothing is there yet, set missing = 404."
        return f"system.service.operations.{self._name}: {error}"


def _path(request: Request, values: Mapping[str, Any]) -> str:
    return fill_text(request.path, values, partial(quote, safe=""))


def _body(template: Any, values: Mapping[str, Any]) -> bytes | None:
    """Return the body of a request: a text as it is, everything else as JSON."""
    if isinstance(template, str) and not stands_alone(template, values):
        return fill_text(template, values).encode()
    return None if template is None else json.dumps(fill(template, values)).encode()


def _check_status(name: str, request: Request, status: int, summary: str) -> None:
    """Raise Refused or Indeterminate unless the status is 2xx."""
    if status in (*request.refused, *REDIRECTS, HTTPStatus.TOO_MANY_REQUESTS):
        raise Refused(summary)
    if status in BAD_REQUEST and status not in CONDITIONAL.get(name, ()):
        raise _Mismatch(name, summary, status=status)
    if status // 100 == 4 and status != HTTPStatus.REQUEST_TIMEOUT:
        raise Refused(summary, ErrorCode.PRECONDITION_FAILED)
    if status // 100 != 2:
        raise Indeterminate(summary)


def _check_success(name: str, request: Request, document: Any, values: Mapping[str, Any], summary: str) -> None:
    """Raise Refused if the body does not match `success`, or Indeterminate if it is empty or of another shape."""
    if _is_success(request, document, values):
        return
    why = f"{summary} does not match `success`"
    if document is None or (isinstance(request.success, dict) and not isinstance(document, dict | list)):
        raise Indeterminate(why)
    raise Refused(why, ErrorCode.PRECONDITION_FAILED) if name in CONDITIONAL else Refused(why)


def _is_success(request: Request, document: Any, values: Mapping[str, Any]) -> bool:
    """Return whether the body has equal values at all paths of `same`, and matches `success`."""
    same = [find(document, path) for path in request.same]
    if any(value is ABSENT or value != same[0] for value in same):
        return False
    return request.success is None or _matches(document, fill(request.success, values))


def _matches(actual: Any, wanted: Any) -> bool:
    if isinstance(wanted, dict):
        return all(_matches(find(actual, path), value) for path, value in wanted.items())
    return actual is not ABSENT and as_text(actual) == as_text(wanted)


def _check_preflight(
    name: str, request: Request, document: Any, value: Any, summary: str, expected: Expectation
) -> None:
    """Raise Refused with the likely `answer` if the value is not what the runner expects before the run."""
    if expected.fits(value) or (value is None and expected.may_be_missing):
        return
    place = f'at "{request.answer}"' if request.answer else "as the whole answer"
    hint = suggest(document, request.answer, expected.fits) if value is not None or request.missing == "absent" else ""
    if not hint and value is ABSENT and expected.may_be_missing:
        hint = ' If this answer means that nothing is there, set missing = "absent".'
    raise _Mismatch(name, f"{summary}: expected {expected} {place}.{hint}", has_hint=bool(hint))
