"""The `bench` fixture, which runs one node in memory, without a runner or a network."""

from collections.abc import Callable

import pytest
import trio

from chaosctl.node.pattern import Pattern
from chaosctl.node.role import Role
from tests.node.fake_host import Bench, make_pattern


@pytest.fixture
def bench(nursery: trio.Nursery) -> Callable[..., Bench]:
    """Return a function that builds a bench from roles, as in `bench(echoer=Echoer)`, or from a whole `pattern`.

    The node's tasks run in pytest-trio's `nursery`, so they end with the test.
    """

    def build(*, nodes: tuple[str, ...] = ("n1",), pattern: Pattern | None = None, **roles: type[Role]) -> Bench:
        return Bench(nursery, pattern or make_pattern(roles), nodes)

    return build
