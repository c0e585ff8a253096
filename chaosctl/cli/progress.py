"""Progress on stderr and clean interruption, for commands that take long."""

import shutil
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import TracebackType

from chaosctl import progress

MIN_REDRAW_INTERVAL_S = 0.2

LOG_INTERVAL_S = 30.0
"""Without a terminal, the current step is printed after this much work."""


class ProgressLine:
    """A status line on stderr that is redrawn in place and erased on exit. It is silent without a terminal."""

    def __init__(self) -> None:
        self._is_shown = sys.stderr.isatty()
        self._shown_at = 0.0

    def __enter__(self) -> "ProgressLine":
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self._write("")

    def show(self, text: str) -> None:
        """Replace the line, unless it was redrawn less than MIN_REDRAW_INTERVAL_S ago."""
        if self._is_shown and time.monotonic() - self._shown_at >= MIN_REDRAW_INTERVAL_S:
            self._shown_at = time.monotonic()
            self.draw(text)

    def draw(self, text: str) -> None:
        """Replace the line now."""
        self._write(text[: shutil.get_terminal_size().columns - 1])

    def say(self, text: str) -> None:
        """Print a line that stays, with or without a terminal."""
        self._write("")
        print(text, file=sys.stderr, flush=True)

    def _write(self, text: str) -> None:
        if self._is_shown:
            print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)


@contextmanager
def showing_steps() -> Iterator[None]:
    """Show the steps of simulating, checking and reporting a run. Each step erases its line when it ends."""
    with progress.reported_to(ProgressLine().draw if sys.stderr.isatty() else _StepLog().show):
        yield


class _StepLog:
    """Prints a step now and then, so that a long run is not silent in CI. A short run prints nothing."""

    def __init__(self) -> None:
        self._step_started_at: float | None = None
        self._unreported_s = 0.0

    def show(self, text: str) -> None:
        now = time.monotonic()
        if self._step_started_at is not None:
            self._unreported_s += now - self._step_started_at
        self._step_started_at = now if text else None
        if text and self._unreported_s >= LOG_INTERVAL_S:
            self._unreported_s = 0.0
            print(text, file=sys.stderr, flush=True)


@contextmanager
def interruptible() -> Iterator[None]:
    """Turn SIGINT and SIGTERM into KeyboardInterrupt, so that a search can stop and report its partial results."""
    previous = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
