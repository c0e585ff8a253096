"""A progress line and clean interruption for commands that run many simulations."""

import shutil
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import TracebackType

MIN_REDRAW_INTERVAL_S = 0.2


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
            self._write(text[: shutil.get_terminal_size().columns - 1])

    def say(self, text: str) -> None:
        """Print a line that stays, with or without a terminal."""
        self._write("")
        print(text, file=sys.stderr, flush=True)

    def _write(self, text: str) -> None:
        if self._is_shown:
            print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)


@contextmanager
def interruptible() -> Iterator[None]:
    """Turn SIGINT and SIGTERM into KeyboardInterrupt, so that a search can stop and report its partial results."""
    previous = {number: signal.signal(number, signal.default_int_handler) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
