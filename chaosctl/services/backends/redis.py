"""A blocking client for Redis Streams (Redis manual, "Streams"), which patterns use in two ways.

- As queues, for `StreamBroker`. A queue is a stream with one consumer group. Acknowledged entries are deleted, so the
  length of a stream is its backlog. If Redis loses a stream in a crash, the next read creates it again.
- As tables, for `StreamStore`. Each entry holds the value of one key, and a write replaces the key's entries.
"""

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from redis import Redis
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import RedisError, ResponseError
from redis.exceptions import TimeoutError as RedisTimeoutError

from chaosctl.services.backends.connection import ConnectionLost
from chaosctl.services.servers.redis import SOCKET_FILE

GROUP = CONSUMER = "consumer"
"""Each queue has one consumer group with one consumer."""

SOCKET_TIMEOUT_S = 2.0
"""Ends calls to a paused server."""

FETCH_WAIT_MS = 100

REDELIVER_MS = 500
"""A message that stays unacknowledged for this long is delivered again."""

FETCH_BATCH_SIZE = 16

UNUSED_ID = b"0-1"
"""No entry has this id, so deleting it does nothing."""


Client = Any
"""A `redis.Redis`, whose own types mix the blocking and the async client."""


class Delivery(NamedTuple):
    """A message from a queue. `entry_id` serves to acknowledge it."""

    entry_id: bytes
    payload: bytes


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
    """Implements `Connector`. Calls block, and raise ConnectionLost on any failure."""

    def __init__(self, server_folder: str) -> None:
        self._server_folder = server_folder

    def connect(self) -> Client:
        """Connect through /proc/self/fd, because the real path may exceed the 107 bytes of a socket address."""
        with _translate_errors():
            folder_fd = os.open(self._server_folder, os.O_PATH)
            try:
                path = f"/proc/self/fd/{folder_fd}/{SOCKET_FILE}"
                client = Redis(
                    unix_socket_path=path, socket_timeout=SOCKET_TIMEOUT_S, single_connection_client=True, retry=None
                )
                client.ping()
            finally:
                os.close(folder_fd)
        return client

    def fileno(self, client: Client) -> int:
        connection = client.connection  # None once it is closed. Read once: another thread may be closing it.
        socket = connection and connection._sock  # The driver has no public way to its socket.
        if socket is None:
            raise OSError("closed")
        return int(socket.fileno())

    # Queues

    def create_queue(self, client: Client, queue: str) -> None:
        """Create the stream and its consumer group, unless they exist."""
        with _translate_errors():
            try:
                client.xgroup_create(queue, GROUP, id="0", mkstream=True)
            except ResponseError as error:
                if not str(error).startswith("BUSYGROUP"):  # The group exists.
                    raise

    def publish(self, client: Client, queue: str, name: str, payload: bytes) -> None:
        """Append a message. Redis does not deduplicate by `name`, so a retry is delivered twice."""
        with _translate_errors():
            client.xadd(queue, {"name": name, "posted": payload})

    def fetch(self, client: Client, queue: str) -> list[Delivery]:
        """Return the messages that are due for redelivery. If there are none, wait up to FETCH_WAIT_MS for new ones."""
        with _translate_errors():
            try:
                _cursor, entries, *_ = client.xautoclaim(queue, GROUP, CONSUMER, REDELIVER_MS, count=FETCH_BATCH_SIZE)
                if not entries:
                    # ">" asks for the entries that the group has never been given.
                    response = client.xreadgroup(
                        GROUP, CONSUMER, {queue: ">"}, count=FETCH_BATCH_SIZE, block=FETCH_WAIT_MS
                    )
                    entries = _stream_entries(response)
            except ResponseError as error:
                if not str(error).startswith("NOGROUP"):  # Redis has lost the stream.
                    raise
                self.create_queue(client, queue)
                return []
        return [Delivery(entry_id, fields[b"posted"]) for entry_id, fields in entries]

    def acknowledge(self, client: Client, queue: str, entry_id: bytes) -> None:
        with _translate_errors():
            client.xack(queue, GROUP, entry_id)  # In two steps: a pipeline would open a connection of its own.
            client.xdel(queue, entry_id)

    # Tables

    def read_all(self, client: Client, prefix: str) -> list[Entry]:
        """Return every entry in the streams that start with `prefix`, in stream order."""
        with _translate_errors():
            names = sorted(client.scan_iter(f"{prefix}*", count=1000))
            entries = [entry for name in names for entry in client.xrange(name)]
        return [Entry(entry_id, fields[b"key"].decode(), fields[b"value"]) for entry_id, fields in entries]

    def replace(self, client: Client, changes: Iterable[Change]) -> list[bytes]:
        """Apply the changes atomically, and return the new id for each (empty for a deletion).

        Redis runs the commands between MULTI and EXEC as one transaction. We send them by hand, because the driver's
        pipeline would open a second connection, which a cancellation could not shut down.
        """
        commands: list[tuple[str | bytes, ...]] = [("MULTI",)]
        for change in changes:
            # Each change is exactly two commands, so that every second result is its new id. A key without old entries
            # deletes an unused id, and a deletion sends ECHO in place of XADD.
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


def _stream_entries(response: Any) -> list[Any]:
    """Return the entries of the one stream that was read: a list of pairs (RESP2) or a dict of lists (RESP3)."""
    if isinstance(response, dict):
        return [entry for batches in response.values() for batch in batches for entry in batch]
    return [entry for _, entries in response or () for entry in entries]
