"""The Redis server that acts as a pattern's message broker.

By default Redis only takes occasional snapshots, so a crash loses acknowledged messages. With an append-only file it
writes before it answers, and syncs every second or every time (Redis manual, "Redis persistence").
"""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.node.pattern import BrokerSync
from chaosctl.services.linux.programs import find_program
from chaosctl.services.servers.system import Options, System

PORT = 6379

PERSISTENCE_FLAGS: dict[BrokerSync, tuple[str, ...]] = {
    "default": ("--appendonly", "no"),
    "everysec": ("--appendonly", "yes", "--appendfsync", "everysec"),
    "always": ("--appendonly", "yes", "--appendfsync", "always"),
}

DURABILITY_PROMISES: dict[BrokerSync, str] = {
    "default": "snapshots alone (RDB): acknowledged from memory",
    "everysec": "append-only file: written before it is acknowledged, fsync every second",
    "always": "append-only file: written, with an fsync, before it is acknowledged",
}
"""What Redis has done with a message before it acknowledges the message."""


class RedisOptions(Options, frozen=True):
    """The persistence policy."""

    sync: BrokerSync = "default"


class RedisBackend(System):
    """A server shared by all nodes. Its address is the folder that contains its Unix socket."""

    programs: ClassVar[dict[str, str]] = {"redis-server": "redis-server"}
    drivers: ClassVar[dict[str, str]] = {"redis": "redis"}
    ports = (PORT,)
    Options = RedisOptions
    options: RedisOptions

    def start(self) -> list[list[str]]:
        from chaosctl.services.backends.redis import SOCKET_FILE  # noqa: PLC0415 - an optional dependency.

        folder = Path(self.node.folder)
        folder.mkdir(parents=True, mode=0o700, exist_ok=True)
        # SOCKET_FILE is a relative path, so Redis creates the socket in the folder that --dir names.
        socket_flags = ["--port", "0", "--unixsocket", SOCKET_FILE, "--unixsocketperm", "700"]  # Port 0: no TCP.
        storage_flags = ["--dir", str(folder), *PERSISTENCE_FLAGS[self.options.sync]]
        return [[find_program("redis-server"), *socket_flags, *storage_flags, "--logfile", "/dev/stderr"]]

    def connect(self) -> Any:
        from chaosctl.services.backends.redis import RedisStreams  # noqa: PLC0415 - as above.

        return RedisStreams(self.node.listen(PORT)).connect()
