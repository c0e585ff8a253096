"""An in-memory runtime for one node. It collects the node's output, and its disk survives crashes.

`Bench` plays everything around the node n1: the runner, clients and other nodes. The fixture `bench` makes one:

    node = bench(echoer=Echoer)                                # The roles, by name.
    await node.start()
    answer = await node.ask(type="echo", msg_id=1, text="hi")  # The keywords are the body of a message.

If a role derives from `Probe`, `node.probe` is its instance, so that a test can act as that role. A line is a
message that the node wrote, as {"src", "dest", "body"}. An incarnation is the life of a node from one start to its
crash.
"""

import json
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, ClassVar

import pytest
import trio
import trio.testing

from chaosctl.node.host import Settings
from chaosctl.node.node import Node
from chaosctl.node.pattern import Pattern
from chaosctl.node.role import Role
from chaosctl.runner.runtimes.node_process import TrioScheduler
from chaosctl.support.units import NS_PER_S, to_ns

MAX_TEST_S = 3600
"""A limit in virtual seconds, so a test that hangs fails at once."""


def _run_in_virtual_time(test: Callable[[], Awaitable[Any]], *, instruments: Any, **_: Any) -> Any:
    async def bounded() -> Any:
        with trio.fail_after(MAX_TEST_S):
            return await test()

    return trio.run(bounded, instruments=instruments, clock=trio.testing.MockClock(autojump_threshold=0))


in_virtual_time = pytest.mark.trio(run=_run_in_virtual_time)
"""Marks async tests: waiting takes no time. (pytest-trio's own clock fixture works only where a test asks for it.)"""


def make_pattern(roles: Mapping[str, type[Role]], **fields: Any) -> Pattern:
    """Return a pattern that has these roles, and no workloads or checks."""
    return Pattern(name="test", summary="for tests", roles=roles, workloads=(), checks=(), **fields)


class Probe(Role):
    """A role without handlers. Tests call its methods directly, through `Bench.probe`."""

    started: ClassVar[list["Probe"]] = []

    async def start(self) -> None:
        Probe.started.append(self)


class FakeDisk:
    """Keeps the writes of each completed sync. Every sync takes `latency_s` longer than requested."""

    def __init__(self) -> None:
        self.syncs: list[dict[str, bytes | None]] = []
        self.latency_s = 0.0

    def load(self, lost: int) -> dict[str, bytes]:
        """Forget the last `lost` syncs, and return what remains. A write of None is a deletion."""
        if lost:
            del self.syncs[-lost:]
        contents: dict[str, bytes | None] = {}
        for writes in self.syncs:
            contents.update(writes)
        return {key: value for key, value in contents.items() if value is not None}

    async def commit(self, writes: Mapping[str, bytes | None], seconds: float) -> None:
        await trio.sleep(self.latency_s + seconds)
        self.syncs.append(dict(writes))


class FakeHost:
    """A node's host in memory. It delivers no messages, not even from the node to itself."""

    def __init__(self, disk: FakeDisk | None = None) -> None:
        self.disk = disk or FakeDisk()
        self.scheduler = TrioScheduler()
        self.lines: list[dict[str, Any]] = []  # All output, decoded.
        self.exit_reason: str | None = None  # None while the node runs.
        self.exception: BaseException | None = None  # What a role raised, if that ended the node.
        self.scope = trio.CancelScope()  # Cancelling it kills the node.
        self.drained = True  # A test clears this to pretend that output is still buffered.
        self._start_time = trio.current_time()

    def now_ns(self) -> int:
        return to_ns(trio.current_time() - self._start_time)

    def stretch_timers(self, factor: float, since_ns: int) -> None:
        self.scheduler.stretch_timers(factor, seconds_ago=(self.now_ns() - since_ns) / NS_PER_S)

    def transmit(self, line: bytes) -> None:
        if self.exit_reason is None and not self.scheduler.has_ended:
            self.lines.append(json.loads(line))

    def is_drained(self) -> bool:
        return self.drained

    async def crash(self, why: str) -> None:
        self.end(why)
        await trio.sleep_forever()

    def end(self, why: str) -> None:
        self.exit_reason = why
        self.scope.cancel()


class Bench:
    """One node under test: start it, send it messages, read its output, crash it, and restart it on the same disk."""

    def __init__(self, nursery: trio.Nursery, pattern: Pattern, nodes: tuple[str, ...] = ("n1",)) -> None:
        self.nursery = nursery
        self.pattern = pattern
        self.nodes = nodes
        self.disk = FakeDisk()
        self.incarnation = -1

    async def start(self, *, init: bool = True, **settings: Any) -> FakeHost:
        """Start the next incarnation. With `init`, send the init message and let the node handle it."""
        self.incarnation += 1
        self.host = FakeHost(self.disk)
        node_settings = Settings(**{"incarnation": self.incarnation, "events": True, **settings})
        self.node = Node(self.host, self.pattern, node_settings)
        await self.nursery.start(self._run, self.host)
        if init:
            self.init()
            await self.settle()
        return self.host

    @property
    def probe(self) -> Probe:
        """The role of class Probe that started last."""
        return Probe.started[-1]

    def init(self) -> None:
        self.deliver("c0", type="init", msg_id=1, node_id="n1", node_ids=list(self.nodes))

    def deliver(self, src: str, **body: Any) -> None:
        """Hand the node a message. Its handler runs only once the test waits, as in `settle`."""
        self.node.receive(json.dumps({"src": src, "dest": "n1", "body": body}).encode())

    async def ask(self, src: str = "c1", **body: Any) -> dict[str, Any]:
        """Send a message, and return the body of the next line to its sender."""
        lines_before = len(self.host.lines)
        self.deliver(src, **body)
        await self.settle()
        answers = [line["body"] for line in self.host.lines[lines_before:] if line["dest"] == src]
        assert answers, f"no answer to {body}"
        return answers[0]

    async def settle(self) -> None:
        """Run all tasks until they block. No virtual time passes."""
        await trio.testing.wait_all_tasks_blocked()

    def crash(self) -> None:
        self.host.end("killed")

    async def restart(self, **settings: Any) -> None:
        self.crash()
        await self.settle()
        await self.start(**settings)

    async def _run(self, host: FakeHost, task_status: trio.TaskStatus[None]) -> None:
        """Run the node. If it raises an exception, keep that in `host.exception`."""
        try:
            with host.scope:
                async with trio.open_nursery() as host.scheduler.nursery:
                    task_status.started()
                    await trio.sleep_forever()
        except* Exception as bugs:
            host.exception = bugs.exceptions[0]
            host.end("a bug")

    def sent(self, kind: str) -> list[dict[str, Any]]:
        """Return the bodies of this type that the incarnation wrote, in order."""
        return [line["body"] for line in self.host.lines if line["body"]["type"] == kind]

    def events(self, name: str) -> list[dict[str, Any]]:
        return [body for body in self.sent("event") if body["event"] == name]
