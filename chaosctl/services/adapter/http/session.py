"""Sends the requests of an experiment file to one node of an HTTP service, and keeps the login that they share.

A request is a template, and `values` fill its placeholders:

    values = session.logged_in_values() | {"key": 7}         # Logs in if there is no token.
    response = session.send(RequestTemplate("GET", "/kv/{key}"), values)

If the service answers 401, the session forgets the token, and the next request logs in again. `send` never repeats
a request, not even a GET: it may change something. It only follows the redirects 307 and 308, and only to the places
that `redirects.py` permits.
"""

import socket
import threading
from contextlib import closing
from http import HTTPStatus
from urllib.parse import urlsplit

import msgspec

from chaosctl.experiment.placeholders import PlaceholderValues, as_text, fill_text, placeholders
from chaosctl.services.adapter.http.client import Cookies, HttpClient
from chaosctl.services.adapter.http.exchange import Exchange, RequestMismatch
from chaosctl.services.adapter.http.json_paths import ABSENT, parse_body, suggest_path
from chaosctl.services.adapter.http.messages import RelayedRequest, Response
from chaosctl.services.adapter.http.options import HttpOptions, NodeAddress, RequestTemplate
from chaosctl.services.adapter.http.redirects import Redirects, stop_at_secret
from chaosctl.services.adapter.http.statuses import FORM_REDIRECT_STATUSES, REDIRECT_STATUSES
from chaosctl.services.adapter.notices import NOTICES
from chaosctl.services.adapter.stopwatch import STOPWATCH
from chaosctl.services.servers.system import Indeterminate, Rejected
from chaosctl.support.masking import MIN_SECRET_BYTES, TokenMask, mask_bytes

MAX_REDIRECTS = 5

MAX_SHOWN_CHARACTERS = 300
"""How much of a body an error message quotes."""

CREDENTIAL_HEADERS = ("authorization", "proxy-authorization", "cookie")
"""The headers whose values are secrets, whatever they look like."""

LOGIN_REQUIRED_STATUSES = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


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
        self._cookies = Cookies()
        self._client = HttpClient(timeout_s, options.ca_file, options.tls_name, self._cookies)
        # A scenario keeps its own cookies, so its requests go through a client without ours.
        self._relay_client = HttpClient(timeout_s, options.ca_file, options.tls_name)

        self.ready_url = fill_text(options.ready, node_values)
        ready = urlsplit(self.ready_url)
        self._origin = f"{ready.scheme}://{ready.netloc}"
        self._address = NodeAddress(str(node_values["name"]), [self._origin])
        self._redirects = Redirects([self._address, *options.node_addresses], options.allowed)

        self._login_lock = threading.Lock()
        self._token: str | None = None
        self._tokens = TokenMask()  # Expired tokens must be masked too.

    def send(self, request: RequestTemplate, values: PlaceholderValues, max_redirects: int = MAX_REDIRECTS) -> Response:
        """Fill in a request, send it and follow redirects. Forget the token if the service rejects it."""
        return self._send_with(self._client, request, values, max_redirects)

    def send_slow(self, request: RequestTemplate, values: PlaceholderValues, timeout_s: float) -> Response:
        """Like `send`, with another timeout."""
        self._client.close()  # A single-threaded server must be free for another connection.
        with closing(
            HttpClient(timeout_s, self._options.ca_file, self._options.tls_name, self._cookies)
        ) as slow_client:
            return self._send_with(slow_client, request, values, MAX_REDIRECTS)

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

    def get_ready_url(self, values: PlaceholderValues) -> Response:
        return self._client.send("GET", self.ready_url, self._headers({}, values))

    def close(self) -> None:
        """Close the idle connections. The session stays usable."""
        self._client.close()
        self._relay_client.close()

    # The login

    def send_with_login(self, request: RequestTemplate, values: PlaceholderValues, timeout_s: float) -> Response:
        """Like `send_slow`, but if the service demands a login, send the request again with `logged_in_values`.

        After a 401, those have a new token. A 403 does not show that a token has expired, so we keep ours, and the
        second attempt helps if `values` had none, as in the setup.
        """
        response = self.send_slow(request, values, timeout_s)
        if self.should_log_in(response):
            response = self.send_slow(request, self.logged_in_values(), timeout_s)
        return response

    def should_log_in(self, response: Response) -> bool:
        return response.status in LOGIN_REQUIRED_STATUSES and self._options.login is not None

    def logged_in_values(self) -> dict[str, object]:
        """Return the node's values with `{token}`, after a login if there is no valid one. Raises Rejected."""
        request = self._options.login
        if request is None:
            return self._node_values
        # Only one thread logs in, and the others wait here. They wait for the service, so it counts as latency.
        with STOPWATCH:
            has_lock = self._login_lock.acquire(timeout=self._timeout_s)
        if not has_lock:
            raise Rejected("login: no response")
        try:
            token = self._token  # Read once: another thread clears it when the service rejects it.
            if token is None:
                token = self._log_in(request)
                self._keep_secret(token)
                self._token = token
        except Indeterminate as error:
            raise LoginFailed(error) from error
        finally:
            self._login_lock.release()
        return self._node_values | {"token": token}

    def _log_in(self, request: RequestTemplate) -> str:
        """Send the `login` request, and return the new token."""
        exchange = self.secret_exchange("login", request, self.send(request, self._node_values))
        exchange.raise_unless_accepted()
        token = exchange.extracted
        if token is ABSENT:
            hint = suggest_path(exchange.document, request.extract, lambda value: isinstance(value, str))
            raise RequestMismatch(f'{exchange.summary} has no "{request.extract}".', hint=hint)
        if request.extract and not as_text(token).isprintable():
            raise RequestMismatch(f"{exchange.summary}: the token has control characters")
        return " ".join(as_text(token or "").split())  # The token goes into a header, so it must be one line.

    # Keeping secrets out of errors and logs, which go into the results

    def _keep_secret(self, token: str) -> None:
        """Have the token and the cookies of a login masked, before any request carries them."""
        # If no request has `{token}`, the login only sets a cookie, and its body may be a whole page.
        is_sent = any(match["name"] == "token" for match in placeholders(msgspec.to_builtins(self._options)))
        tokens = [token] if is_sent else []
        for secret in (*tokens, *self._cookies.values):
            if self._tokens.add(secret):
                NOTICES.report_token(secret)

    def _mask(self, data: bytes) -> bytes:
        return self._tokens.apply(mask_bytes(data))

    def describe(self, response: Response) -> str:
        """Return the status and the start of the body, with tokens and cookies masked."""
        if response.status in FORM_REDIRECT_STATUSES | REDIRECT_STATUSES and response.location:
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
        text = self._mask(body).decode(errors="replace")
        for cookie in self._cookies.values:  # The service may have changed them since the login.
            if len(cookie) >= MIN_SECRET_BYTES:
                text = text.replace(cookie, "***")
        return text and repr(text[:MAX_SHOWN_CHARACTERS])

    # Building requests

    def _send_with(
        self, client: HttpClient, request: RequestTemplate, values: PlaceholderValues, max_redirects: int
    ) -> Response:
        url = self._origin + request.render_path(values)
        body = request.render_body(values)
        headers = {} if body is None else {"Content-Type": _content_type(body)}
        headers |= self._headers(request.headers, values)

        response = client.send(request.method, url, headers, body)
        node = self._address.node
        for _ in range(max_redirects):
            if response.status not in REDIRECT_STATUSES or response.location is None:
                break
            target = self._redirects.target_of(url, response.location)
            url, node = target.url, target.node
            if target.node:
                response = client.send(request.method, target.route, {"Host": target.host} | headers, body)
            else:
                response = self._send_outside(client.timeout_s, request.method, target.url, headers, body)
        if not response.has_length:
            response = msgspec.structs.replace(response, node=node)

        # Forget only the token that this request used. Another thread may have logged in again meanwhile.
        if response.status == HTTPStatus.UNAUTHORIZED and values.get("token") == self._token:
            self._token = None
        return response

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
