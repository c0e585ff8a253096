"""What a run is doing right now, so that a long wait explains itself. Displays read it, and no verdict does.

    step 3 of 14, isolate-leader: waiting for another node to take over, 4 of at most 30 s

The first part is the *phase*, and the second its *wait*. Each lasts until the next one begins.
"""

from collections.abc import Callable

from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S


class Activity:
    """The phase and the wait of one run. Times are those of the run, so they follow a simulation or a slowdown."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self.on_step: Callable[[str], None] = lambda _phase: None
        """Called when a step of a stepwise run begins."""
        self.is_rate_limited: Callable[[], bool] = lambda: False
        """Returns whether our own requests wait after a 429, which prolongs whatever needs them."""
        self._work = ""
        self.begin("start")

    def begin(self, phase: str, length_ns: int = 0) -> None:
        """Enter a phase, whose length may be known in advance."""
        self._phase = phase
        self._awaited: str | Callable[[], str] = ""
        self._since_ns = self._now_ns()
        self._limit_ns = length_ns

    def begin_step(self, number: int, count: int | None, fault: str) -> None:
        """Enter a step of a stepwise run. `count` is the number of steps, or None if they go on until time is up."""
        step = f"step {number} of {count}" if count else f"step {number}"
        self.begin(f"{step}, {printable(fault)}")
        self.on_step(self._phase)

    def wait_for(self, awaited: str | Callable[[], str], timeout_ns: int = 0, *, elapsed_ns: int = 0) -> None:
        """Say what the phase now waits for, such as "a leader". Pass a function if the text changes during the wait.

        `elapsed_ns` is the part of the timeout that earlier rounds of the same wait have used.
        """
        self._awaited = awaited
        self._since_ns = self._now_ns() - elapsed_ns
        self._limit_ns = timeout_ns

    def show_work(self, text: str) -> None:
        """Show a step of `support/progress.py`, such as "Pulling redis", as a part of the phase."""
        self._work = printable(text)

    @property
    def waited_s(self) -> float:
        """How long the present wait has lasted; 0 if there is none."""
        return (self._now_ns() - self._since_ns) / NS_PER_S if self._awaited else 0

    def phase_text(self) -> str:
        phase = f"{self._phase} ({self._work})" if self._work else self._phase
        return phase if self._awaited else f"{phase}, {self._time_text('of')}"

    def wait_text(self) -> str:
        """Return what the run waits for, and since when; "" if it waits for nothing."""
        awaited = self._awaited() if callable(self._awaited) else self._awaited
        if self.is_rate_limited():
            awaited = f"{awaited} (rate limit, status 429)" if awaited else "a rate limit (status 429)"
        if not awaited:
            return ""
        return f"{printable(awaited)}, {self._time_text('of at most')}"

    def text(self) -> str:
        wait = self.wait_text()
        return f"{self.phase_text()}: waiting for {wait}" if wait else self.phase_text()

    def _time_text(self, relation: str) -> str:
        """Return the elapsed time with its limit, such as "4 of at most 30 s".

        A limit that has passed is left out, because some waits start their timeout again whenever they make progress.
        """
        elapsed_s = (self._now_ns() - self._since_ns) // NS_PER_S
        limit_s = round(self._limit_ns / NS_PER_S, 1)
        if limit_s and elapsed_s <= limit_s:
            return f"{elapsed_s} {relation} {limit_s:g} s"
        return f"{elapsed_s} s"
