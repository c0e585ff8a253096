"""The system that `[system.service]` describes in TOML: a program whose operations are HTTP requests.

This module starts the program, logs in and sends requests. `http_exchange.py` decides what a response means.
The request of an operation is never repeated, not even a GET: it may change something.

An operation that does not succeed raises Refused if it certainly had no effect, and Indeterminate if it may have had
one. The *preflight* is a try of each operation before the run, without faults, to find mistakes in the experiment file.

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
from chaosctl.adapter.http_exchange import REDIRECT_STATUSES, Exchange, RequestMismatch, RequestTemplate
from chaosctl.adapter.http_messages import Response
from chaosctl.adapter.json_paths import parse_body, value_at
from chaosctl.adapter.node_placeholders import fill_command, node_values
from chaosctl.adapter.stopwatch import STOPWATCH
from chaosctl.experiment.placeholders import PlaceholderValues, fill_text, placeholders
from chaosctl.masking import mask_bytes
from chaosctl.systems.system import Indeterminate, Options, Refused, ServerNode, System

Operation = dict[str, Any]
"""The body of a client's message: its `type`, and arguments such as `key` and `value`."""

LOGIN_REQUIRED_STATUSES = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

MAX_REDIRECTS = 5

MAX_SHOWN_CHARACTERS = 300
"""How much of a response an error message quotes."""

KEYS_PER_PREFIX = 10**6
"""The size of the range of numeric keys that each `key_prefix` selects."""

MIN_SECRET_CHARACTERS = 4
"""A shorter cookie, such as "en" or "1", is no secret. Masking it wherever it occurs would make messages unreadable."""


class HttpOptions(Options, frozen=True):
    """The keys of `ServiceTable` for one node, and what the runner adds."""

    ready: str
    """The URL that answers 2xx when the node can serve. All other requests go to the same host and port."""
    operations: dict[str, RequestTemplate]
    table: str = "system.service"
    """Where the file describes the service, for errors."""
    start: list[str] = []
    folder: str | None = None
    environment: dict[str, str] = {}
    member: str = "{address}"
    """How placeholders such as `{peers:7000}` write each node."""
    headers: dict[str, str] = {}
    setup: list[RequestTemplate] = []
    login: RequestTemplate | None = None
    leader: RequestTemplate | None = None
    """A request that succeeds only at the leader."""
    ca_file: str | None = None
    tls_name: str | None = None
    proxies: dict[str, str] = {}
    """For each address at which another node listens, the address through which faults apply."""
    key_prefix: int = 0
    """A random number that goes into every key, or 0 to leave the keys as they are.

    A service that the user runs may still have the keys of an earlier run. With the prefix 42, the key 7 becomes
    42000007, and the key "cart" becomes "cart-42".
    """


class HttpService(System):
    """One node of the user's HTTP service."""

    Options = HttpOptions
    max_clients: ClassVar[int] = 1024
    options: HttpOptions

    def __init__(self, node: ServerNode, options: HttpOptions, timeout: float) -> None:
        super().__init__(node, options, timeout)
        self._node_values = self._collect_node_values()
        self.environment = {name: fill_text(text, self._node_values) for name, text in options.environment.items()}
        self.working_folder = options.folder and fill_text(options.folder, self._node_values)

        self._ready_url = fill_text(options.ready, self._node_values)
        ready = urlsplit(self._ready_url)
        self._origin = f"{ready.scheme}://{ready.netloc}"
        self._client = HttpClient(timeout, options.ca_file, options.tls_name)

        templates = msgspec.to_builtins([options.operations, options.headers])
        self._needs_ids = any(match["name"] == "id" for match in placeholders(templates))
        # For the `{id}` of requests. `uuid4` would be slower: it makes a system call, which lets another thread take
        # over the interpreter.
        self._random = Random()
        self._completed_setup_requests = 0

        self._login_lock = threading.Lock()
        self._token: str | None = None
        self._all_tokens: frozenset[str] = frozenset()  # Expired tokens must be masked too.

    def _collect_node_values(self) -> dict[str, object]:
        """Return the values of the placeholders that never change, such as `{data}` and `{listen:8080}`."""
        return node_values(self.node, self.options.member)

    def start(self) -> list[list[str]]:
        """Return the command of the service; none if it already runs."""
        command = fill_command(self.options.start, self._node_values, self.node, self.options.member)
        return [command] if command else []

    def connect(self) -> HttpClient:
        """Return the client that all threads share, with its cookies."""
        return self._client

    def setup(self, client: HttpClient) -> None:
        """Send the `setup` requests that have not succeeded yet. Raises Refused or Indeterminate."""
        if not self.options.setup:
            return
        response = self._get_ready_url(client, self._node_values)
        # The setup may begin once the service answers. A demand to log in is such an answer, and we cannot log in
        # first, because the setup may be what creates the account.
        needs_login = response.status in LOGIN_REQUIRED_STATUSES
        if not response.is_2xx and not needs_login:
            raise Refused(f"GET {self._ready_url}: {self._describe_response(response)}")

        for index in range(self._completed_setup_requests, len(self.options.setup)):
            self._send_setup(client, self.options.setup[index], f"{self.options.table}.setup[{index}]")
            self._completed_setup_requests += 1

    def is_ready(self, client: HttpClient) -> bool:
        """Return True if `ready` answers 2xx. Raises Refused with any other answer."""
        response = self._get_ready_url(client, self._node_values)
        if response.status in LOGIN_REQUIRED_STATUSES and self.options.login:
            response = self._get_ready_url(client, self._node_values | self._login_values(client))
        # Close our idle connection. A single-threaded server would otherwise serve only that, and not its peers, which
        # may need it in order to start.
        client.close()
        if not response.is_2xx:
            raise Refused(f"GET {self._ready_url}: {self._describe_response(response)}")
        return True

    def term_led(self, client: HttpClient) -> int | None:
        """Return this node's term, the number of its period of leadership, or None if the node does not lead.

        It leads if the `leader` request succeeds. If that request has no `answer`, the service has no terms, and the
        result is 0.
        """
        request = self.options.leader
        assert request is not None, "the driver asks only a service that tells who leads"
        values = self._node_values | self._login_values(client)
        response = self._send(client, request, values, max_redirects=0)  # A follower may redirect to the leader.
        document = parse_body(response.body)
        if not response.is_2xx or not request.is_success(document, values):
            return None
        term = value_at(document, request.answer) if request.answer else 0
        return term if isinstance(term, int) else None

    def method_for(self, operation: Operation) -> tuple[Callable[..., object], list[object]]:
        """Return the one method that sends all operations."""
        return self._perform, [operation]

    # Operations

    def _perform(self, client: HttpClient, operation: Operation) -> object:
        """Send an operation and return its value. Raises Refused or Indeterminate."""
        preflight = operation.get("preflight")  # An `Expectation`, or {} if the operation returns no value.
        if preflight is not None:
            expected = msgspec.convert(preflight, Expectation) if preflight else None
            return self._perform_preflight(client, operation, expected)
        exchange = self._send_operation(client, operation)
        self._raise_if_logged_out(exchange)
        return exchange.result(expected=None)

    def _raise_if_logged_out(self, exchange: Exchange) -> None:
        if self.options.login and exchange.status == HTTPStatus.UNAUTHORIZED and not exchange.has_missing_status:
            raise Refused(exchange.summary)  # The token has expired. The next operation logs in again.

    def _perform_preflight(self, client: HttpClient, operation: Operation, expected: Expectation | None) -> object:
        """Try an operation before the run. An error says what to correct in the experiment file."""
        try:
            return self._send_operation(client, operation).result(expected)
        except RequestMismatch as mismatch:
            advice = mismatch.explain(self.options.table, writer=expected.after if expected else None)
            raise Refused(advice, mismatch.code) from mismatch

    def _send_operation(self, client: HttpClient, operation: Operation) -> Exchange:
        name = operation["type"]
        if name not in self.options.operations:
            raise RequestMismatch(name, f"[{self.options.table}.operations] has no {name}")
        request = self.options.operations[name]
        values = self._operation_values(client, operation)
        response = self._send(client, request, values)

        def summarize() -> str:
            return f"{request.method} {request.render_path(values)}: {self._describe_response(response)}"

        return Exchange(name, request, values, response.status, parse_body(response.body), summarize)

    def _operation_values(self, client: HttpClient, operation: Operation) -> PlaceholderValues:
        """Return the values of all placeholders in the request of an operation."""
        values = {**self._node_values, **self._login_values(client), **operation}
        if self._needs_ids and "id" not in values:
            values["id"] = str(UUID(int=self._random.getrandbits(128), version=4))

        prefix = self.options.key_prefix
        key = operation.get("key")
        if prefix and key is not None:
            values["key"] = prefix * KEYS_PER_PREFIX + key if isinstance(key, int) else f"{key}-{prefix}"
        return values

    # Setup and login

    def _send_setup(self, client: HttpClient, request: RequestTemplate, toml_key: str) -> None:
        """Send one request, after a login if it needs one."""
        response = self._send(client, request, self._node_values)
        if response.status in LOGIN_REQUIRED_STATUSES and self.options.login:
            response = self._send(client, request, self._node_values | self._login_values(client))
        self._secret_exchange("setup", toml_key, request, response).raise_unless_accepted()

    def _login_values(self, client: HttpClient) -> dict[str, str]:
        """Return the value of `{token}`, after a login if there is no valid one. Raises Refused."""
        request = self.options.login
        if request is None:
            return {}
        # Only one thread logs in, and the others wait here. They wait for the service, so it counts as latency.
        with STOPWATCH:
            has_lock = self._login_lock.acquire(timeout=self.timeout)
        if not has_lock:
            raise Refused("login: no answer")
        try:
            token = self._token  # Read once: another thread clears it when the service rejects it.
            if token is None:
                token = self._token = self._log_in(client, request)
                self._all_tokens |= {token}
        except Indeterminate as error:
            raise Refused(f"login: {error}") from error  # The operation itself was not sent.
        finally:
            self._login_lock.release()
        return {"token": token}

    def _log_in(self, client: HttpClient, request: RequestTemplate) -> str:
        """Send the `login` request, and return the new token."""
        response = self._send(client, request, self._node_values)
        return self._secret_exchange("login", "login", request, response).token()

    def _secret_exchange(self, name: str, toml_key: str, request: RequestTemplate, response: Response) -> Exchange:
        """Return an exchange whose errors do not show the body of the response, which may hold a secret."""
        summary = f"{toml_key}: {request.method} {request.path}: status {response.status}"
        return Exchange(name, request, self._node_values, response.status, parse_body(response.body), lambda: summary)

    # Requests

    def _send(
        self,
        client: HttpClient,
        request: RequestTemplate,
        values: PlaceholderValues,
        max_redirects: int = MAX_REDIRECTS,
    ) -> Response:
        """Fill in a request, send it and follow redirects. Forget the token if the service rejects it."""
        url = self._origin + request.render_path(values)
        body = request.render_body(values)
        headers = {} if body is None else {"Content-Type": "application/json"}
        headers |= self._headers(request.headers, values)

        for _ in range(max_redirects + 1):
            response = client.send(request.method, url, headers, body)
            if response.status not in REDIRECT_STATUSES or response.location is None:
                break
            url = self._through_proxy(urljoin(url, response.location))

        # Forget only the token that this request used. Another thread may have logged in again meanwhile.
        if response.status == HTTPStatus.UNAUTHORIZED and values.get("token") == self._token:
            self._token = None
        return response

    def _get_ready_url(self, client: HttpClient, values: PlaceholderValues) -> Response:
        return client.send("GET", self._ready_url, self._headers({}, values))

    def _through_proxy(self, url: str) -> str:
        """Return a URL to which faults apply. A direct connection to another node would bypass partitions."""
        parts = urlsplit(url)
        address = self.options.proxies.get(parts.netloc, parts.netloc)
        return parts._replace(netloc=address).geturl()

    def _headers(self, request_headers: dict[str, str], values: PlaceholderValues) -> dict[str, str]:
        """Return the headers of a request, without those that need a value which this request does not have.

        For example, the login itself is sent without `Authorization = "Bearer {token}"`.
        """
        headers = {}
        for name, template in (self.options.headers | request_headers).items():
            if all(match["name"] in values for match in placeholders(template)):
                headers[name] = fill_text(template, values)
        return headers

    def _describe_response(self, response: Response) -> str:
        """Return the status and the start of the body. It goes into the results, so tokens and cookies are masked."""
        text = mask_bytes(response.body).decode(errors="replace")
        for secret in (*self._all_tokens, *self._client.cookie_values):
            if len(secret) >= MIN_SECRET_CHARACTERS:
                text = text.replace(secret, "***")
        if not text:
            return f"status {response.status}"
        return f"status {response.status} {text[:MAX_SHOWN_CHARACTERS]!r}"
