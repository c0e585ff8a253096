"""Keeps the events of a step of two-phase commit until we know whether the SQL server has taken that step.

Checks must see the event "committed" exactly if the server has committed. But a node can crash between the
statement and the event, and a statement such as COMMIT PREPARED cannot store an event. So sql.py works in
this order:

1. Write the events to this log, in the node's own store.
2. Run the statement.
3. Move the events to the node's *outbox*, which sends them to the runner (node/reporter.py), and delete them here.

After a crash, the server's list of prepared transactions shows whether step 2 took effect.
"""

from collections.abc import Container
from typing import Literal

from chaosctl.node.reporter import EventBuffer, EventReporter, HeldEvent
from chaosctl.node.role import WriteCallback
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import encode, value_decoder

Step = Literal["prepared", "committed", "aborted"]


class IntentLog:
    """One role's keys in the node's store, which start with `prefix`. A `gid` names a transaction."""

    def __init__(self, store: NodeStore, events: EventReporter, prefix: str) -> None:
        self._store = store
        self._events = events
        self._prefix = prefix

    async def record(self, step: Step, gid: str, report: WriteCallback | None) -> list[HeldEvent]:
        """Call `report`, store the events that it emits durably, and return them unsent.

        `report` is the role's callback `then`. It runs before the step, but others see its events only after it.
        """
        held = EventBuffer()
        if report is not None:
            with self._events.holding(held):
                report()
        if held.events:
            self._store.write(self._key(step, gid), encode(held.events))
            await self._store.sync()
        return held.events

    def forget(self, step: Step, gid: str) -> None:
        """Delete the entry of a step that has ended. The deletion reaches the disk with the next sync."""
        self._store.write(self._key(step, gid), None)

    async def recover(self, prepared: Container[str]) -> None:
        """After a restart, send the events of the steps that the server took, and discard the others.

        `prepared` has the gids that the server lists as prepared now.
        """
        keys = sorted(key for key in self._store.memory if key.startswith(self._prefix))
        for key in keys:
            step, _, gid = key.removeprefix(self._prefix).partition("/")
            # PREPARE adds a gid to the server's list, and a commit or rollback removes it.
            was_taken = gid in prepared if step == "prepared" else gid not in prepared
            if was_taken:
                decode = value_decoder(list[HeldEvent])
                self._events.move_to_outbox(decode(self._store.memory[key]))
            self._store.write(key, None)
        await self._store.sync()

    def _key(self, step: Step, gid: str) -> str:
        return f"{self._prefix}{step}/{gid}"
