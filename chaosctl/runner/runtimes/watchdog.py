"""Ends a simulation in which a node computes for ever without awaiting.

Such a task never returns to the stepper, so the virtual clock gets no turn to notice it. So a timer signal fires after
every second of CPU time, and its handler checks whether the simulation has taken a step since the last signal.
"""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from chaosctl.runner.runtimes.guard import current_node

CHECK_INTERVAL_S = 1.0
"""CPU time between two checks."""

MAX_BUSY_S = 15.0
"""CPU time without a simulation step after which the run is ended."""


class BusyLoop(BaseException):
    """Interrupts a busy loop. It is a BaseException so that `except Exception` in a pattern cannot swallow it."""


@contextmanager
def stop_busy_loops(
    get_position: Callable[[], object], end: Callable[[str], None], is_interrupted: Callable[[], bool]
) -> Iterator[None]:
    """End the simulation if a node computes for `MAX_BUSY_S` without awaiting.

    `get_position` returns something that each step changes. `end` gets the reason, before BusyLoop is raised.

    Once `is_interrupted` returns True, as after Ctrl-C, the limit drops to one check. The watchdog uses a signal, so it
    does nothing outside of the main thread, or on Windows.
    """
    if threading.current_thread() is not threading.main_thread() or not hasattr(signal, "setitimer"):
        yield
        return

    interval_s = min(CHECK_INTERVAL_S, MAX_BUSY_S)
    last_position: object = None
    stuck_s = 0.0

    def on_alarm(_signal: int, _frame: FrameType | None) -> None:
        nonlocal last_position, stuck_s
        position = get_position()
        stuck_s = stuck_s + interval_s if position == last_position else 0.0
        last_position = position

        limit_s = interval_s if is_interrupted() else MAX_BUSY_S
        node = current_node.get()  # The handler runs in the context of the interrupted task. None if that is no node.
        if stuck_s >= limit_s and node is not None:
            end(f"{node} computed for {stuck_s:g} s of CPU time without yielding")
            raise BusyLoop

    previous_handler = signal.signal(signal.SIGVTALRM, on_alarm)
    signal.setitimer(signal.ITIMER_VIRTUAL, interval_s, interval_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous_handler)
