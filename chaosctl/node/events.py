"""Sends a node's events, sync timings and problems to the runner, the process that conducts the experiment.

Checks trust events such as "accepted" to match the node's disk. If a node synced and crashed before it reported that, a
correct Paxos would fail. So *durable* events use an outbox. The node stores them in the same sync as the change that
they describe, sends them afterwards, and deletes them once the line has left the process. After a crash the node sends
the remaining ones again, and the runner removes duplicates by ID.

If the change goes to a database server or a message broker, the node's own sync says nothing about it. The event is
then *held*: it waits in a list while the caller performs the change on the server. Once the change has succeeded, the
caller passes the list to `send_held`, which puts the events into the outbox.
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
from chaosctl.node.wire import MessageEncoder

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
    """Set when the `holding` block ends.

    A task that was spawned inside the block inherits the buffer, and may emit events later. Nobody would send those, so
    they must not go into the buffer.
    """


_current_buffer: ContextVar[EventBuffer | None] = ContextVar("holding", default=None)
"""The buffer of the `holding` block that the current task is in."""


class EventReporter:
    """The reports of a node until its next crash.

    Events are off unless `settings.events` is set, because no runner would receive them under Maelstrom.
    """

    def __init__(
        self, settings: Settings, encoder: MessageEncoder, store: NodeStore, transmit: Callable[[bytes], None]
    ):
        self._is_enabled = settings.events
        self._incarnation = settings.incarnation
        self._encoder = encoder
        self._store = store
        self._transmit = transmit
        self._event_count = 0
        self._sent_keys: list[str] = []  # Keys of events that were sent, but may still be in the output buffer.
        self._dropped: Counter[str] = Counter()

    def attach(self, host: Host) -> None:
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

        A role whose keys live on a server passes `held`. A durable event is then only appended to that list, and the
        caller must store it with the role's keys and pass it to `send_held`.
        """
        if not self._is_enabled:
            return
        self._event_count += 1
        event_id = f"{node}/{self._incarnation}/{self._event_count}"
        body = {"type": "event", "event": event, "role": role, "id": event_id, "fields": fields}
        line = self._encoder.encode_report(body)
        if not durable:
            self._transmit(line)
            return

        # Padded with zeros, so that the keys sort in the order of the events.
        key = f"{EVENT_PREFIX}{self._incarnation:06}/{self._event_count:09}"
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
        self._transmit(self._encoder.encode_report(body))

    def report_problem(self, what: str) -> None:
        """Report a malfunction of the node, such as a failed sync."""
        if self._is_enabled:
            self.report({"type": "problem", "what": what})

    def count_dropped(self, reason: str) -> None:
        """Count a dropped message, and report the reason once it has become frequent."""
        self._dropped[reason] += 1
        if self._dropped[reason] == MIN_DROPS_TO_REPORT:
            self.report_problem(f"{MIN_DROPS_TO_REPORT} times: {reason}")

    def _send_stored(self, key: str, line: bytes) -> None:
        self._transmit(line)
        self._sent_keys.append(key)

    def _delete_sent(self, host: Host) -> None:
        """Delete the stored copies of sent events, once a crash can no longer lose their lines."""
        if self._sent_keys and host.is_drained():
            for key in self._sent_keys:
                self._store.write(key, None)
            self._sent_keys.clear()

    def _report_sync(self, writes: int, duration_ns: int, late_ns: int) -> None:
        self.report({"type": "synced", "writes": writes, "duration_ns": duration_ns, "late_ns": late_ns})
