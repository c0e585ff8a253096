"""Pauses the load, as while chaosctl reads the data back, and records when. Metrics leave that time out."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from chaosctl.recording.event_types.runner import LoadPaused, LoadResumed
from chaosctl.runner.journaling.journal import Journal


class LoadPause:
    """While it is active, no operation of the load falls due. Those in flight go on, and so do probes and retries.

    Pauses nest, so the load resumes when each `begin` has had its `end`. One without an end lasts as long as the load.
    """

    def __init__(self, journal: Journal, on_resume: Callable[[], None]) -> None:
        self._journal = journal
        self._on_resume = on_resume
        self._depth = 0

    @property
    def is_active(self) -> bool:
        return self._depth > 0

    def begin(self) -> None:
        if not self.is_active:
            self._journal.event(LoadPaused)
        self._depth += 1

    def end(self) -> None:
        assert self.is_active, "each end has a begin"
        self._depth -= 1
        if not self.is_active:
            self._journal.event(LoadResumed)
            self._on_resume()

    @contextmanager
    def during(self) -> Iterator[None]:
        self.begin()
        try:
            yield
        finally:
            self.end()
