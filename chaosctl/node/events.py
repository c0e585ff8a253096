"""Sends a node's events, sync timings and problems to the runner.

Checks trust events such as "accepted" to match the node's disk. If a node synced and crashed before it reported that, a
correct Paxos would fail. So *durable* events use an outbox: they are stored in the same sync as the change that they
describe, sent afterwards, and deleted once the line has left the process. After a crash the node sends the remaining
ones again, and the recorder removes duplicates by ID.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

import msgspec

from chaosctl.node.host import Host, Settings
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import Composer

EVENT_PREFIX = "/event/"
"""Prefix of durable events in the store. It cannot clash with a role's keys, which start with the role's name."""

MIN_DROPS_TO_REPORT = 1_000
"""Faults cause a few dropped messages. This many for the same reason are reported as a problem."""


HeldEvent = tuple[str, bytes]
"""The store key and the encoded line of a durable event that is not sent yet."""


class EventBuffer(msgspec.Struct):
    """Collects the durable events of an operation on a database server, until the server has completed it."""

    lines: list[HeldEvent] = msgspec.field(default_factory=list)
    is_over: bool = False
    """Set when the `holding` block ends. Tasks that were spawned inside it still refer to the buffer."""


_current_buffer: ContextVar[EventBuffer | None] = ContextVar("holding", default=None)


class Events:
    """The reports of one incarnation. Events are off unless `settings.events` is set, as Maelstrom has no runner."""

    def __init__(self, settings: Settings, composer: Composer, store: NodeStore, transmit: Callable[[bytes], None]):
        self._is_enabled = settings.events
        self._incarnation = settings.incarnation
        self._composer = composer
        self._store = store
        self._transmit = transmit
        self._number = 0
        self._sent: list[str] = []  # Keys of events that were sent, but may still be in the output buffer.
        self._dropped: Counter[str] = Counter()

    def watch(self, host: Host) -> None:
        """Resend the events that earlier incarnations stored, and hook into the store's syncs."""
        if not self._is_enabled:
            return
        for key in sorted(key for key in self._store.memory if key.startswith(EVENT_PREFIX)):
            self._send_stored(key, self._store.memory[key])
        self._store.before_commit = lambda: self._delete_sent(host)
        self._store.after_commit = self._report_sync

    def emit(
        self,
        node: str,
        role: str,
        event: str,
        fields: dict[str, Any],
        *,
        durable: bool,
        held: list[HeldEvent] | None = None,
    ) -> None:
        """Send an event now, or after the next sync if it is `durable`.

        A durable event goes to `held` instead, if given. The caller must then store and send it.
        """
        if not self._is_enabled:
            return
        self._number += 1
        event_id = f"{node}/{self._incarnation}/{self._number}"
        line = self._composer.to_runner(
            {"type": "event", "event": event, "role": role, "id": event_id, "fields": fields}
        )
        if not durable:
            self._transmit(line)
            return
        key = f"{EVENT_PREFIX}{self._incarnation:06}/{self._number:09}"
        buffer = _current_buffer.get()
        if held is not None:
            held.append((key, line))
        elif buffer is not None and not buffer.is_over:
            buffer.lines.append((key, line))
        else:
            self.send_held([(key, line)])

    @contextmanager
    def holding(self, buffer: EventBuffer) -> Iterator[None]:
        """Collect the block's durable events in `buffer`. Pass its lines to `send_held` later."""
        token = _current_buffer.set(buffer)
        try:
            yield
        finally:
            buffer.is_over = True
            _current_buffer.reset(token)

    def send_held(self, held: Iterable[HeldEvent]) -> None:
        """Store durable events with the next sync, and send them when that completes."""
        for key, line in held:
            self._store.write(key, line)
            self._store.when_durable(partial(self._send_stored, key, line))

    def report(self, body: dict[str, Any]) -> None:
        """Send a message to the runner, even if events are off."""
        self._transmit(self._composer.to_runner(body))

    def problem(self, what: str) -> None:
        """Report a malfunction of the node, such as a failed sync."""
        if self._is_enabled:
            self.report({"type": "problem", "what": what})

    def drop(self, what: str) -> None:
        """Count a dropped message under the reason `what`."""
        self._dropped[what] += 1
        if self._dropped[what] == MIN_DROPS_TO_REPORT:
            self.problem(f"{MIN_DROPS_TO_REPORT} times: {what}")

    def _send_stored(self, key: str, line: bytes) -> None:
        self._transmit(line)
        self._sent.append(key)

    def _delete_sent(self, host: Host) -> None:
        if self._sent and host.is_drained():
            for key in self._sent:
                self._store.write(key, None)
            self._sent.clear()

    def _report_sync(self, writes: int, duration_ns: int, late_ns: int) -> None:
        self.report({"type": "synced", "writes": writes, "duration_ns": duration_ns, "late_ns": late_ns})
