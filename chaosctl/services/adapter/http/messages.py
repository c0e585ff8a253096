"""Encodes HTTP/1.1 requests and decodes responses (RFC 9112), without I/O. httptools does the parsing.

`client.py` sends the bytes of `encode_request`, and feeds what comes back to a `ResponseReader`. A response
that is malformed or cut short raises ValueError, and one that is too large raises TooLarge, so that neither counts as
the service's answer.
"""

import gzip
import re
import zlib
from collections.abc import Mapping
from functools import lru_cache
from http import HTTPStatus
from io import BytesIO
from urllib.parse import quote

import httptools
import msgspec

from chaosctl.services.adapter.http.statuses import CANCELLED
from chaosctl.services.adapter.limits import TooLarge
from chaosctl.services.servers.system import WrongProtocol

MAX_RESPONSE_BYTES = 16 * 1024 * 1024
"""Bounds a response as it is sent, and its body after decompression."""

GZIP_MAGIC = b"\x1f\x8b"
"""The first bytes of gzip. They decide the format, because servers confuse the names "gzip" and "deflate"."""

ZLIB_ENCODINGS = ("gzip", "x-gzip", "deflate")

UNSUPPORTED_ENCODINGS = ("br", "zstd", "compress")
"""Compressions that we cannot undo, so such a response is an error.

Any other value of Content-Encoding is taken for a server's mistake, such as "utf-8", and the body is read as it is.
"""

METHODS_WITH_BODY = ("POST", "PUT", "PATCH")

_HTTP2_FIRST_FRAME = re.compile(rb"\x00..[\x04\x07]\x00{5}", re.DOTALL)
"""The header of a SETTINGS or GOAWAY frame: its length and type, no flags, and stream 0 (RFC 9113, 3.4 and 4.1)."""

_END_OF_HEAD = re.compile(rb"\n\r?\n")
_FOLD = re.compile(rb"\n[ \t]+")
_CONTENT_LENGTH = re.compile(rb"\ncontent-length:(.*)", re.IGNORECASE)

_NOT_ASCII = re.compile(r"[^\x00-\x7f]+")
_VALID_TARGET = re.compile(r"[!-~]+")  # Visible ASCII.
_VALID_HEADER_LINE = re.compile(r"[!-9;-~]+: [\t -~\x80-\xff]*")  # A name has no colon, and a value no line break.


class RelayedRequest(msgspec.Struct, frozen=True):
    """A request of a scenario, which the adapter passes on as it is."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes


class RelayOrder(msgspec.Struct, frozen=True):
    """The fields of a client's message that tell the adapter to pass on a request of a scenario.

    The request and its response travel in files, so that no cookie gets into the log of messages.
    """

    file: str
    """Holds the `RelayedRequest`. It exists only until the client gives up."""
    response_file: str
    refusals: list[int] | None
    """The 4xx statuses with which the healthy application says "no". If that is not known, any may be one."""
    expected: list[int]
    """The statuses, such as 503, that the scenario expects although they usually mean an outage."""
    patience_s: float
    """How long to wait beyond the usual timeout."""

    def is_healthy_refusal(self, response: "Response") -> bool:
        if response.status in self.expected:
            return True
        if response.status < HTTPStatus.BAD_REQUEST or response.is_outage:
            return False
        return self.refusals is None or response.status in self.refusals


class Response(msgspec.Struct, frozen=True):
    """A response whose body is decompressed."""

    status: int
    body: bytes
    headers: dict[bytes, str]
    """By their names in lower case, without Set-Cookie."""
    cookies: list[str]
    """The values of its Set-Cookie headers."""
    has_length: bool = True
    """False if only the end of the connection has ended the body, which may therefore be cut short."""
    node: str = ""
    """Without a length: the node that has sent it, or "" for a host outside the experiment."""

    def header(self, name: str) -> str | None:
        """Return a header that holds a URL or an ID, with the bytes outside ASCII percent-encoded."""
        text = self.headers.get(name.lower().encode())
        return None if text is None else _as_ascii(text, "latin-1")

    @property
    def location(self) -> str | None:
        return self.header("Location")

    @property
    def is_outage(self) -> bool:
        """Whether the status says that the server could not serve, whatever was asked."""
        is_busy = self.status in (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS, CANCELLED)
        return is_busy or self.status >= HTTPStatus.INTERNAL_SERVER_ERROR

    @property
    def is_2xx(self) -> bool:
        return 200 <= self.status < 300


def encode_request(method: str, target: str, headers: Mapping[str, str], body: bytes | None) -> bytes:
    """Return a request. Of headers whose names differ only in case, the last wins.

    Raises ValueError for a character that HTTP does not allow, such as a line break.
    """
    content = body or b""
    return _encode_head(method, target, tuple(headers.items()), len(content)) + content


class ResponseReader:
    """Collects the response to one request, which had this method."""

    def __init__(self, method: str = "GET") -> None:
        self._is_head_only = method == "HEAD"  # Its headers describe a body that never comes.
        self.response: Response | None = None
        """None until it is complete."""
        self.keeps_alive = False
        """Whether the connection can take another request."""
        self._parser = httptools.HttpResponseParser(self)
        # Browsers and curl accept these mistakes of hand-written servers too.
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True, lenient_chunked_length=True)
        self._received_bytes = 0
        self._head = bytearray()  # The start of a status line and headers, which the parser has not seen yet.
        self._status: int | None = None  # None until the headers are complete.
        self._headers: dict[bytes, str] = {}
        self._cookies: list[str] = []
        self._body = bytearray()
        self._has_length = True

    def feed(self, data: bytes) -> None:
        """Take the next bytes, or b"" at the end of the stream.

        Raises ValueError if the response is malformed or incomplete, TooLarge, and WrongProtocol if it is HTTP/2.
        """
        if not data:
            self._end_of_stream()
            return
        if not self._received_bytes and _HTTP2_FIRST_FRAME.match(data):
            raise WrongProtocol(
                "the server speaks only HTTP/2, as gRPC servers do, but chaosctl sends HTTP/1.1. "
                "Call it from a Python class: see examples/grpc and docs/reference/servers.md."
            )
        self._received_bytes += len(data)
        _check_size(self._received_bytes)
        try:
            self._parse(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self.keeps_alive = False
            if isinstance(error.__context__, TooLarge):  # The parser wraps the errors of its callbacks.
                raise error.__context__ from None
            # If the response is complete already, only the bytes after it are wrong, such as a body after status 204.
            # The response then counts, but the connection is not used again.
            if self.response is None:
                raise ValueError(f"the response is malformed: {error.__context__ or error}") from error

    def close(self) -> None:
        """Free the buffers at once.

        This object and its parser refer to each other. Unless we break that cycle, both stay until Python's garbage
        collector runs.
        """
        del self._parser

    def _parse(self, data: bytes) -> None:
        """Pass bytes to the parser, but hold back each head until it is complete and can be normalized."""
        if self._status is not None:
            self._parser.feed_data(data)
            return
        searched = max(0, len(self._head) - 2)  # The empty line may have begun in the previous bytes.
        self._head += data
        while self._status is None and (end := _END_OF_HEAD.search(self._head, searched)):
            self._parser.feed_data(_normalize_head(bytes(self._head[: end.end()])))
            del self._head[: end.end()]
            searched = 0
        if not self._head:
            return
        # Another protocol may never send an empty line.
        if self._status is not None or not b"HTTP/".startswith(self._head[:5]):
            self._parser.feed_data(bytes(self._head))
            self._head.clear()

    # The callbacks of httptools

    def on_message_begin(self) -> None:
        if self.response is not None:
            raise ValueError("a second response")

    def on_header(self, name: bytes, value: bytes) -> None:
        name = name.lower()
        text = value.strip().decode("latin-1")
        if name == b"set-cookie":
            self._cookies.append(text)
        else:
            self._headers[name] = f"{self._headers[name]}, {text}" if name in self._headers else text

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()
        if self._is_head_only and self._status >= HTTPStatus.OK:
            # A server may wrongly send the body all the same, so the connection takes no other request.
            self.response = Response(self._status, b"", self._headers, self._cookies)

    def on_body(self, data: bytes) -> None:
        self._body += data

    def on_message_complete(self) -> None:
        if self.response is not None:
            return
        if self._status is None or self._status < 200:  # An interim response, such as 100 Continue.
            self._status = None
            self._headers = {}
            return
        self.keeps_alive = self._parser.should_keep_alive()
        encoding = self._headers.get(b"content-encoding", "").lower()
        self.response = Response(
            status=self._status,
            body=_decompress(bytes(self._body), encoding),
            headers=self._headers,
            cookies=self._cookies,
            has_length=self._has_length,
        )

    def _end_of_stream(self) -> None:
        """Complete a body without a declared length, which ends with its connection (section 6.3).

        HTTP cannot tell such a body from one that was cut short, so the response says that it had no length.
        """
        is_chunked = "chunked" in self._headers.get(b"transfer-encoding", "").lower()
        if not self._status or is_chunked or b"content-length" in self._headers:
            raise ValueError("the connection was closed without a complete response")
        self._has_length = False
        self.on_message_complete()


@lru_cache(maxsize=256)  # Most requests have the path, the headers and the length of a recent one.
def _encode_head(method: str, target: str, headers: tuple[tuple[str, str], ...], content_length: int) -> bytes:
    target = _as_ascii(target, "utf-8")
    if not _VALID_TARGET.fullmatch(target):
        raise ValueError("the path has a character that must be percent-encoded")
    lines = {name.lower(): _header_line(name, value) for name, value in headers}
    if content_length or method in METHODS_WITH_BODY:
        lines["content-length"] = f"Content-Length: {content_length}"
    head = "\r\n".join([f"{method} {target} HTTP/1.1", *lines.values()])
    return head.encode("latin-1") + b"\r\n\r\n"


@lru_cache(maxsize=256)  # Even with a new path or ID, most headers are the same in every request.
def _header_line(name: str, value: str) -> str:
    line = f"{name}: {value}"
    if not _VALID_HEADER_LINE.fullmatch(line):
        raise ValueError(f"the header {name.lower()!r} has a character that HTTP does not allow")
    return line


def _as_ascii(url: str, encoding: str) -> str:
    """Percent-encode the characters outside ASCII, as a browser does (RFC 3987, 3.1)."""
    return _NOT_ASCII.sub(lambda match: quote(match[0], encoding=encoding), url)


def _normalize_head(head: bytes) -> bytes:
    """Unfold headers (RFC 9112, 5.2) and merge equal Content-Lengths (RFC 9110, 8.6), which httptools rejects.

    Lengths that differ stay an error, because nobody knows where such a body ends.
    """
    if _FOLD.search(head):
        head = b" ".join(part.removesuffix(b"\r") for part in _FOLD.split(head))
    lengths = b",".join(_CONTENT_LENGTH.findall(head)).split(b",")
    if len(lengths) > 1 and len(set(map(bytes.strip, lengths))) == 1:
        status_line, _, headers = _CONTENT_LENGTH.sub(b"", head).partition(b"\n")
        return b"%b\nContent-Length: %b\r\n%b" % (status_line, lengths[0].strip(), headers)
    return head


def _decompress(body: bytes, encoding: str) -> bytes:
    """Return a body without its Content-Encoding. Raises ValueError or TooLarge."""
    if body and encoding in UNSUPPORTED_ENCODINGS:
        raise ValueError(f"cannot decompress {encoding}; remove it from the header Accept-Encoding")
    if not body or encoding not in ZLIB_ENCODINGS:
        return body
    read = _read_gzip if body.startswith(GZIP_MAGIC) else _read_zlib
    try:
        # Stop one byte after the limit. That shows that a body is too large, without filling the memory.
        content = read(body, MAX_RESPONSE_BYTES + 1)
    except (zlib.error, gzip.BadGzipFile, EOFError) as error:
        raise ValueError(f"cannot decompress the body: {error}") from error
    _check_size(len(content))
    return content


def _read_gzip(body: bytes, max_bytes: int) -> bytes:
    """Decompress all members (RFC 1952, 2.2)."""
    with gzip.GzipFile(fileobj=BytesIO(body)) as file:
        return file.read(max_bytes)


def _read_zlib(body: bytes, max_bytes: int) -> bytes:
    stream = zlib.decompressobj()
    content = stream.decompress(body, max_bytes)
    is_complete = stream.eof and not stream.unused_data
    if len(content) < max_bytes and not is_complete:
        raise zlib.error("it is not one complete stream")
    return content


def _check_size(size: int) -> None:
    if size > MAX_RESPONSE_BYTES:
        raise TooLarge(
            f"more than {MAX_RESPONSE_BYTES >> 20} MiB",
            "Use a smaller response, or pages with `next`, {page} or {offset}.",
        )
