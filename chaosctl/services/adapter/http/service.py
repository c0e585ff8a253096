"""The system that a service describes in TOML: a program whose operations are HTTP requests.

    read = { get = "/kv/{key}", answer = "value" }

With this, a client's read of the key 7 becomes `GET /kv/7`. An `HttpSession` sends it, and an `Exchange` decides what
the response means: for `{"value": 5}`, the read returns 5. An operation that does not succeed raises Refused if it
certainly had no effect, and Indeterminate if it may have had one.
"""

from collections.abc import Callable
from http import HTTPStatus
from random import Random
from typing import Any, ClassVar
from uuid import UUID

import msgspec

from chaosctl.experiment.services.placeholders import PlaceholderValues, fill_text, placeholders
from chaosctl.node.messages import ErrorCode
from chaosctl.services.adapter.http.exchange import Exchange, Expectation, RequestMismatch, RequestTemplate
from chaosctl.services.adapter.http.json_paths import parse_body, value_at
from chaosctl.services.adapter.http.messages import Response
from chaosctl.services.adapter.http.options import HttpOptions
from chaosctl.services.adapter.http.session import HttpSession
from chaosctl.services.servers.system import Indeterminate, Refused, ServerNode, System

Operation = dict[str, Any]
"""The body of a client's message: its `type`, and arguments such as `key` and `value`.

In the preflight it also has `preflight`: the fields of an `Expectation`, or {} if it returns no value.
"""

LOGIN_REQUIRED_STATUSES = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

KEYS_PER_PREFIX = 10**6
"""The size of the range of numeric keys that each `key_prefix` selects."""


class HttpService(System):
    """One node of the user's HTTP service."""

    Options = HttpOptions
    max_clients: ClassVar[int] = 1024
    options: HttpOptions

    def __init__(self, node: ServerNode, options: HttpOptions, timeout: float) -> None:
        super().__init__(node, options, timeout)
        self._node_values = _node_values(node, options.member) | options.addresses
        self.environment = {name: fill_text(text, self._node_values) for name, text in options.environment.items()}
        self.working_folder = options.folder and fill_text(options.folder, self._node_values)
        self._session = HttpSession(options, self._node_values, timeout)

        templates = msgspec.to_builtins([options.operations, options.headers])
        self._uses_id_placeholder = any(match["name"] == "id" for match in placeholders(templates))
        # `uuid4` would be slower: it makes a system call, which lets another thread take over the interpreter.
        self._id_random = Random()

    # Starting the node

    def start(self) -> list[list[str]]:
        """Return the command of the service; none if it already runs."""
        command = _fill_command(self.options.start, self._node_values, self.node, self.options.member)
        return [command] if command else []

    def connect(self) -> HttpSession:
        """Return the one session that all threads share, with its login and its cookies."""
        return self._session

    def setup(self, session: HttpSession) -> None:
        """Send each `setup` request once. Raises Refused or Indeterminate while the service does not answer yet.

        A request that fails ends the run: it may have had an effect, so a second one could only mislead.
        """
        if self.options.setup:
            self._require_answer(session)
        for index, request in enumerate(self.options.setup):
            self._send_setup(session, request, toml_key=f"{self.options.table}.setup[{index}]")

    def _require_answer(self, session: HttpSession) -> None:
        response = session.get_ready_url(self._node_values)
        # The setup may begin once the service answers. A demand to log in is such an answer, and we cannot log in
        # first, because the setup may be what creates the account.
        if not self._shows_readiness(response) and response.status not in LOGIN_REQUIRED_STATUSES:
            raise Refused(f"GET {session.ready_url}: {session.describe(response)}")

    def is_ready(self, session: HttpSession) -> bool:
        """Return True if `ready` answers that the node can serve. Raises Refused with any other answer."""
        response = session.get_ready_url(self._node_values)
        if self._should_log_in(response):
            response = session.get_ready_url(session.logged_in_values())
        # Close our idle connection. A single-threaded server would otherwise serve only that, and not its peers, which
        # may need it in order to start.
        session.close()
        if not self._shows_readiness(response):
            raise Refused(f"GET {session.ready_url}: {session.describe(response)}")
        return True

    def _shows_readiness(self, response: Response) -> bool:
        """Return whether `ready` has answered 2xx. If it names no page, a redirect or "not found" will do too."""
        names_page = not self.options.ready.endswith("}")
        return response.is_2xx or (not names_page and response.status < HTTPStatus.INTERNAL_SERVER_ERROR)

    def _send_setup(self, session: HttpSession, request: RequestTemplate, toml_key: str) -> None:
        timeout_s = self.options.setup_timeout
        try:
            response = session.send_slow(request, self._node_values, timeout_s)
            if self._should_log_in(response):
                response = session.send_slow(request, session.logged_in_values(), timeout_s)
            session.secret_exchange("setup", toml_key, request, response).raise_unless_accepted()
        except (Refused, Indeterminate) as error:
            raise Refused(f"{toml_key}: {str(error).removeprefix(f'{toml_key}: ')}", ErrorCode.NOT_SUPPORTED) from error

    def _should_log_in(self, response: Response) -> bool:
        return response.status in LOGIN_REQUIRED_STATUSES and self.options.login is not None

    # Asking who leads

    def term_led(self, session: HttpSession) -> int | None:
        """Return this node's term, the number of its period of leadership, or None if the `leader` request fails."""
        request = self.options.leader
        assert request is not None, "the driver asks only a service that tells who leads"
        values = session.logged_in_values()
        response = session.send(request, values, max_redirects=0)  # A follower may redirect to the leader.
        document = parse_body(response.body)
        if not response.is_2xx or not request.is_success(document, values):
            return None
        if not request.answer:
            return 0  # The service has no terms.
        term = value_at(document, request.answer)
        return term if isinstance(term, int) else None

    # Operations

    def method_for(self, operation: Operation) -> tuple[Callable[..., object], list[object]]:
        """Return the method that sends an operation, and its arguments after the session."""
        is_preflight = operation.get("preflight") is not None
        return (self._perform_preflight if is_preflight else self._perform), [operation]

    def _perform(self, session: HttpSession, operation: Operation) -> object:
        """Send an operation and return its value. Raises Refused or Indeterminate."""
        exchange = self._send_operation(session, operation)
        self._raise_if_logged_out(exchange)
        return exchange.result(expected=None)

    def _perform_preflight(self, session: HttpSession, operation: Operation) -> object:
        """Try an operation before the run. An error says what to correct in the experiment file."""
        expected = msgspec.convert(operation["preflight"], Expectation) if operation["preflight"] else None
        try:
            return self._send_operation(session, operation).result(expected)
        except RequestMismatch as mismatch:
            advice = mismatch.explain(self.options.table, writer=expected.after if expected else None)
            raise Refused(advice, mismatch.code) from mismatch

    def _send_operation(self, session: HttpSession, operation: Operation) -> Exchange:
        name = operation["type"]
        if name not in self.options.operations:
            raise RequestMismatch(name, f"[{self.options.table}.operations] has no {name}")
        request = self.options.operations[name]
        values = self._placeholder_values(session, operation)
        response = session.send(request, values)

        def summarize() -> str:
            return f"{request.method} {request.render_path(values)}: {session.describe(response)}"

        return Exchange(name, request, values, response.status, parse_body(response.body), summarize)

    def _placeholder_values(self, session: HttpSession, operation: Operation) -> PlaceholderValues:
        """Return the values of the node, the login and the operation, with a new `{id}` and a prefixed `{key}`."""
        values = session.logged_in_values() | operation
        if self._uses_id_placeholder and "id" not in values:
            values["id"] = str(UUID(int=self._id_random.getrandbits(128), version=4))

        prefix = self.options.key_prefix
        key = operation.get("key")
        if prefix and key is not None:
            values["key"] = prefix * KEYS_PER_PREFIX + key if isinstance(key, int) else f"{key}-{prefix}"
        return values

    def _raise_if_logged_out(self, exchange: Exchange) -> None:
        if self.options.login and exchange.status == HTTPStatus.UNAUTHORIZED and not exchange.has_missing_status:
            raise Refused(exchange.summary)  # The token has expired. The next operation logs in again.


def _node_values(node: ServerNode, member_template: str) -> dict[str, object]:
    """Return the values of the placeholders by which `start` and requests refer to nodes, except `{peer}`.

    On n1 of three nodes, for a service that uses the port 7000:

        {name}, {number}, {data}   n1, 1, and its data folder
        {listen:7000}              the address at which n1 listens; {port:7000} is only its port number
        {self:7000}                the address through which others reach n1
        {members:7000}             those addresses of n1, n2 and n3, with commas; {peers:7000} leaves out n1
        {peer:7000}                repeats its argument of `start` for n2 and for n3

    The `member` template says how the last three write a node, such as "{name}=http://{address}".

    A node has two addresses because faults need a place to act: a proxy may sit between `{self}` and `{listen}`.
    """
    values = {"data": node.folder, "name": node.name, "number": node.number_of(node.name)}
    for port in node.listening:
        members = {name: _format_member(member_template, node, name, port) for name in node.names}
        values |= {
            f"listen:{port}": node.listen(port),
            f"port:{port}": node.listen_address(port).port,
            f"self:{port}": node.address(port),
            f"members:{port}": ",".join(members.values()),
            f"peers:{port}": ",".join(members[peer] for peer in node.peers),
        }
    return values


def _fill_command(templates: list[str], values: PlaceholderValues, node: ServerNode, member_template: str) -> list[str]:
    """Return the arguments of a command, with values in place of the placeholders.

    A template usually gives one argument, even if it has spaces. A template with `{peer}` is split into words and
    repeated for each other node. On n1, "--join {peer:7000}" gives "--join", n2's address, "--join", n3's address.
    """
    arguments = []
    for template in templates:
        if not any(match["word"] == "peer" for match in placeholders(template)):
            arguments.append(fill_text(template, values))
            continue
        for peer in node.peers:
            peer_values = {f"peer:{port}": _format_member(member_template, node, peer, port) for port in node.listening}
            arguments += [fill_text(word, {**values, **peer_values}) for word in template.split()]
    return arguments


def _format_member(template: str, node: ServerNode, member: str, port: int) -> str:
    """Return how the `member` template writes the node `member`, such as "n2=http://127.0.0.1:41002"."""
    values = {"name": member, "number": node.number_of(member), "address": node.address(port, member)}
    return fill_text(template, values)
