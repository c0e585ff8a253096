"""Sends a node's events, sync timings and problems to the runner.

An ordinary event is sent at once. A *durable* event describes a write, such as "accepted", and must arrive only if that
write survives a crash. Where it waits depends on where the write goes:

    the write goes to     the event waits in
    the node's own disk   the `Outbox`, until the next sync
    a store on a server   that store's list, which the caller passes to `emit` as `held`
    a SQL transaction     the `EventBuffer` of the `holding` block around the transaction

In the last two cases, the node's own sync says nothing about the write. So the event is *held* until the server has
confirmed the write. Whoever holds it then calls `move_to_outbox`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

import msgspec

from chaosctl.node.host import Settings
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import MessageEncoder

MIN_DROPS_TO_REPORT = 1_000
"""Faults cause a few dropped messages. This many for the same reason are reported as a problem."""

EVENT_PREFIX = "/event/"
"""Prefix of durable events in the store. It cannot clash with a role's keys, which start with the role's name."""


class HeldEvent(NamedTuple):
    """A durable event that waits for a write on a server."""

    key: str
    """Its future key in the outbox."""
    line: bytes


class EventBuffer(msgspec.Struct):
    """The durable events of one `holding` block."""

    events: list[HeldEvent] = msgspec.field(default_factory=list)
    is_closed: bool = False
    """Set when the block ends. A task that was spawned inside the block still sees the buffer, but nobody reads it."""


_current_buffer: ContextVar[EventBuffer | None] = ContextVar("holding", default=None)
"""The buffer of the `holding` block that the current task is in."""


class EventReporter:
    """The reports of a node until its next crash.

    Events are off unless `settings.events` is set, because no runner would receive them under Maelstrom.
    """

    def __init__(
        self, settings: Settings, encoder: MessageEncoder, store: NodeStore, transmit: Callable[[bytes], None]
    ) -> None:
        self._is_enabled = settings.events
        self._incarnation = settings.incarnation
        self._encoder = encoder
        self._store = store
        self._transmit = transmit
        self._outbox = Outbox(store, transmit)
        self._event_count = 0
        self._drops_by_reason: Counter[str] = Counter()

    def start(self, is_drained: Callable[[], bool]) -> None:
        """Resend the events from before the last crash. From now on, each sync tidies the outbox and is reported."""
        if self._is_enabled:
            self._outbox.resend_stored()
            self._store.before_commit = partial(self._outbox.delete_sent, is_drained)
            self._store.after_commit = self._report_sync

    # Events

    def emit(
        self,
        node_id: str,
        role: str,
        name: str,
        fields: dict[str, Any],
        *,
        durable: bool,
        held: list[HeldEvent] | None = None,
    ) -> None:
        """Send an event now, or put it where it waits for its write if it is `durable`."""
        if not self._is_enabled:
            return
        self._event_count += 1
        event_id = f"{node_id}/{self._incarnation}/{self._event_count}"
        body = {"type": "event", "event": name, "role": role, "id": event_id, "fields": fields}
        if not durable:
            self.report(body | {"ahead_of_disk": True} if self._store.is_ahead_of_disk() else body)
            return

        line = self._encoder.encode_report(body | {"durable": True})
        # Padded with zeros, so that the keys sort in the order of the events.
        key = f"{EVENT_PREFIX}{self._incarnation:06}/{self._event_count:09}"
        buffer = _current_buffer.get()
        if held is not None:
            held.append(HeldEvent(key, line))
        elif buffer is not None and not buffer.is_closed:
            buffer.events.append(HeldEvent(key, line))
        else:
            self._outbox.add(key, line)

    @contextmanager
    def holding(self, buffer: EventBuffer) -> Iterator[None]:
        """Collect in `buffer` the durable events that the current task emits inside the block."""
        token = _current_buffer.set(buffer)
        try:
            yield
        finally:
            buffer.is_closed = True
            _current_buffer.reset(token)

    def move_to_outbox(self, events: Iterable[HeldEvent]) -> None:
        """Let held events go, because their write has succeeded. They are sent after the node's next sync."""
        for event in events:
            self._outbox.add(event.key, event.line)

    # Other reports

    def report(self, body: dict[str, Any]) -> None:
        """Send a message to the runner, even if events are off."""
        self._transmit(self._encoder.encode_report(body))

    def report_problem(self, what: str) -> None:
        """Report a malfunction of the node, such as a failed sync."""
        if self._is_enabled:
            self.report({"type": "problem", "what": what})

    def count_dropped(self, reason: str) -> None:
        """Count a dropped message, and report the reason once it has become frequent."""
        self._drops_by_reason[reason] += 1
        if self._drops_by_reason[reason] == MIN_DROPS_TO_REPORT:
            self.report_problem(f"it dropped {MIN_DROPS_TO_REPORT} messages, because {reason}")

    def _report_sync(self, write_count: int, duration_ns: int, late_ns: int) -> None:
        self.report({"type": "synced", "writes": write_count, "duration_ns": duration_ns, "late_ns": late_ns})


class Outbox:
    """Gets durable events to the runner exactly if their writes are on disk. `transmit` writes a line of output.

    Checks trust an event such as "accepted" to match the node's disk. Suppose that an acceptor syncs, and crashes
    before it has sent the event. The checks would miss an acceptance, and a correct Paxos would fail. So the event goes
    to disk too:

        1. `add` writes the event to the store, so the next sync has both the event and the role's write.
        2. When that sync has completed, the event is sent.
        3. Once its line has left the process, `delete_sent` removes it from the store.

    After a crash between 1 and 3, `resend_stored` sends the event again. The runner removes duplicates by their ID.
    """

    def __init__(self, store: NodeStore, transmit: Callable[[bytes], None]) -> None:
        self._store = store
        self._transmit = transmit
        self._sent_keys: list[str] = []  # Their lines may still be in the output buffer.

    def add(self, key: str, line: bytes) -> None:
        """Store an event with the next sync, and send it when that completes."""
        self._store.write(key, line)
        self._store.when_durable(partial(self._send, key, line))

    def resend_stored(self) -> None:
        """After a restart, send the events that are still on disk, oldest first."""
        keys = [key for key in self._store.memory if key.startswith(EVENT_PREFIX)]
        for key in sorted(keys):
            self._send(key, self._store.memory[key])

    def delete_sent(self, is_drained: Callable[[], bool]) -> None:
        """Delete the events that were sent, unless a crash could still lose their lines."""
        if self._sent_keys and is_drained():
            for key in self._sent_keys:
                self._store.write(key, None)
            self._sent_keys.clear()

    def _send(self, key: str, line: bytes) -> None:
        self._transmit(line)
        self._sent_keys.append(key)
