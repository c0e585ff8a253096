"""One connection to an HTTP server. It carries one request at a time, and every wait on it has a time limit."""

import math
import select
import socket
import ssl
import struct
import time

from chaosctl.adapter.http_messages import Response, ResponseReader

READ_BYTES = 1 << 16


class Connection:
    """Sends a request on a connected socket, and reads its response. After any error, it must be closed."""

    def __init__(self, connected: socket.socket, timeout_s: float) -> None:
        self.is_reusable = False
        """Whether it has carried a whole response, after which the server accepts another request."""
        self._socket = connected
        self._timeout_s = timeout_s
        self._poll = select.poll()
        self._poll.register(connected, select.POLLIN)
        _set_timeout(connected, timeout_s)

    def send(self, request: bytes) -> None:
        """Send a request. Raises OSError."""
        self.is_reusable = False
        try:
            self._socket.sendall(request)
        except BlockingIOError as error:
            raise TimeoutError("timed out") from error

    def receive(self) -> Response:
        """Return the response. Raises OSError, or ValueError if it is malformed, incomplete or too large.

        No read starts after the timeout, so even a response that trickles in for ever ends within twice that time.
        """
        deadline = time.monotonic() + self._timeout_s
        reader = ResponseReader()
        try:
            while reader.response is None:
                if time.monotonic() > deadline:
                    raise TimeoutError("timed out")
                reader.feed(self._socket.recv(READ_BYTES))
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


def _set_timeout(connected: socket.socket, timeout_s: float) -> None:
    """Limit each read and write. One that takes longer raises TimeoutError with TLS, and BlockingIOError without.

    Python's timeout adds a poll(2) to every call, and each system call hands the interpreter to another thread. The
    kernel's timeout costs nothing, but the ssl module would retry after it for ever.
    """
    if isinstance(connected, ssl.SSLSocket):
        connected.settimeout(timeout_s)
        return
    seconds, microseconds = divmod(math.ceil(timeout_s * 1e6), 1_000_000)
    timeval = struct.pack("ll", seconds, microseconds)
    connected.settimeout(None)
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeval)
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, timeval)
