"""Finds the timeouts that are running in a simulated node, so that the page can draw them as they run out."""

from collections.abc import Iterator, Mapping
from operator import attrgetter
from types import CodeType
from typing import Any, NamedTuple

from chaosctl.node.node import Node
from chaosctl.node.shapes import Countdown
from chaosctl.node.stepper import Timer
from chaosctl.runner.runtimes.simulated_node import SimulatedHost
from chaosctl.support.units import NS_PER_MS, to_ns

SPARE_TIMERS = 12
"""How many ended timers a tracker may always keep, so that a node with few timers does not clean up at each one."""


class RunningTimeout(NamedTuple):
    """A timeout that runs."""

    name: str
    start_ns: int
    end_ns: int


class _PatternWait(NamedTuple):
    """A timer on which the pattern's code waits, with the `methods` on the stack of its task, from the outermost."""

    methods: list[CodeType]
    start_ns: int
    seconds: float

    def as_timeout(self, name: str) -> RunningTimeout:
        return RunningTimeout(name, self.start_ns, self.start_ns + to_ns(self.seconds))


class TimeoutTracker:
    """Remembers when the timers and deadlines of one node were set."""

    def __init__(self, node: Node, host: SimulatedHost) -> None:
        self._node = node
        self._host = host
        self._timer_starts_ns: dict[Timer, int] = {}
        self._deadlines: dict[str, RunningTimeout] = {}  # The countdowns that name a deadline, as last seen.

    def saw_timer(self, timer: Timer) -> None:
        """Note when a timer starts, and from time to time forget the timers that have ended."""
        if len(self._timer_starts_ns) > 2 * len(self._host.scheduler.timers) + SPARE_TIMERS:  # Most have ended.
            self._timer_starts_ns = {each: self._timer_starts_ns[each] for each in self._host.scheduler.timers}
        self._timer_starts_ns[timer] = self._host.now_ns()

    def running(self, countdowns: Mapping[str, Countdown]) -> Iterator[RunningTimeout]:
        """Yield a timeout for each countdown that is running.

        A countdown names either a deadline, or a method in which a task may be waiting for a timer. If the node
        declares no countdown at all, yield its longest wait instead, named after the method that waits.
        """
        now_ns = self._host.now_ns()
        waits = []
        for timer in self._host.scheduler.timers:
            if methods := _methods_of(timer):
                waits.append(_PatternWait(methods, self._timer_starts_ns[timer], timer.seconds))

        for name, countdown in countdowns.items():
            if isinstance(countdown.until, int | float):
                clock = self._node.incarnation.clock
                end_ns = now_ns + to_ns(clock.true_seconds(countdown.until - clock.now()))
                # A deadline does not tell when it was set. So its countdown starts when we see that it has moved.
                # `end_ns` comes from floating-point seconds, so a tiny difference is not a move.
                if name not in self._deadlines or abs(self._deadlines[name].end_ns - end_ns) > NS_PER_MS:
                    self._deadlines[name] = RunningTimeout(name, now_ns, end_ns)
                yield self._deadlines[name]
            elif countdown.until:
                found = [wait for wait in waits if countdown.until.__code__ in wait.methods]
                if found:
                    yield found[-1].as_timeout(name)

        if waits and not countdowns:
            longest = max(waits, key=attrgetter("seconds"))
            yield longest.as_timeout(longest.methods[-1].co_name.replace("_", " "))


def _methods_of(timer: Timer) -> list[CodeType]:
    """Return the functions of the pattern in which the task of a timer waits, from the outermost."""
    methods = []
    coroutine: Any = timer.task.coroutine
    while frame := getattr(coroutine, "cr_frame", None):
        if frame.f_globals.get("__package__") != "chaosctl.node":
            methods.append(frame.f_code)
        coroutine = coroutine.cr_await
    return methods
