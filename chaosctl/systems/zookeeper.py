"""ZooKeeper: a tree of small values with one leader (ZooKeeper manual, "Consistency Guarantees").

K. Kingsbury, "Jepsen: Zookeeper" (2013): writes are linearizable. A node answers reads from its own copy, which may be
old, unless the client asks for a `sync` first. The leader answers that alone, even an old one (ZOOKEEPER-1675).
"""

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple

from chaosctl.linux.programs import find_program
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Options, Refused, System

if TYPE_CHECKING:
    from kazoo.client import KazooClient

CLIENT_PORT, PEER_PORT, ELECTION_PORT = 2181, 2888, 3888

TICK_MS, SYNC_TICKS = 500, 10
"""A server stops serving after SYNC_TICKS ticks without its leader or, as the leader, without a majority."""

SESSION_TIMEOUT_S = 10.0


class Sessions(NamedTuple):
    """Two sessions with one server. A session is FIFO, so in a shared one a blocked write would hold up all reads."""

    reads: "KazooClient"
    writes: "KazooClient"


class ZooKeeperOptions(Options, frozen=True):
    """How clients read."""

    sync: bool = False
    """Before each read, the node catches up with the leader. The leader itself asks nobody."""
    write_first: bool = False
    """Before each read, the client writes something, which needs a majority."""


class ZooKeeper(System):
    """A coordination service. Clients use keys."""

    programs: ClassVar[dict[str, str]] = {"zkServer.sh": "zookeeper"}
    drivers: ClassVar[dict[str, str]] = {"kazoo": "kazoo"}
    asks_version = "version"
    ports = (CLIENT_PORT, PEER_PORT, ELECTION_PORT)
    workloads = ("key-value",)
    failure_timeout_s = TICK_MS * SYNC_TICKS / 1000
    # The leader tells the others all addresses as it knows them, so these must be the same everywhere.
    defaults: ClassVar[dict[str, str]] = {"network": "packets", "start_timeout": "2m"}
    Options = ZooKeeperOptions
    options: ZooKeeperOptions
    _sessions: "Sessions | None" = None

    def start(self) -> list[list[str]]:
        """Return the command of a server. All servers know each other from the start."""
        node = self.node
        folder = Path(self.node.folder)
        host, port = node.listen(CLIENT_PORT).split(":")
        settings = {
            "dataDir": folder,
            "clientPortAddress": host,
            "clientPort": port,
            "tickTime": TICK_MS,
            "initLimit": 20,
            "syncLimit": SYNC_TICKS,
            "admin.enableServer": "false",
            **{f"server.{number}": self._member(name) for number, name in enumerate(node.names, 1)},
        }
        (folder / "myid").write_text(str(node.names.index(node.name) + 1))
        (folder / "zoo.cfg").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        java = "-Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dzookeeper.root.logger=WARN,CONSOLE"
        variables = ["JMXDISABLE=true", f"SERVER_JVMFLAGS={java}"]
        return [["env", *variables, find_program("zkServer.sh"), "start-foreground", str(folder / "zoo.cfg")]]

    def _member(self, name: str) -> str:
        """Return a server's address and its two ports. A server listens where its own line says."""
        _host, _, election_port = self._address(ELECTION_PORT, name).partition(":")
        return f"{self._address(PEER_PORT, name)}:{election_port}"

    def _address(self, port: int, name: str) -> str:
        return self.node.listen(port) if name == self.node.name else self.node.address(port, name)

    def connect(self) -> Sessions:
        """Return the sessions of this node's clients. All threads share them, and they connect again by themselves."""
        if self._sessions is None:
            self._sessions = Sessions(self._session(), self._session())
        return self._sessions

    def _session(self) -> "KazooClient":
        from kazoo.client import KazooClient  # noqa: PLC0415 - an optional dependency.

        client = KazooClient(self.node.listen(CLIENT_PORT), timeout=SESSION_TIMEOUT_S)
        client.start(self.timeout)
        return client

    def is_ready(self, sessions: Sessions) -> bool:
        """Return whether a majority of servers answers."""
        sessions.reads.sync_async("/").get(timeout=self.timeout)
        return True

    def term_led(self, sessions: Sessions) -> int | None:
        """Return the epoch in which this server leads."""
        leads = "Mode: leader" in sessions.reads.command(b"srvr")
        return int(Path(self.node.folder, "version-2", "currentEpoch").read_text()) if leads else None

    def read(self, sessions: Sessions, key: Any) -> Any:
        from kazoo.exceptions import NoNodeError  # noqa: PLC0415

        if self.options.sync:
            sessions.reads.sync_async(f"/{key}").get(timeout=self.timeout)
        if self.options.write_first:
            sessions.reads.set_async("/", b"").get(timeout=self.timeout)
        try:
            data, _stat = sessions.reads.get_async(f"/{key}").get(timeout=self.timeout)
        except NoNodeError:
            return None
        return json.loads(data)

    def write(self, sessions: Sessions, key: Any, value: Any) -> None:
        """Set a key, or create it."""
        from kazoo.exceptions import NodeExistsError, NoNodeError  # noqa: PLC0415

        data = json.dumps(value).encode()
        try:
            sessions.writes.set_async(f"/{key}", data).get(timeout=self.timeout)
        except NoNodeError:
            try:
                sessions.writes.create_async(f"/{key}", data).get(timeout=self.timeout)
            except NodeExistsError as error:
                raise Refused("another client has just created the key", ErrorCode.TXN_CONFLICT) from error
