"""ZooKeeper: a tree of small values with one leader (ZooKeeper manual, "Consistency Guarantees").

K. Kingsbury, "Jepsen: Zookeeper" (2013): writes are linearizable. A node answers reads from its own copy, which may be
old, unless the client asks for a `sync` first. Even that is not always enough. The leader answers a `sync` without
asking a majority, so a leader that does not know that it was replaced still returns old data (ZOOKEEPER-1675).
"""

import json
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from chaosctl.node.messages import ErrorCode
from chaosctl.services.network.addresses import split_address
from chaosctl.services.process.programs import find_program
from chaosctl.services.servers.system import Rejected, System, SystemOptions, parse_stored_value

if TYPE_CHECKING:
    from kazoo.client import KazooClient

CLIENT_PORT = 2181
PEER_PORT = 2888
ELECTION_PORT = 3888

TICK_MS = 500
"""ZooKeeper's unit of time."""

INIT_TICKS = 20
"""How long a follower may take to connect to its leader and catch up."""

SYNC_TICKS = 10
"""A server stops serving after this many ticks without its leader or, as the leader, without a majority."""

SESSION_TIMEOUT_S = 10.0

JAVA_FLAGS = "-Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dzookeeper.root.logger=WARN,CONSOLE"
"""Little memory and a quick start, because all servers share one machine."""


class Sessions(NamedTuple):
    """Two sessions with one server.

    A session answers its requests in order. In a single session, a write that waits for a majority would hold up all
    later reads.
    """

    reads: "KazooClient"
    writes: "KazooClient"


class ZooKeeperOptions(SystemOptions, frozen=True):
    """How clients read."""

    sync: bool = False
    """Before each read, the node catches up with the leader. The leader itself contacts no quorum."""
    write_first: bool = False
    """Before each read, the client writes something, which needs a majority."""


class ZooKeeper(System):
    """A coordination service. Clients use keys."""

    programs: ClassVar[dict[str, str]] = {"zkServer.sh": "zookeeper"}
    drivers: ClassVar[dict[str, str]] = {"kazoo": "kazoo"}
    version_argument = "version"
    ports = (CLIENT_PORT, PEER_PORT, ELECTION_PORT)
    workloads = ("key-value",)
    has_text_values = True
    shares_client = True
    failure_timeout_s = TICK_MS * SYNC_TICKS / 1000
    # The leader tells the others all addresses as it knows them, so these must be the same everywhere.
    defaults: ClassVar[dict[str, str]] = {"network": "packets", "start_timeout": "2m"}
    Options = ZooKeeperOptions
    options: ZooKeeperOptions
    fixed_settings: ClassVar[dict[str, str]] = {"clientPort": "", "clientPortAddress": "", "dataDir": ""}

    def start(self) -> list[list[str]]:
        """Return the command of a server. All servers know each other from the start."""
        folder = Path(self.node.folder)
        config_file = folder / "zoo.cfg"
        (folder / "myid").write_text(str(self.node.number_of(self.node.name)), encoding="utf-8")
        config_file.write_text(
            "".join(f"{name}={value}\n" for name, value in self._settings().items()), encoding="utf-8"
        )

        variables = ["JMXDISABLE=true", f"SERVER_JVMFLAGS={JAVA_FLAGS}"]
        return [["env", *variables, find_program("zkServer.sh"), "start-foreground", str(config_file)]]

    def _settings(self) -> dict[str, object]:
        node = self.node
        host, port = node.listen_address(CLIENT_PORT)
        settings: dict[str, object] = {
            "dataDir": node.folder,
            "clientPortAddress": host,
            "clientPort": port,
            "tickTime": TICK_MS,
            "initLimit": INIT_TICKS,
            "syncLimit": SYNC_TICKS,
            "admin.enableServer": "false",
        }
        for name in node.names:  # A server listens where its own line says, and reaches the others through theirs.
            election_port = split_address(node.route_to(ELECTION_PORT, name)).port
            settings[f"server.{node.number_of(name)}"] = f"{node.route_to(PEER_PORT, name)}:{election_port}"
        return settings | node.setting_texts()

    def connect(self) -> Sessions:
        """Return the sessions of this node's clients. All threads share them, and they connect again by themselves.

        Each is cached, so that the first one is not opened again if the second one fails to open.
        """
        return Sessions(self._read_session, self._write_session)

    @cached_property
    def _read_session(self) -> "KazooClient":
        return self._open_session()

    @cached_property
    def _write_session(self) -> "KazooClient":
        return self._open_session()

    def _open_session(self) -> "KazooClient":
        from kazoo.client import KazooClient  # noqa: PLC0415 - an optional dependency.

        client = KazooClient(self.node.listen(CLIENT_PORT), timeout=SESSION_TIMEOUT_S)
        client.start(self.timeout)
        return client

    def is_ready(self, sessions: Sessions) -> bool:
        """Return True once this server is in touch with a leader. Until then the `sync` raises: it is not ready."""
        sessions.reads.sync_async("/").get(timeout=self.timeout)
        return True

    def term_led(self, sessions: Sessions) -> int | None:
        """Return the epoch, ZooKeeper's number for a leader's term, if this server leads."""
        if "Mode: leader" not in sessions.reads.command(b"srvr"):
            return None
        return int(Path(self.node.folder, "version-2", "currentEpoch").read_text(encoding="utf-8"))

    def read(self, sessions: Sessions, key: object) -> object:
        """Return the value of a key, or None. The `_async` calls are the only ones that can have a timeout."""
        from kazoo.exceptions import NoNodeError  # noqa: PLC0415

        if self.options.sync:
            sessions.reads.sync_async(f"/{key}").get(timeout=self.timeout)
        if self.options.write_first:
            sessions.reads.set_async("/", b"").get(timeout=self.timeout)
        try:
            data, _stat = sessions.reads.get_async(f"/{key}").get(timeout=self.timeout)
        except NoNodeError:
            return None
        return parse_stored_value(data)

    def write(self, sessions: Sessions, key: object, value: object) -> None:
        """Set a key, or create it."""
        from kazoo.exceptions import NodeExistsError, NoNodeError  # noqa: PLC0415

        data = json.dumps(value).encode()
        try:
            sessions.writes.set_async(f"/{key}", data).get(timeout=self.timeout)
        except NoNodeError:
            try:
                sessions.writes.create_async(f"/{key}", data).get(timeout=self.timeout)
            except NodeExistsError as error:
                raise Rejected("another client has just created the key", ErrorCode.TXN_CONFLICT) from error

    def delete(self, sessions: Sessions, key: object) -> None:
        from kazoo.exceptions import NoNodeError  # noqa: PLC0415

        try:
            sessions.writes.delete_async(f"/{key}").get(timeout=self.timeout)
        except NoNodeError as error:
            raise Rejected("there is no such key", ErrorCode.KEY_DOES_NOT_EXIST) from error
