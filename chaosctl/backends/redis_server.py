"""The Redis server that is a pattern's message broker, with the persistence that was chosen.

Redis manual, "Redis persistence": by default snapshots alone (RDB), the first after an hour or 60 s of load, so what
was acknowledged is in memory. The append-only file is written before the answer, its fsync once a second or each time.
"""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.node.pattern import BrokerSync
from chaosctl.systems.system import Options, System, path_of

PORT = 6379

APPEND_ONLY: dict[BrokerSync, tuple[str, ...]] = {
    "default": ("--appendonly", "no"),
    "everysec": ("--appendonly", "yes", "--appendfsync", "everysec"),
    "always": ("--appendonly", "yes", "--appendfsync", "always"),
}

PROMISES: dict[BrokerSync, str] = {
    "default": "snapshots alone (RDB): acknowledged from memory",
    "everysec": "append-only file: written before it is acknowledged, fsync every second",
    "always": "append-only file: written, with an fsync, before it is acknowledged",
}
"""What Redis has done with a message before it acknowledges the message."""


class RedisOptions(Options, frozen=True):
    """When messages are on disk."""

    sync: BrokerSync = "default"


class RedisServer(System):
    """Keeps the messages of all nodes. Its address is its folder, where the socket is."""

    programs: ClassVar[dict[str, str]] = {"redis-server": "redis-server"}
    drivers: ClassVar[dict[str, str]] = {"redis": "'chaosctl[brokers]'"}
    ports: ClassVar[tuple[int, ...]] = (PORT,)
    Options = RedisOptions

    def start(self) -> list[list[str]]:
        """Return the command; it is started in the server's folder."""
        from chaosctl.backends.redis import SOCKET  # noqa: PLC0415 - the client is an extra.

        folder = Path(self.node.folder)
        folder.mkdir(parents=True, mode=0o700, exist_ok=True)
        words = ["--port", "0", "--unixsocket", SOCKET, "--unixsocketperm", "700", "--dir", str(folder)]
        return [[path_of("redis-server"), *words, *APPEND_ONLY[self.options.sync], "--logfile", "/dev/stderr"]]

    def connect(self) -> Any:
        """Return a client."""
        from chaosctl.backends.redis import RedisStreams  # noqa: PLC0415 - as above.

        return RedisStreams(self.node.listen(PORT)).connect()
