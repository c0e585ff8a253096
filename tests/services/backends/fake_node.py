"""The parts of a node that a storage backend uses, around a fake host and an in-memory disk.

Leaving a `running_node` block is a crash, and a second block on the same `Disk` is the restart.
"""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from types import SimpleNamespace

import trio

from chaosctl.node.clock import NodeClock
from chaosctl.node.host import Settings
from chaosctl.node.points import PointTracker
from chaosctl.node.reporter import EventReporter
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import MessageEncoder
from chaosctl.runner.runtimes.node_process import TrioScheduler

NODE_ID = "n1"


class Disk:
    """The node's own disk, which outlives its incarnations."""

    def __init__(self):
        self.data = {}

    def load(self, lost):
        assert not lost
        return dict(self.data)

    async def commit(self, writes, seconds):
        await trio.sleep(seconds)
        for key, value in writes.items():
            if value is None:
                self.data.pop(key, None)
            else:
                self.data[key] = value


@dataclass
class FakeIncarnation:
    """Stands in for `Incarnation`, and collects the lines that it sends to the runner."""

    store: NodeStore
    points: PointTracker
    events: EventReporter
    clock: NodeClock
    sent_lines: list[bytes]

    def count_sent(self, event):
        """Return how often the runner has received an event of this name."""
        return sum(f'"{event}"'.encode() in line for line in self.sent_lines)


@asynccontextmanager
async def running_node(disk, incarnation):
    """Yield the incarnation with this number, counted from 0."""
    host = SimpleNamespace(
        disk=disk,
        now_ns=lambda: 0,
        scheduler=TrioScheduler(),
        is_drained=lambda: False,
    )
    store = NodeStore(host, 0.0, 0)
    sent_lines = []
    settings = Settings(events=True, incarnation=incarnation)
    encoder = MessageEncoder(NODE_ID, (NODE_ID,), incarnation, names_causes=True)
    events = EventReporter(settings, encoder, store, sent_lines.append)
    points = PointTracker(host, None, settings, encoder, unsynced_keys=list)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.commit_forever, _fail_test)
        yield FakeIncarnation(store, points, events, NodeClock(host), sent_lines)
        nursery.cancel_scope.cancel()


async def _fail_test(reason):
    """Called where a real node would crash."""
    raise AssertionError(reason)
