"""A search of many short runs does not grow."""

import gc
import weakref

import pytest

from chaosctl.support import garbage_collector


class Node:
    def __init__(self):
        self.itself = self


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("generation", [0, 1])
def test_a_run_that_has_survived_a_collection_is_freed_later(generation):
    with garbage_collector.paused():
        node = Node()
        reference = weakref.ref(node)
        gc.collect(generation)
        del node
        for _ in range(200):
            garbage_collector.collect_between_runs()
        assert reference() is None
