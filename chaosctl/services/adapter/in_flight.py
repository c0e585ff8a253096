"""Sends SIGTERM while a program is working on HTTP requests, and reports which of them still get their response.

A program *drains* if it finishes those requests before it exits. A request is *in flight* once it was sent in full and
the program has begun to read it. Before that, even a correct server breaks it: closing the port resets the connections
that wait to be accepted, and a connection with an unread request looks idle. Linux tells us how far each one has come.

We report only the responses, and the analysis counts all other requests as dropped, because the adapter dies together
with a program that has to be killed.
"""

import select
import socket
import threading
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from http import HTTPStatus

from chaosctl.services.network.socket_diag import open_socket_diag, socket_state

MAX_WAIT_S = 0.1
"""How long SIGTERM waits for requests to be in flight."""

POLL_S = 0.0002

Report = Callable[[dict[str, object]], None]


@dataclass(eq=False)
class SentRequest:
    """A request that was sent in full, and whose client waits for the response."""

    connection: socket.socket
    method: str
    size_bytes: int
    signal_ns: int | None = None
    """When SIGTERM found it in flight, on the monotonic clock."""
    had_response: bool = False
    """Whether its response was there right after the signal. That may have come first, so it proves no draining."""


class _ThreadState(threading.local):
    is_in_operation = False
    """False while the thread makes a request of the adapter's own, such as the one for the leader."""


class InFlightRequests:
    """The requests of the clients' operations at one node. Any thread may call the methods."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._thread = _ThreadState()
        self._operation_count = 0
        self._requests: set[SentRequest] = set()
        self._last_status_by_method: dict[str, int] = {}
        self._report: Report | None = None  # Set at the signal.

    def operation(self, perform: Callable[[], None]) -> Callable[[], None]:
        """Note that an operation has arrived. Return a job for any thread, which performs it and notes its requests."""

        def job() -> None:
            self._thread.is_in_operation = True
            try:
                perform()
            finally:
                self._thread.is_in_operation = False
                with self._lock:
                    self._operation_count -= 1

        with self._lock:
            self._operation_count += 1
        return job

    def saw_sent(self, request: SentRequest) -> None:
        if self._thread.is_in_operation:
            with self._lock:
                self._requests.add(request)

    def saw_end(self, request: SentRequest, status: int | None) -> None:
        """Note the status of a whole response, or None if none came. Call this before the connection is closed."""
        with self._lock:
            self._requests.discard(request)
            if status is None or not self._thread.is_in_operation:
                return
            if self._report is None:
                self._last_status_by_method[request.method] = status
            elif request.signal_ns is None:
                return
            elif self._is_new_error(request, status):
                self._report({"type": "request_dropped", "status": status})
            else:
                after_ns = 0 if request.had_response else time.monotonic_ns() - request.signal_ns
                self._report({"type": "request_finished", "after_ns": after_ns})

    def interrupt(self, send_sigterm: Callable[[], None], ports: Collection[int], report: Report) -> None:
        """Call `send_sigterm` when all operations are in flight at these ports, or after `MAX_WAIT_S`.

        Without ports, or if the kernel does not describe sockets, call it at once and report nothing.
        """
        kernel = open_socket_diag() if ports else None
        if kernel is None:
            send_sigterm()
            return
        deadline_s = time.monotonic() + MAX_WAIT_S
        with kernel:
            while True:
                with self._lock:  # No request may end between our look at it and the signal.
                    caught = [request for request in self._requests if _is_in_flight(request, ports, kernel)]
                    has_caught_all = 0 < len(caught) == self._operation_count
                    if has_caught_all or time.monotonic() > deadline_s:
                        send_sigterm()
                        self._saw_signal(caught, report)
                        return
                time.sleep(POLL_S)

    def _saw_signal(self, caught: list[SentRequest], report: Report) -> None:
        for request in caught:
            request.signal_ns = time.monotonic_ns()
            request.had_response = _is_readable(request.connection)
        self._report = report
        report({"type": "requests_in_flight", "count": len(caught)})

    def _is_new_error(self, request: SentRequest, status: int) -> bool:
        """Return whether a status stands for a cancelled request. A standby may have sent 503 before the signal too."""
        return status >= HTTPStatus.INTERNAL_SERVER_ERROR and status != self._last_status_by_method.get(request.method)


IN_FLIGHT = InFlightRequests()
"""Those of this adapter's node."""


def _is_in_flight(request: SentRequest, ports: Collection[int], kernel: socket.socket) -> bool:
    try:
        client, server = request.connection.getsockname(), request.connection.getpeername()
        state = socket_state(kernel, local=server, remote=client)
    except (OSError, LookupError):  # The connection is not accepted yet, or is closed already.
        return False
    is_at_program = server[1] in ports  # A redirect leads to another node.
    return is_at_program and state.unread_bytes < request.size_bytes and not _is_readable(request.connection)


def _is_readable(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))
