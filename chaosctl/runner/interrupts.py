"""Turns Ctrl-C and SIGTERM into an orderly end of the run, which keeps everything recorded so far."""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import trio

from chaosctl.runner.result import RunStatus


class Interrupts:
    """A context manager that handles both signals. A second signal does not disturb the cleanup.

    Enter it around `trio.run`, so that no KeyboardInterrupt hits trio's startup or shutdown.
    `trio.open_signal_receiver` would need a task, and an extra task changes the random order in a simulation.
    """

    def __init__(self, status: RunStatus) -> None:
        self._status = status
        self._scope = trio.CancelScope()
        self._token: trio.lowlevel.TrioToken | None = None  # Set only inside `cancellable`.

    def __enter__(self) -> None:
        # Python allows signal handlers only in the main thread.
        gets_signals = threading.current_thread() is threading.main_thread()
        numbers = (signal.SIGINT, signal.SIGTERM) if gets_signals else ()
        self._previous_handlers = {number: signal.signal(number, self._on_signal) for number in numbers}

    def __exit__(self, *_error: object) -> None:
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)

    @contextmanager
    def cancellable(self) -> Iterator[None]:
        """Cancel the block at the first signal, or at once if a signal has already arrived."""
        self._token = trio.lowlevel.current_trio_token()
        try:
            with self._scope:
                yield
        finally:
            self._token = None

    def _on_signal(self, _number: int, _frame: object) -> None:
        self._status.interrupted = True
        if self._token is None:  # No task is inside the scope, so it is safe to cancel it from here.
            self._scope.cancel()
        else:  # A signal handler can interrupt trio anywhere, so leave the cancellation to trio's loop.
            self._token.run_sync_soon(self._scope.cancel)
