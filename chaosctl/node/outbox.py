"""Gets a node's durable events to the runner if, and only if, the writes that they describe are on disk.

Checks trust an event such as "accepted" to match the node's disk. Suppose that an acceptor syncs, and crashes before it
has sent the event. The checks would miss an acceptance, and a correct Paxos would fail. So the event goes to disk too:

    1. `add` writes the event to the store, so the next sync has both the event and the role's write.
    2. When that sync has completed, the event is sent.
    3. Once its line has left the process, `delete_sent` removes it from the store.

After a crash between 1 and 3, `resend_stored` sends the event again. The runner removes duplicates by their ID.
"""

from collections.abc import Callable
from functools import partial

from chaosctl.node.host import Host
from chaosctl.node.store import NodeStore

EVENT_PREFIX = "/event/"
"""Prefix of durable events in the store. It cannot clash with a role's keys, which start with the role's name."""


def event_key(incarnation: int, event_number: int) -> str:
    """Return the store key of an event. It is padded with zeros, so that the keys sort in the order of the events."""
    return f"{EVENT_PREFIX}{incarnation:06}/{event_number:09}"


class Outbox:
    """The durable events in a node's store. `transmit` writes one line to the node's output."""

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

    def delete_sent(self, host: Host) -> None:
        """Delete the events that were sent, unless a crash could still lose their lines."""
        if self._sent_keys and host.is_drained():
            for key in self._sent_keys:
                self._store.write(key, None)
            self._sent_keys.clear()

    def _send(self, key: str, line: bytes) -> None:
        self._transmit(line)
        self._sent_keys.append(key)
