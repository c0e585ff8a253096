"""Measures how long an operation waits for the service, so that latency can leave out chaosctl's own work."""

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
        """Begin an operation. If it was queued behind others, `waiting_since_ns` is since when (monotonic clock)."""
        self._reset_ns = time.monotonic_ns()
        self._start_ns = waiting_since_ns
        self._end_ns: int | None = None

    def __enter__(self) -> None:
        if self._start_ns is None:
            self._start_ns = time.monotonic_ns()

    def __exit__(self, *_exception: object) -> None:
        self._end_ns = time.monotonic_ns()

    def elapsed_ns(self) -> int:
        """Return the time that the operation has waited."""
        start_ns = self._start_ns or self._reset_ns
        end_ns = self._end_ns or time.monotonic_ns()
        return end_ns - start_ns


STOPWATCH = Stopwatch()
