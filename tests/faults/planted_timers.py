"""A pattern that only waits, so that tests can see in true time when its timers end."""

from typing import ClassVar

from chaosctl.node.pattern import Options, Pattern
from chaosctl.node.role import Role

TIMER_S = 2.0


class Waiter(Role[Options]):
    """At an operator's command, starts a sleep, a timeout and an fsync together, and reports the end of each."""

    operator_commands: ClassVar = {"wait": {}}

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:  # noqa: ARG002 (takes none)
        self.emit("began", clock=self.now())
        for wait in (self.wait_for_sleep, self.wait_for_timeout, self.wait_for_disk):
            self.spawn(wait)

    async def wait_for_sleep(self) -> None:
        await self.sleep(TIMER_S)
        self.emit("slept", clock=self.now())

    async def wait_for_timeout(self) -> None:
        with self.timeout(TIMER_S):
            await self.signal().wait()
        self.emit("timed_out", clock=self.now())

    async def wait_for_disk(self) -> None:
        self.store.put("key", 1)
        await self.store.sync()
        self.emit("stored")


TIMERS = Pattern(name="timers", summary="Waits", roles={"waiter": Waiter}, workloads=("echo",), checks=("echo",))
