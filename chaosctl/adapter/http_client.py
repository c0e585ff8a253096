"""An HTTP client on urllib3 that never repeats a request, and knows whether a failed request was sent.

It uses urllib3's connections without its pool. That pool reports a failed TLS handshake like a failed read, and
cannot give up idle connections for the sake of a single-threaded server.
"""

import ssl
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from functools import cached_property
from http.client import HTTPException
from http.cookiejar import CookieJar
from urllib.parse import urlsplit
from urllib.request import Request

import msgspec
from urllib3 import HTTPHeaderDict, HTTPResponse
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import HTTPError
from urllib3.util import wait_for_read

from chaosctl.systems.system import Indeterminate, Refused

MAX_BODY_BYTES = 16 * 1024 * 1024

MAX_FIRST_ANSWER_S = 0.05
"""A new connection that is silent for longer may be waiting until another one closes."""

TRANSPORT_ERRORS = (OSError, HTTPError, HTTPException, ValueError)


class Response(msgspec.Struct, frozen=True):
    """A complete answer. The body is decompressed."""

    status: int
    body: bytes
    location: str | None

    @property
    def is_2xx(self) -> bool:
        return 200 <= self.status < 300


class HttpClient:
    """Sends requests from any thread, on the connection that was used last. It keeps cookies.

    `hostname` is the name that certificates must have, if that is not the host of the URL.
    """

    def __init__(self, timeout_s: float, ca_file: str | None = None, hostname: str | None = None) -> None:
        self._timeout_s = timeout_s
        self._ca_file = ca_file
        self._hostname = hostname
        self._lock = threading.Lock()
        self._idle: dict[str, list[HTTPConnection]] = defaultdict(list)
        self._starved: Counter[str] = Counter()  # By origin: new connections that the server does not serve yet.
        self._cookies = CookieJar()
        self.cookie_values: tuple[str, ...] = ()

    def send(self, method: str, url: str, headers: Mapping[str, str], body: bytes | None = None) -> Response:
        """Return the answer. Raises Refused if nothing was sent, and Indeterminate if no complete answer came."""
        parts = urlsplit(url)
        origin = f"{parts.scheme}://{parts.netloc}"
        reused = self._take_idle(origin)
        connection = reused or self._connect(origin)
        try:
            target = url[len(origin) :] or "/"
            connection.request(method, target, body, self._headers(url, headers), preload_content=False)
            is_starved = not reused and not wait_for_read(connection.sock, MAX_FIRST_ANSWER_S)
            with self._without_idle_connections(origin) if is_starved else nullcontext():
                response = connection.getresponse()
            content = _read_body(response)
        except TRANSPORT_ERRORS as error:
            connection.close()
            raise Indeterminate(f"{method} {url}: {type(error).__name__} {error}".strip()) from error
        self._store_cookies(url, response)
        self._release(origin, connection)
        return Response(response.status, content, response.headers.get("Location"))

    def with_timeout(self, timeout_s: float) -> "HttpClient":
        """Return a client with another timeout, which shares the cookies of this one."""
        self.close()  # A single-threaded server must be free for it.
        other = HttpClient(timeout_s, self._ca_file, self._hostname)
        other._cookies, other.cookie_values = self._cookies, self.cookie_values
        return other

    def close(self) -> None:
        """Close all idle connections."""
        with self._lock:
            for idle in self._idle.values():
                while idle:
                    idle.pop().close()

    def _take_idle(self, origin: str) -> HTTPConnection | None:
        with self._lock:
            while idle := self._idle[origin]:
                if (connection := idle.pop()).is_connected:
                    return connection
                connection.close()
        return None

    def _release(self, origin: str, connection: HTTPConnection) -> None:
        """Keep a connection for the next request, unless another one waits for the server."""
        with self._lock:
            if self._starved[origin]:
                connection.close()
            else:
                self._idle[origin].append(connection)

    def _store_cookies(self, url: str, response: HTTPResponse) -> None:
        if "Set-Cookie" in response.headers:
            with self._lock:
                self._cookies.extract_cookies(response, Request(url))  # type: ignore[arg-type]  # It needs only info().
                self.cookie_values = tuple(cookie.value or "" for cookie in self._cookies)

    def _connect(self, origin: str) -> HTTPConnection:
        parts = urlsplit(origin)
        try:
            host, port, timeout = parts.hostname or "", parts.port, self._timeout_s
            connection: HTTPConnection
            if parts.scheme == "https":
                connection = HTTPSConnection(
                    host, port or 443, timeout=timeout, ssl_context=self._tls, server_hostname=self._hostname
                )
            else:
                connection = HTTPConnection(host, port or 80, timeout=timeout)
            connection.connect()
        except TRANSPORT_ERRORS as error:
            hint = " (see `ca_file` and `tls_name`)" if isinstance(error, ssl.SSLCertVerificationError) else ""
            raise Refused(f"no connection to {parts.netloc}: {error.__cause__ or error}{hint}") from error
        return connection

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self._ca_file)

    def _headers(self, url: str, given: Mapping[str, str]) -> HTTPHeaderDict:
        headers = HTTPHeaderDict({"Accept-Encoding": "gzip"})
        if self.cookie_values:
            with self._lock:
                self._cookies.add_cookie_header(request := Request(url))
            headers.update(request.unredirected_hdrs)
        headers.update(given)
        return headers

    @contextmanager
    def _without_idle_connections(self, origin: str) -> Iterator[None]:
        """Keep no idle connection meanwhile: a single-threaded server serves one connection until it closes."""
        with self._lock:
            self._starved[origin] += 1
        self.close()
        try:
            yield
        finally:
            with self._lock:
                self._starved[origin] -= 1


def _read_body(response: HTTPResponse) -> bytes:
    """Read and close a response. Raises one of TRANSPORT_ERRORS if its body is incomplete or too large."""
    with response:
        content = response.read(MAX_BODY_BYTES)
        if response.read(1):  # This read also raises if bytes are missing.
            raise ValueError(f"the answer has more than {MAX_BODY_BYTES} bytes")
    return content
