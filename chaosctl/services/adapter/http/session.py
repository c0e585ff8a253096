"""Sends the requests of an experiment file to one node of an HTTP service, with the cookies and login of the clients.

A request is a template, and `values` fill its placeholders:

    values = session.logged_in_values() | {"key": 7}         # Logs in if nobody has yet.
    response = session.send(RequestTemplate("GET", "/kv/{key}"), values)

If the service demands a login, the session logs in again and repeats the request, which has changed nothing.
`logins.py` says how the nodes share logins. No other request is repeated, not even a GET: it may change something.
We only follow the redirects 307 and 308, and only to the places that `redirects.py` permits.
"""

import socket
from collections.abc import Callable, Container
from contextlib import closing
from functools import partial
from http import HTTPStatus
from urllib.parse import urlsplit
from uuid import uuid4

import msgspec

from chaosctl.experiment.placeholders import PlaceholderValues, as_text, fill_text, placeholders
from chaosctl.services.adapter.http.client import HttpClient
from chaosctl.services.adapter.http.cookies import Jar, cookie_header, parse_cookies, with_cookies
from chaosctl.services.adapter.http.exchange import Exchange, RequestMismatch
from chaosctl.services.adapter.http.json_paths import ABSENT, parse_body, suggest_path
from chaosctl.services.adapter.http.logins import ClientState, Credentials, IssuedLogin, NodeLogin
from chaosctl.services.adapter.http.messages import RelayedRequest, Response
from chaosctl.services.adapter.http.options import HttpOptions, NodeAddress, RequestTemplate
from chaosctl.services.adapter.http.redirects import Redirects, stop_at_secret
from chaosctl.services.adapter.http.statuses import LOGIN_REQUIRED_STATUSES, REDIRECT_STATUSES
from chaosctl.services.adapter.http.tokens import tokens_in
from chaosctl.services.adapter.limits import TooLarge
from chaosctl.services.adapter.notices import NOTICES
from chaosctl.services.adapter.shared_state import SharedState
from chaosctl.services.servers.system import Indeterminate, Rejected
from chaosctl.support.masking import TokenMask, mask_bytes

MAX_REDIRECTS = 5

MAX_SHOWN_CHARACTERS = 300
"""How much of a body an error message quotes."""

CREDENTIAL_HEADERS = ("authorization", "proxy-authorization", "cookie")
"""The headers whose values are secrets, whatever they look like."""

MAX_RECENT_COOKIES = 1000
"""How many values of cookies are masked in errors. A service may change a cookie with each response."""

Attempt = Callable[[PlaceholderValues, IssuedLogin | None], Response]
"""Sends one request with these values, and with the cookies of this login."""


class LoginFailed(Rejected):
    """A request was not sent, because the login before it got no answer, or one such as status 500."""

    def __init__(self, error: Indeterminate) -> None:
        super().__init__(f"login: {error}")
        self.login_status = error.status


class HttpSession:
    """Sends requests from any thread. `node_values` fill the placeholders that never change, such as `{name}`.

    A method that sends raises Rejected if the request did not leave, and Indeterminate if no complete response came.
    """

    def __init__(self, options: HttpOptions, node_values: dict[str, object], timeout_s: float) -> None:
        self._options = options
        self._node_values = node_values
        self._timeout_s = timeout_s
        self._node = str(node_values["name"])
        self._client = HttpClient(timeout_s, options.ca_file, options.tls_name)
        self._relay_client = HttpClient(timeout_s, options.ca_file, options.tls_name)

        self.ready_url = fill_text(options.ready, node_values)
        ready = urlsplit(self.ready_url)
        self._origin = f"{ready.scheme}://{ready.netloc}"
        self._address = NodeAddress(self._node, [self._origin])
        self._redirects = Redirects([self._address, *options.node_addresses], options.allowed)

        self._state = SharedState(options.shared_file, ClientState())
        self._login = NodeLogin(self._node, self._state, self._log_in, timeout_s)
        self._ended_login_id = ""
        self._tokens = TokenMask()  # Expired tokens must be masked too.
        self._recent_cookies = TokenMask(limit=MAX_RECENT_COOKIES)

    def send(
        self,
        request: RequestTemplate,
        values: PlaceholderValues,
        max_redirects: int = MAX_REDIRECTS,
        statuses_meaning_no: Container[int] = (),
    ) -> Response:
        """Fill in a request, send it and follow redirects. A status in `statuses_meaning_no` demands no login."""
        attempt = partial(self._send_as, self._client, request, max_redirects)
        return self._with_logins(attempt, request, values, statuses_meaning_no)

    def send_slow(self, request: RequestTemplate, values: PlaceholderValues, timeout_s: float) -> Response:
        """Like `send`, with another timeout."""

        def attempt(values: PlaceholderValues, login: IssuedLogin | None) -> Response:
            self._client.close()  # A single-threaded server must be free for another connection.
            with closing(HttpClient(timeout_s, self._options.ca_file, self._options.tls_name)) as slow_client:
                return self._send_as(slow_client, request, MAX_REDIRECTS, values, login)

        return self._with_logins(attempt, request, values)

    def relay(self, request: RelayedRequest, patience_s: float) -> Response:
        """Send a request of a scenario. Logins, cookies and redirects are the scenario's business."""
        parts = request.method, self._origin + request.target, request.headers, request.body
        if not patience_s:
            return self._relay_client.send(*parts)
        self._relay_client.close()  # A single-threaded server must be free for another connection.
        with closing(HttpClient(self._timeout_s + patience_s, self._options.ca_file, self._options.tls_name)) as client:
            return client.send(*parts)

    def open_socket(self) -> socket.socket:
        return self._relay_client.open_socket(self._origin)

    def get_ready_url(self, *, may_log_in: bool) -> Response:
        def attempt(values: PlaceholderValues, login: IssuedLogin | None) -> Response:
            sent = self._credentials(login)
            headers = cookie_header(sent.cookies, self.ready_url) | self._headers({}, values)
            response = self._client.send("GET", self.ready_url, headers)
            self._share_cookies(sent, parse_cookies(self.ready_url, response.cookies), response.status)
            return response

        if may_log_in:
            return self._with_logins(attempt, RequestTemplate("GET", self.ready_url), self._node_values)
        return attempt(self._node_values, self._login.current())

    def close(self) -> None:
        """Close the idle connections. The session stays usable."""
        self._client.close()
        self._relay_client.close()

    # The login

    def logged_in_values(self) -> dict[str, object]:
        """Return the node's values with `{token}`, after a login if there is none. Raises Rejected."""
        if self._options.login is None:
            return self._node_values
        login = self._login.current()
        if login is None or login.id == self._ended_login_id:
            login = self._login.replace(login, may_borrow=True)
        return self._node_values | {"token": login.token}

    def _with_logins(
        self,
        attempt: Attempt,
        request: RequestTemplate,
        values: PlaceholderValues,
        statuses_meaning_no: Container[int] = (),
    ) -> Response:
        """Send a request until the service demands no login, or has rejected a new login of this node.

        If `values` have no token, the first attempt has none either, because a setup may be what creates the account.
        """
        if self._options.login is None:
            return attempt(values, None)

        def attempt_with(login: IssuedLogin) -> Response:
            return attempt({**values, "token": login.token}, login)

        def is_rejected(response: Response) -> bool:
            if response.status not in LOGIN_REQUIRED_STATUSES:
                return False
            exchange = Exchange(request, values, response, parse_body(response.body), summarize=str)
            return exchange.demands_login(statuses_meaning_no)

        login = self._login.current()
        if login is None or "token" not in values:
            response = attempt(values, login)
            if not is_rejected(response):
                return response
        if login:
            response = attempt_with(login)
            if not is_rejected(response):
                if response.status == HTTPStatus.UNAUTHORIZED:  # A matcher explains it, but it may never end otherwise.
                    self._ended_login_id = login.id
                return response

        login = self._login.replace(login, may_borrow=True)
        response = attempt_with(login)
        if login.node != self._node and is_rejected(response):
            response = attempt_with(self._login.replace(login, may_borrow=False))
        return response

    def _log_in(self, previous: IssuedLogin | None) -> IssuedLogin:
        """Send the `login` request. Raises Rejected."""
        request = self._options.login
        assert request is not None, "only a service with that request logs in"
        sent = self._credentials(previous)
        try:
            response, received = self._send_with(self._client, request, self._node_values, sent.cookies, MAX_REDIRECTS)
            self._mask_in_errors(received)
            secrets = tokens_in(response) if response.status < HTTPStatus.BAD_REQUEST else []
            self._keep_secret(secrets)  # Also if nothing is at `extract`, because the error then quotes the log.
            token = self._token_in(self.secret_exchange("login", request, response))
        except Indeterminate as error:
            raise LoginFailed(error) from error

        # If no request has `{token}`, the login only sets a cookie, and its body may be a whole page.
        if any(match["name"] == "token" for match in placeholders(msgspec.to_builtins(self._options))):
            secrets.append(token)
        secrets += [text for cookie in with_cookies(sent.cookies, received) for text in cookie.spellings]
        self._keep_secret(secrets)

        self._share_cookies(sent, tuple(cookie for cookie in received if cookie.has_expired), response.status)
        cookies = with_cookies(previous.cookies if previous else (), received)
        return IssuedLogin(uuid4().hex, self._node, token, cookies, tuple(secrets))

    def _token_in(self, exchange: Exchange) -> str:
        """Return the token of a login. Raises Rejected or Indeterminate if the login has failed."""
        request = exchange.request
        exchange.raise_unless_accepted()
        token = exchange.extracted
        if token is ABSENT:
            hint = suggest_path(exchange.document, request.extract, lambda value: isinstance(value, str))
            raise RequestMismatch(f'{exchange.summary} has no "{request.extract}".', hint=hint)
        if request.extract and not as_text(token).isprintable():
            raise RequestMismatch(f"{exchange.summary}: the token has control characters")
        return " ".join(as_text(token or "").split())  # The token goes into a header, so it must be one line.

    # Cookies

    def _credentials(self, login: IssuedLogin | None) -> Credentials:
        credentials = self._state.read().credentials(login)
        self._mask_in_errors(credentials.cookies)
        return credentials

    def _share_cookies(self, sent: Credentials, received: Jar, status: int) -> None:
        self._mask_in_errors(received)
        # A node that does not know the session of another one may reset its cookie, which that node still needs.
        is_unknown_here = status in LOGIN_REQUIRED_STATUSES and sent.login and sent.login.node != self._node
        if received and not is_unknown_here:
            self._state.update(lambda state: state.with_response(sent, received))

    # Keeping secrets out of errors and logs, which go into the results

    def _keep_secret(self, secrets: list[str]) -> None:
        """Have the secrets of a login masked, before any request carries them."""
        for secret in secrets:
            if self._tokens.add(secret):
                NOTICES.report_token(secret)

    def _mask_in_errors(self, cookies: Jar) -> None:
        for cookie in cookies:
            for text in cookie.spellings:
                self._recent_cookies.add(text)

    def _mask(self, data: bytes) -> bytes:
        for login in self._state.read().logins:  # Also those of other nodes, and from before our restart.
            for secret in login.secrets:
                self._tokens.add(secret)
        return self._tokens.apply(mask_bytes(data))

    def describe(self, response: Response) -> str:
        """Return the status and the start of the body, with tokens and cookies masked."""
        if HTTPStatus.MULTIPLE_CHOICES <= response.status < HTTPStatus.BAD_REQUEST and response.location:
            return f"status {response.status} to {self._quote(response.location.encode())}"
        return f"status {response.status} {self._quote(response.body)}".rstrip()

    def describe_request(self, request: RequestTemplate, values: PlaceholderValues) -> str:
        """Return the method, the path and the start of the body. Headers are left out, because they hold logins."""
        body = request.render_body({**values, "token": "***"})  # `_quote` would miss a token that is encoded.
        return f"{request.method} {request.render_path(values)} {self._quote(body or b'')}".rstrip()

    def secret_exchange(self, toml_key: str, request: RequestTemplate, response: Response) -> Exchange:
        """Return an exchange whose errors show only the body of a rejection, because any other may hold a secret."""
        answer = self.describe(response) if response.status >= HTTPStatus.BAD_REQUEST else f"status {response.status}"
        summary = f"{toml_key}: {self.describe_request(request, self._node_values)}: {answer}"
        return Exchange(request, self._node_values, response, parse_body(response.body), lambda: summary)

    def _quote(self, body: bytes) -> str:
        """Return the start of a body in quotes and without secrets, or "" if it is empty."""
        text = self._recent_cookies.apply(self._mask(body)).decode(errors="replace")
        return text and repr(text[:MAX_SHOWN_CHARACTERS])

    # Building requests

    def _send_as(
        self,
        client: HttpClient,
        request: RequestTemplate,
        max_redirects: int,
        values: PlaceholderValues,
        login: IssuedLogin | None,
    ) -> Response:
        sent = self._credentials(login)
        response, received = self._send_with(client, request, values, sent.cookies, max_redirects)
        self._share_cookies(sent, received, response.status)
        return response

    def _send_with(
        self, client: HttpClient, request: RequestTemplate, values: PlaceholderValues, jar: Jar, max_redirects: int
    ) -> tuple[Response, Jar]:
        """Send a request and follow its redirects. Return the last response, and the cookies that the nodes set."""
        url = self._origin + request.render_path(values)
        body = request.render_body(values)
        headers = {} if body is None else {"Content-Type": _content_type(body)}
        headers |= self._headers(request.headers, values)

        response = client.send(request.method, url, cookie_header(jar, url) | headers, body)
        received = parse_cookies(url, response.cookies)
        node = self._address.node
        visited = [url]
        for _ in range(max_redirects):
            if response.status not in REDIRECT_STATUSES or response.location is None:
                break
            target = self._redirects.target_of(url, response.location)
            url, node = target.url, target.node
            visited.append(url)
            if target.node:
                own_headers = {"Host": target.host} | cookie_header(with_cookies(jar, received), url)
                response = client.send(request.method, target.route, own_headers | headers, body)
                received += parse_cookies(url, response.cookies)
            else:
                response = self._send_outside(client.timeout_s, request.method, target.url, headers, body)
        # Redirects in a circle, as during an election, are an outage for any client. Others only meet our limit.
        if response.status in REDIRECT_STATUSES and response.location and len(set(visited)) > MAX_REDIRECTS:
            raise TooLarge(f"more than {MAX_REDIRECTS} redirects", "Send the request to where they lead.")
        if not response.has_length:
            response = msgspec.structs.replace(response, node=node)
        return response, received

    def _send_outside(
        self, timeout_s: float, method: str, url: str, headers: dict[str, str], body: bytes | None
    ) -> Response:
        """Send a request to a host that `system.allow` permits, without cookies or headers with secrets."""
        if self._has_secret(url.encode()) or self._has_secret(body or b""):
            raise stop_at_secret(url)
        public_headers = {name: value for name, value in headers.items() if self._is_public_header(name, value)}
        with closing(HttpClient(timeout_s, self._options.ca_file)) as client:
            return client.send(method, url, public_headers, body)

    def _is_public_header(self, name: str, value: str) -> bool:
        return name.lower() not in CREDENTIAL_HEADERS and not self._has_secret(value.encode())

    def _has_secret(self, data: bytes) -> bool:
        return self._mask(data) != data

    def _headers(self, request_headers: dict[str, str], values: PlaceholderValues) -> dict[str, str]:
        """Return the headers of a request, without those that need a value which this request does not have.

        For example, the login itself is sent without `Authorization = "Bearer {token}"`.
        """
        headers = {}
        for name, template in (self._options.headers | request_headers).items():
            if all(match["name"] in values for match in placeholders(template)):
                headers[name] = fill_text(template, values)
        return headers


def _content_type(body: bytes) -> str:
    """Return the type of a request's body. A template that is a text may spell out JSON."""
    try:
        msgspec.json.decode(body, type=msgspec.Raw)
    except msgspec.DecodeError:
        return "text/plain; charset=utf-8"
    return "application/json"
