"""Blocking connections to the Redis of a pattern. streams.py keeps queues in it, and stream_store.py tables."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from redis import Redis
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import RedisError
from redis.exceptions import TimeoutError as RedisTimeoutError

from chaosctl.runner.data_folders.short_paths import short_path
from chaosctl.services.backends.connection import ConnectionLost
from chaosctl.services.servers.redis import SOCKET_FILE

SOCKET_TIMEOUT_S = 2.0
"""Ends calls to a paused server."""

Client = Any
"""A `redis.Redis`, whose own types mix the blocking and the async client."""


class RedisConnector:
    """Implements `Connector`."""

    def __init__(self, server_folder: str) -> None:
        self._server_folder = server_folder

    def connect(self) -> Client:
        with translate_errors():
            path = str(short_path(Path(self._server_folder)) / SOCKET_FILE)
            client = Redis(
                unix_socket_path=path, socket_timeout=SOCKET_TIMEOUT_S, single_connection_client=True, retry=None
            )
            client.ping()
        return client

    def fileno(self, client: Client) -> int:
        connection = client.connection  # None once it is closed. Read once: another thread may be closing it.
        socket = connection and connection._sock  # The driver has no public way to its socket.
        if socket is None:
            raise OSError("closed")
        return int(socket.fileno())


@contextmanager
def translate_errors() -> Iterator[None]:
    """Convert all errors to ConnectionLost, including those of a server that is still loading its data."""
    try:
        yield
    except (OSError, RedisConnectionError, RedisTimeoutError) as error:
        raise ConnectionLost(str(error)) from error
    except RedisError as error:
        raise ConnectionLost(f"Redis returned an error: {error}") from error
