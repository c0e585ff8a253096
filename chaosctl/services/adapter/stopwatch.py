"""Measures how long an operation waits for the service, so that latency can leave out chaosctl's own work.

An adapter reports this time with each answer:

    build the request | connect | send and wait | decode the answer
                      |<------ measured ------->|
"""

import threading
import time


class Stopwatch(threading.local):
    """Times the operation of the current thread, from the start of its first wait to the end of its last.

    Code that waits for the service does so inside `with STOPWATCH:`. If nothing does, as with the client library of a
    database, the whole operation counts.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self, waiting_since_ns: int | None = None) -> None:
        """Begin to time a new operation.

        If the operation had to wait for a free thread, `waiting_since_ns` is when it arrived, on the monotonic clock.
        That wait counts too, because the threads were busy with the service's earlier operations.
        """
        self._operation_start_ns = time.monotonic_ns()
        self._first_wait_start_ns = waiting_since_ns
        self._last_wait_end_ns: int | None = None

    def __enter__(self) -> None:
        if self._first_wait_start_ns is None:
            self._first_wait_start_ns = time.monotonic_ns()

    def __exit__(self, *_exception: object) -> None:
        self._last_wait_end_ns = time.monotonic_ns()

    def elapsed_ns(self) -> int:
        """Return the time that the operation has waited."""
        start_ns = self._first_wait_start_ns or self._operation_start_ns
        end_ns = self._last_wait_end_ns or time.monotonic_ns()
        return end_ns - start_ns


STOPWATCH = Stopwatch()
"""One object for all threads. As a `threading.local`, it keeps separate times for each of them."""
