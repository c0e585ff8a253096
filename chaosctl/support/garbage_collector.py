"""Settings of Python's garbage collector, without which the cost of a run would grow faster than its length.

A full collection visits every object that is alive. A long run keeps millions of them, and makes little garbage in
reference cycles, which is all that the collector frees. So we let it run less often, and not at all during an analysis.
"""

import gc
from collections.abc import Iterator
from contextlib import contextmanager

THRESHOLD = 10_000
"""Allocations between two collections. Python's default is 700."""

SEARCH_THRESHOLD = 100_000
"""The same in a search, which also collects between its short runs. A long run would keep too much garbage."""


def begin_start_up() -> None:
    """Do not collect until `end_start_up`, because imports create many objects and almost no garbage."""
    gc.disable()
    set_threshold(THRESHOLD)


def end_start_up() -> None:
    """Collect again, but never visit what has been imported so far. Does nothing without `begin_start_up`."""
    if not gc.isenabled():
        gc.freeze()
        gc.enable()


def set_threshold(allocations: int) -> None:
    """Collect after this many allocations from now on."""
    gc.set_threshold(allocations, *gc.get_threshold()[1:])


def collect_between_runs() -> None:
    """Collect the young objects, and also each older generation whose turn has come.

    Python looks at older generations only in a collection that it starts itself, and short runs never cause one. So
    whatever had survived one of our collections would stay for ever.
    """
    _, middle_count, old_count = gc.get_count()
    _, middle_threshold, old_threshold = gc.get_threshold()
    if old_count > old_threshold:
        gc.collect(2)
    elif middle_count > middle_threshold:
        gc.collect(1)
    else:
        gc.collect(0)


@contextmanager
def paused() -> Iterator[None]:
    """Do not collect in this block. Checks and metrics create many objects, and almost no cycles."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
