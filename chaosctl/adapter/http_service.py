"""The system that `[system.service]` describes in TOML: a program whose operations are HTTP requests.

This module starts the program, logs in and sends requests. `http_exchange.py` decides what a response means.
No request is ever repeated, not even a GET: it may change something.

Requests are templates. Their *values* fill the placeholders: those of the node, such as `{name}`, the `{token}` of the
login, and the arguments of the operation, such as `{key}`.
"""

import threading
from collections.abc import Callable
from http import HTTPStatus
from random import Random
from typing import Any, ClassVar
from urllib.parse import urljoin, urlsplit
from uuid import UUID

import msgspec

from chaosctl.adapter.expectation import Expectation
from chaosctl.adapter.http_client import HttpClient
from chaosctl.adapter.http_exchange import REDIRECTS, Exchange, Mismatch, Request
from chaosctl.adapter.http_messages import Response
from chaosctl.adapter.json_paths import find, parse
from chaosctl.adapter.stopwatch import STOPWATCH
from chaosctl.experiment.placeholders import Values, fill_text, placeholders
from chaosctl.masking import mask_bytes
from chaosctl.systems.system import Indeterminate, Node, Options, Refused, System

Operation = dict[str, Any]
"""The body of a client's message: its `type`, and arguments such as `key` and `value`."""

NEEDS_LOGIN = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

MAX_REDIRECTS = 5
MAX_SHOWN_CHARACTERS = 300

KEYS_PER_PREFIX = 10**6
"""The size of the range of numeric keys that each `key_prefix` selects."""

MIN_SECRET_CHARACTERS = 4
"""A shorter cookie is a setting. To mask it would make messages unreadable."""


class HttpOptions(Options, frozen=True):
    """The keys of `experiment.model.Service` for one node, and what the runner adds."""

    ready: str
    operations: dict[str, Request]
    table: str = "system.service"
    """Where the file describes the service, for errors."""
    start: list[str] = []
    folder: str | None = None
    environment: dict[str, str] = {}
    member: str = "{address}"
    headers: dict[str, str] = {}
    setup: list[Request] = []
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
        ready = urlsplit(self._ready_url)
        self._origin = f"{ready.scheme}://{ready.netloc}"
        self._client = HttpClient(timeout, options.ca_file, options.tls_name)
        templates = msgspec.to_builtins([options.operations, options.headers])
        self._needs_ids = any(match["name"] == "id" for match in placeholders(templates))
        self._random = Random()  # For IDs. uuid4 makes a system call, and so a switch of threads.
        self._setup_done = 0
        self._login_lock = threading.Lock()
        self._token: str | None = None
        self._all_tokens: frozenset[str] = frozenset()  # Expired tokens must be masked too.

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

    def setup(self, client: HttpClient) -> None:
        """Send the `setup` requests that have not succeeded yet. Raises Refused or Indeterminate."""
        if not self.options.setup:
            return
        response = client.send("GET", self._ready_url, self._headers({}, self._values))
        if not response.is_2xx and response.status not in NEEDS_LOGIN:  # The user may not exist before the setup.
            raise Refused(f"GET {self._ready_url}: {self._describe(response)}")
        for request in self.options.setup[self._setup_done :]:
            self._send_setup(client, request, f"{self.options.table}.setup[{self._setup_done}]")
            self._setup_done += 1

    def is_ready(self, client: HttpClient) -> bool:
        """Return True if `ready` answers 2xx. Raises Refused with any other answer."""
        response = client.send("GET", self._ready_url, self._headers({}, self._values))
        if response.status in NEEDS_LOGIN and self.options.login:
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
        if not response.is_2xx or not request.is_success(document, values):
            return None
        term = find(document, request.answer) if request.answer else 0
        return term if isinstance(term, int) else None

    def method_for(self, operation: Operation) -> tuple[Callable[..., object], list[object]]:
        """Return the one method that sends all operations."""
        return self._perform, [operation]

    # Operations

    def _perform(self, client: HttpClient, operation: Operation) -> object:
        """Send an operation and return its value. Raises Refused or Indeterminate."""
        preflight = operation.get("preflight")
        if preflight is not None:
            expected = msgspec.convert(preflight, Expectation) if preflight else None
            return self._preflight(client, operation, expected)
        exchange = self._send_operation(client, operation)
        self._raise_if_logged_out(exchange)
        return exchange.result(expected=None)

    def _raise_if_logged_out(self, exchange: Exchange) -> None:
        if self.options.login and exchange.status == HTTPStatus.UNAUTHORIZED and not exchange.has_missing_status:
            raise Refused(exchange.summary)  # The token has expired. The next operation logs in again.

    def _preflight(self, client: HttpClient, operation: Operation, expected: Expectation | None) -> object:
        """Try an operation before the run. An error says what to correct in the experiment file."""
        try:
            return self._send_operation(client, operation).result(expected)
        except Mismatch as mismatch:
            advice = mismatch.explain(self.options.table, after=expected.after if expected else "")
            raise Refused(advice, mismatch.code) from mismatch

    def _send_operation(self, client: HttpClient, operation: Operation) -> Exchange:
        name = operation["type"]
        if name not in self.options.operations:
            raise Mismatch(name, f"[{self.options.table}.operations] has no {name}")
        request = self.options.operations[name]
        values = self._operation_values(client, operation)
        response = self._send(client, request, values)

        def summarize() -> str:
            return f"{request.method} {request.render_path(values)}: {self._describe(response)}"

        return Exchange(name, request, values, response.status, parse(response.body), summarize)

    def _operation_values(self, client: HttpClient, operation: Operation) -> Values:
        """Return the values of all placeholders in the request of an operation."""
        values = {**self._values, **self._log_in(client), **operation}
        if self._needs_ids and "id" not in values:
            values["id"] = str(UUID(int=self._random.getrandbits(128), version=4))
        prefix = self.options.key_prefix
        key = operation.get("key")
        if prefix and key is not None:
            values["key"] = prefix * KEYS_PER_PREFIX + key if isinstance(key, int) else f"{key}-{prefix}"
        return values

    # Setup and login

    def _send_setup(self, client: HttpClient, request: Request, key: str) -> None:
        """Send one request, after a login if it needs one. No error shows the body, which may hold a secret."""
        response = self._send(client, request, self._values)
        if response.status in NEEDS_LOGIN and self.options.login:
            response = self._send(client, request, self._values | self._log_in(client))
        summary = f"{key}: {request.method} {request.path}: status {response.status}"
        exchange = Exchange("setup", request, self._values, response.status, parse(response.body), lambda: summary)
        exchange.raise_unless_accepted()

    def _log_in(self, client: HttpClient) -> dict[str, str]:
        """Return the value of `{token}`, after a login if there is no valid one. Raises Refused."""
        request = self.options.login
        if request is None:
            return {}
        with STOPWATCH:  # Another thread may be waiting for the answer to its login.
            has_lock = self._login_lock.acquire(timeout=self.timeout)
        if not has_lock:
            raise Refused("login: no answer")
        try:
            token = self._token  # Read once: another thread clears it when the service rejects it.
            if token is None:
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
        summary = f"login: {request.method} {request.path}: status {response.status}"
        return Exchange("login", request, self._values, response.status, parse(response.body), lambda: summary).token()

    # Requests

    def _send(
        self, client: HttpClient, request: Request, values: Values, max_redirects: int = MAX_REDIRECTS
    ) -> Response:
        """Fill in a request, send it and follow redirects. Forget the token if the service rejects it."""
        url = self._origin + request.render_path(values)
        body = request.render_body(values)
        headers = {} if body is None else {"Content-Type": "application/json"}
        headers |= self._headers(request.headers, values)

        for _ in range(max_redirects + 1):
            response = client.send(request.method, url, headers, body)
            if response.status not in REDIRECTS or response.location is None:
                break
            url = self._through_proxy(urljoin(url, response.location))

        if response.status == HTTPStatus.UNAUTHORIZED and values.get("token") == self._token:
            self._token = None
        return response

    def _through_proxy(self, url: str) -> str:
        """Return a URL to which faults apply. A direct connection to another node would bypass partitions."""
        parts = urlsplit(url)
        address = self.options.proxies.get(parts.netloc, parts.netloc)
        return parts._replace(netloc=address).geturl()

    def _headers(self, own: dict[str, str], values: Values) -> dict[str, str]:
        """Return the headers of a request, without those that need a value which this request does not have."""
        headers = {}
        for name, template in (self.options.headers | own).items():
            if all(match["name"] in values for match in placeholders(template)):
                headers[name] = fill_text(template, values)
        return headers

    def _describe(self, response: Response) -> str:
        """Return the status and the start of the body. It goes into the results, so tokens and cookies are masked."""
        text = mask_bytes(response.body).decode(errors="replace")
        for secret in (*self._all_tokens, *self._client.cookie_values):
            if len(secret) >= MIN_SECRET_CHARACTERS:
                text = text.replace(secret, "***")
        return f"status {response.status}" + (f" {text[:MAX_SHOWN_CHARACTERS]!r}" if text else "")

    # Placeholders

    def _node_values(self) -> dict[str, object]:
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
        """Return a node as the `member` template writes it, such as "n1=http://127.0.0.1:7000"."""
        values = {"name": name, "number": self.node.names.index(name) + 1, "address": self.node.address(port, name)}
        return fill_text(self.options.member, values)
