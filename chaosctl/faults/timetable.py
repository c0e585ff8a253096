"""The clock by which faults begin and end. It shows the times of the file, and stops while a user's command runs.

Take a `command` fault from 1 s to 3 s, whose `start` takes 3 s and whose `end` takes 1 s, and another fault at 4 s:

    timetable   0   1 . . . . . 1   2   3 . 3   4
    run time    0   1   2   3   4   5   6   7   8
                    |--start----|in force|end|  |the next fault

So everything happens in the order of the file: faults that it keeps apart stay apart, and those that it overlaps
overlap. The run time is ahead by the *shift*.
"""

from collections.abc import Callable, Hashable
from heapq import heappop, heappush
from itertools import count
from typing import NamedTuple

from chaosctl.faults.control import Control
from chaosctl.support.units import END_OF_TIME


class FaultTimetable:
    """Runs the actions that begin and end faults. All times are those of the timetable, unless they say otherwise."""

    def __init__(self, control: Control) -> None:
        self.can_stop = False
        """Set this before the first timer. Without it, the timetable is the run's own clock, with the run's timers."""
        self.shift_ns = 0
        """For how long it has stood still, without a stop that still lasts."""
        self._control = control
        self._entries: list[_Entry] = []  # A heap.
        self._numbers = count()
        self._stoppers: set[Hashable] = set()
        self._holders: set[Hashable] = set()  # The stoppers that also keep back a fault that is due already.
        self._stopped_at_ns = 0
        self._running: _Entry | None = None

    @property
    def is_held(self) -> bool:
        return bool(self._holders)

    @property
    def lateness_ns(self) -> int:
        """How late the action is that runs now. `now_ns` hides that, or a late fault would reach into the next one."""
        return self._control.now_ns() - self.shift_ns - self._running.time_ns if self._running else 0

    def now_ns(self) -> int:
        return self._running.time_ns if self._running else self._reading_ns()

    def next_start_ns(self) -> int:
        """Return the first time for which `start_at` still has an action, or END_OF_TIME."""
        return min((entry.time_ns for entry in self._entries if entry.is_start), default=END_OF_TIME)

    def start_at(self, time_ns: int, action: Callable[[], object]) -> None:
        """Run an action that may begin a fault, now if its time has passed. It waits while the timetable is held."""
        if self.can_stop:
            self._add(_Entry(time_ns, is_start=True, number=next(self._numbers), action=action))
            self._run_due()
        elif time_ns <= self.now_ns():
            action()
        else:
            self._control.call_at(time_ns, action)

    def end_at(self, time_ns: int, action: Callable[[], object]) -> None:
        """Run an action that ends a fault."""
        if self.can_stop:
            self._add(_Entry(time_ns, is_start=False, number=next(self._numbers), action=action))
        else:
            self._control.call_at(time_ns, action)

    def stop(self, stopper: Hashable) -> None:
        """Stand still until `release`. Faults that are due at this very time still begin."""
        self.can_stop = True
        self._stopped_at_ns = self.now_ns()
        self._stoppers.add(stopper)

    def hold(self, holder: Hashable) -> None:
        """Stand still, and begin no fault, until `release`."""
        self.stop(holder)
        self._holders.add(holder)

    def release(self, stopper: Hashable, begin_waiting: Callable[[], None]) -> None:
        """Undo `stop` and `hold`. `begin_waiting` is for faults whose turn came before that of all due actions."""
        if stopper not in self._stoppers:
            return
        self._stoppers.remove(stopper)
        self._holders.discard(stopper)
        if not self._stoppers:
            self.shift_ns = self._control.now_ns() - self._stopped_at_ns
        begin_waiting()
        self._run_due()
        self._set_timer()

    def _reading_ns(self) -> int:
        return self._stopped_at_ns if self._stoppers else self._control.now_ns() - self.shift_ns

    def _add(self, entry: "_Entry") -> None:
        heappush(self._entries, entry)
        if self._entries[0] is entry:
            self._set_timer()

    def _set_timer(self) -> None:
        """Wake up for the first entry. A timer that a shift or an earlier entry has outdated does nothing."""
        if not self._entries:
            return
        first = self._entries[0]
        shift_ns = self.shift_ns

        def on_timer() -> None:
            if self._entries and self._entries[0] is first and self.shift_ns == shift_ns:
                self._run_due()
                if not self._stoppers and self._entries and self._entries[0] is first:
                    self._set_timer()  # A real timer may round its time down.

        self._control.call_at(max(first.time_ns + shift_ns, self._control.now_ns()), on_timer)

    def _run_due(self) -> None:
        if self._running:
            return  # The loop below is running already, and will find what its action has added.
        while self._entries and self._is_due(self._entries[0]):
            self._running = heappop(self._entries)
            try:
                self._running.action()
            finally:
                self._running = None
            self._set_timer()

    def _is_due(self, entry: "_Entry") -> bool:
        return entry.time_ns <= self._reading_ns() and not (entry.is_start and self.is_held)


class _Entry(NamedTuple):
    """An action with its time. Of those with the same time, the ends of faults come first."""

    time_ns: int
    is_start: bool
    number: int
    action: Callable[[], object]
