"""What can happen to one node of the model: a message arrives, a timer fires, a sync ends, or the node restarts.

A search keeps very many inputs, so each is a plain integer. A message is its index in `StateSpace.messages`, and all
other inputs are negative. Here, a node gets message 5, finishes a sync, crashes at the second point that it passes
after that sync, and starts again:

    (5, SYNC, crash_mark(1), RESTART)
"""

from collections.abc import Iterator
from itertools import zip_longest

Input = int

RESTART = -1
"""The node starts, after a crash if it was running."""

SYNC = -2
"""The node's disk finishes a sync."""

# Timers and crash marks count down from these.
_FIRST_TIMER = -3
_FIRST_CRASH_MARK = -1_000_000


def is_message(taken: Input) -> bool:
    return taken >= 0


def is_timer(taken: Input) -> bool:
    return _FIRST_CRASH_MARK < taken <= _FIRST_TIMER


def timer_input(index: int) -> Input:
    """Return the input that fires the timer with this index in `NodeState.timers`."""
    return _FIRST_TIMER - index


def timer_index(taken: Input) -> int:
    return _FIRST_TIMER - taken


def crash_mark(point_index: int) -> Input:
    """Return the mark which says that a crash cuts the previous input off, at this index in `Reaction.points`."""
    return _FIRST_CRASH_MARK - point_index


def with_crash_points(inputs: tuple[Input, ...]) -> Iterator[tuple[Input, int | None]]:
    """Yield each input but the crash marks, with the index of the point at which a crash cuts it off, or with None."""
    for taken, following in zip_longest(inputs, inputs[1:]):
        if taken <= _FIRST_CRASH_MARK:
            continue
        if following is not None and following <= _FIRST_CRASH_MARK:
            yield taken, _FIRST_CRASH_MARK - following
        else:
            yield taken, None
