"""One connection to an HTTP server. It carries one request at a time, and every wait on it has a time limit.

`HttpClient` opens these connections and reuses them. A fault may pause the server or cut it off at any moment, and the
time limits keep that from blocking a thread for ever.
"""

import math
import select
import socket
import ssl
import struct
import time

from chaosctl.services.adapter.http.messages import Response, ResponseReader

MAX_READ_BYTES = 64 * 1024
MICROSECONDS_PER_SECOND = 1_000_000


class Connection:
    """Sends a request on a connected socket, and reads its response. After any error, it must be closed."""

    def __init__(self, sock: socket.socket, timeout_s: float) -> None:
        self.is_reusable = False
        """Whether it has carried a whole response, after which the server accepts another request."""
        self._socket = sock
        self._timeout_s = timeout_s
        self._poll = select.poll()
        self._poll.register(sock, select.POLLIN)
        _set_timeout(sock, timeout_s)

    def send(self, request: bytes) -> None:
        """Send a request. Raises OSError."""
        self.is_reusable = False
        try:
            self._socket.sendall(request)
        except BlockingIOError as error:
            raise TimeoutError("timed out") from error

    def receive(self) -> Response:
        """Return the response. Raises OSError, or ValueError if it is malformed, incomplete or too large.

        The socket limits only a single read, so a response that arrives byte by byte could go on for ever. Therefore no
        read starts after the deadline. The last read may take a whole timeout itself, so this takes at most two.
        """
        deadline = time.monotonic() + self._timeout_s
        reader = ResponseReader()
        try:
            while reader.response is None:
                if time.monotonic() > deadline:
                    raise TimeoutError("timed out")
                reader.feed(self._socket.recv(MAX_READ_BYTES))
        except BlockingIOError as error:
            raise TimeoutError("timed out") from error
        finally:
            reader.close()
        self.is_reusable = reader.keeps_alive
        return reader.response

    def is_readable(self, within_ms: int = 0) -> bool:
        """Return whether the server has sent something or has closed the connection."""
        return bool(self._poll.poll(within_ms))

    def close(self) -> None:
        self._socket.close()


def _set_timeout(sock: socket.socket, timeout_s: float) -> None:
    """Limit each read and write. One that takes longer raises TimeoutError with TLS, and BlockingIOError without.

    Python's own `settimeout` calls poll(2) before every read and write. That is slow with many threads, because each
    system call hands the interpreter to another thread. So a plain socket gets the kernel's timeout, which needs no
    further call. A TLS socket cannot use that: the ssl module would try again after each timeout, for ever.
    """
    if isinstance(sock, ssl.SSLSocket):
        sock.settimeout(timeout_s)
        return
    seconds, microseconds = divmod(math.ceil(timeout_s * MICROSECONDS_PER_SECOND), MICROSECONDS_PER_SECOND)
    timeval = struct.pack("ll", seconds, microseconds)
    sock.settimeout(None)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeval)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, timeval)
