"""A blocking client for Redis Streams. A queue is a stream with one consumer group (Redis manual, "Streams").

Acknowledged entries are deleted, so the length of a stream is its backlog. If Redis loses a stream in a crash, the next
read creates it again.
"""

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from redis import Redis
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import RedisError, ResponseError
from redis.exceptions import TimeoutError as RedisTimeoutError

from chaosctl.backends.connection import ConnectionLost

SOCKET = "redis.sock"
"""The server's Unix socket, in its folder."""

GROUP = CONSUMER = "consumer"
SOCKET_TIMEOUT_S = 2.0
"""Ends calls to a paused server."""

BLOCK_MS = 100
REDELIVER_MS = 500
"""A message that stays unacknowledged for this long is delivered again."""

BATCH_SIZE = 16

UNUSED_ID = b"0-1"
"""No entry has this id, so deleting it does nothing."""


class Change(NamedTuple):
    """Replaces the stream entries of one key. A `value` of None deletes the key."""

    stream: str
    key: str
    old_ids: list[bytes]
    value: bytes | None


class Entry(NamedTuple):
    """A stream entry that stores the value of a key."""

    id: bytes
    key: str
    value: bytes


class RedisStreams:
    """Implements `connection.Peer`. Calls block, and raise ConnectionLost on any failure."""

    def __init__(self, address: str) -> None:
        self._folder = address

    def connect(self) -> Any:
        """Connect through /proc/self/fd, because the real path may exceed the 107 bytes of a socket address."""
        with _translate_errors():
            folder = os.open(self._folder, os.O_PATH)
            try:
                path = f"/proc/self/fd/{folder}/{SOCKET}"
                client = Redis(
                    unix_socket_path=path, socket_timeout=SOCKET_TIMEOUT_S, single_connection_client=True, retry=None
                )
                client.ping()
            finally:
                os.close(folder)
        return client

    def descriptor(self, client: Any) -> int:
        socket = client.connection._sock
        if socket is None:
            raise OSError("closed")
        return int(socket.fileno())

    def open(self, client: Any, queue: str) -> None:
        """Create the stream and its consumer group, unless they exist."""
        with _translate_errors():
            try:
                client.xgroup_create(queue, GROUP, id="0", mkstream=True)
            except ResponseError as error:
                if not str(error).startswith("BUSYGROUP"):
                    raise

    def publish(self, client: Any, queue: str, name: str, payload: bytes) -> None:
        """Append a message. Redis does not deduplicate by `name`, so a retry is delivered twice."""
        with _translate_errors():
            client.xadd(queue, {"name": name, "posted": payload})

    def fetch(self, client: Any, queue: str) -> list[tuple[bytes, bytes]]:
        """Return (id, payload) of overdue messages. If there are none, wait up to BLOCK_MS for new ones."""
        with _translate_errors():
            try:
                entries = client.xautoclaim(queue, GROUP, CONSUMER, REDELIVER_MS, count=BATCH_SIZE)[1]
                if not entries:
                    response = client.xreadgroup(GROUP, CONSUMER, {queue: ">"}, count=BATCH_SIZE, block=BLOCK_MS)
                    entries = _entries(response)
            except ResponseError as error:
                if not str(error).startswith("NOGROUP"):
                    raise
                self.open(client, queue)
                return []
        return [(entry_id, fields[b"posted"]) for entry_id, fields in entries]

    def acknowledge(self, client: Any, queue: str, entry_id: bytes) -> None:
        with _translate_errors():
            client.xack(queue, GROUP, entry_id)  # In two steps: a pipeline would open a connection of its own.
            client.xdel(queue, entry_id)

    def read_all(self, client: Any, prefix: str) -> list[Entry]:
        """Return every entry in the streams that start with `prefix`, in stream order."""
        with _translate_errors():
            names = sorted(client.scan_iter(f"{prefix}*", count=1000))
            entries = [entry for name in names for entry in client.xrange(name)]
        return [Entry(entry_id, fields[b"key"].decode(), fields[b"value"]) for entry_id, fields in entries]

    def replace(self, client: Any, changes: Iterable[Change]) -> list[bytes]:
        """Apply the changes atomically, and return the new id for each (empty for a deletion).

        MULTI is sent by hand, because a pipeline would open a second connection.
        """
        commands: list[tuple[Any, ...]] = [("MULTI",)]
        for change in changes:
            # Always two commands, so that every second result is an id.
            old_ids = change.old_ids or [UNUSED_ID]
            commands.append(("XDEL", change.stream, *old_ids))
            if change.value is None:
                commands.append(("ECHO", ""))
            else:
                commands.append(("XADD", change.stream, "*", "key", change.key, "value", change.value))
        commands.append(("EXEC",))

        with _translate_errors():
            client.connection.send_packed_command(client.connection.pack_commands(commands))
            answers = [client.connection.read_response() for _ in commands]
        results = answers[-1]  # The answer to EXEC has the results of all commands.
        return list(results[1::2])


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Convert all errors to ConnectionLost, including those of a server that is still loading its data."""
    try:
        yield
    except (OSError, RedisConnectionError, RedisTimeoutError) as error:
        raise ConnectionLost(str(error)) from error
    except RedisError as error:
        raise ConnectionLost(f"Redis refuses: {error}") from error


def _entries(response: Any) -> list[Any]:
    """Return the entries of the one stream that was read: a list of pairs (RESP2) or a dict of lists (RESP3)."""
    if isinstance(response, dict):
        return [entry for batches in response.values() for batch in batches for entry in batch]
    return [entry for _, entries in response or () for entry in entries]
