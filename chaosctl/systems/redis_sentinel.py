"""Redis with Sentinel: a primary, replicas, and on each node a sentinel that watches them (Redis manual, "Sentinel").

K. Kingsbury, "Call me maybe: Redis" (2013): an isolated primary keeps acknowledging writes, which are then lost.
"""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.systems.system import Node, Options, Refused, System

if TYPE_CHECKING:
    from redis import Redis

REDIS_PORT, SENTINEL_PORT = 6379, 26379

DOWN_AFTER_MS = 1500
"""Sentinels consider a primary down after this time without an answer."""

FAILOVER_MS = 5000


class RedisSentinelOptions(Options, frozen=True):
    """How the servers are configured."""

    min_replicas_to_write: int = 0
    """A primary refuses writes while fewer replicas follow it."""
    appendfsync: Literal["always", "everysec", "no"] = "always"
    """When a server syncs what it writes to its log. Redis's own default is `everysec`."""


class RedisSentinel(System):
    """A primary with asynchronous replicas, and sentinels that promote a replica. Clients use a set, or keys."""

    programs: ClassVar[dict[str, str]] = {"redis-server": "redis-server"}
    drivers: ClassVar[dict[str, str]] = {"redis": "redis"}
    ports = (REDIS_PORT, SENTINEL_PORT)
    workloads = ("g-set", "key-value")
    failure_timeout_s = DOWN_AFTER_MS / 1000
    Options = RedisSentinelOptions
    options: RedisSentinelOptions

    def start(self) -> list[list[str]]:
        """Start a server and its sentinel. Both keep state in their config files, so these are written only once."""
        folder = Path(self.node.folder)
        folder.chmod(0o700)  # The files have the password.
        self._is_new = not (folder / "redis.conf").exists()
        for name, lines in (("redis.conf", self._server_config()), ("sentinel.conf", self._sentinel_config())):
            if not (folder / name).exists():
                (folder / name).write_text("\n".join(lines) + "\n")
        return [
            ["redis-server", str(folder / "redis.conf")],
            ["redis-server", str(folder / "sentinel.conf"), "--sentinel"],
        ]

    def _server_config(self) -> list[str]:
        node = self.node
        first = self.node.names[0]
        lines = [
            *_listen_config(node, REDIS_PORT),
            f"dir {node.folder}",
            f"masterauth {node.password}",
            "appendonly yes",
            f"appendfsync {self.options.appendfsync}",
            f"replica-announce-ip {_host(node.address(REDIS_PORT))}",
            f"replica-announce-port {_port(node.address(REDIS_PORT))}",
            "repl-diskless-sync-delay 0",
            "repl-ping-replica-period 1",
            "repl-timeout 5",
            f"min-replicas-to-write {self.options.min_replicas_to_write}",
            "min-replicas-max-lag 1",
        ]
        primary = node.address(REDIS_PORT, first)
        return lines if node.name == first else [*lines, f"replicaof {_host(primary)} {_port(primary)}"]

    def _sentinel_config(self) -> list[str]:
        node = self.node
        primary, *others = (node.address(REDIS_PORT, name) for name in node.names)
        majority = len(node.names) // 2 + 1
        return [
            *_listen_config(node, SENTINEL_PORT),
            f"dir {node.folder}",
            f"sentinel announce-ip {_host(node.address(SENTINEL_PORT))}",
            f"sentinel announce-port {_port(node.address(SENTINEL_PORT))}",
            f"sentinel monitor primary {_host(primary)} {_port(primary)} {majority}",
            f"sentinel auth-pass primary {node.password}",
            f"sentinel down-after-milliseconds primary {DOWN_AFTER_MS}",
            f"sentinel failover-timeout primary {FAILOVER_MS}",
            # Without these lines, a sentinel may take 10 s to find the replicas.
            *(f"sentinel known-replica primary {_host(other)} {_port(other)}" for other in others),
        ]

    def connect(self) -> "_Client":
        """Return a client that asks this node's sentinel for the primary."""
        return _Client(self._redis(self.node.listen(SENTINEL_PORT)), self._redis)

    def _redis(self, address: str) -> "Redis":
        from redis import Redis  # noqa: PLC0415 - an optional dependency.

        return Redis(
            host=_host(address),
            port=_port(address),
            password=self.node.password,
            socket_timeout=self.timeout,
            socket_connect_timeout=self.timeout,
            single_connection_client=True,
            retry=None,
            decode_responses=True,
        )

    def is_ready(self, client: "_Client") -> bool:
        """Return whether the primary answers. On first start, all sentinels and replicas must be online too."""
        replication = client.execute("info", "replication")
        if not self._is_new:
            return True
        others = len(self.node.names) - 1
        replicas = [replication.get(f"slave{number}", {}).get("state") for number in range(others)]
        sentinels = client.sentinel.sentinel_master("primary")["num-other-sentinels"]
        return sentinels == others and replicas == ["online"] * others

    def term_led(self, client: "_Client") -> int | None:
        """Return the epoch of the primary if it is this node."""
        state = client.sentinel.sentinel_master("primary")
        leads = f"{state['ip']}:{state['port']}" == self.node.address(REDIS_PORT)
        return int(state["config-epoch"]) if leads else None

    def read(self, client: "_Client", key: Any = None) -> Any:
        """Return the value of a key (None if it is missing) or, without a key, the elements of the set."""
        if key is None:
            return sorted(map(int, client.execute("smembers", "set")))
        value = client.execute("get", key)
        return None if value is None else int(value)

    def add(self, client: "_Client", element: int) -> None:
        client.execute("sadd", "set", element)

    def write(self, client: "_Client", key: Any, value: int) -> None:
        client.execute("set", key, value)


class _Client:
    """Connections to a node's sentinel and to the primary that it names."""

    def __init__(self, sentinel: "Redis", connect: Callable[[str], "Redis"]) -> None:
        self.sentinel = sentinel
        self._connect = connect
        self._address = ""
        self._primary: Redis | None = None

    def execute(self, command: str, *arguments: Any) -> Any:
        """Run a command on the current primary. An error reply means that nothing changed, and raises Refused."""
        from redis.exceptions import ResponseError  # noqa: PLC0415

        host, port = self.sentinel.sentinel_get_master_addr_by_name("primary")
        if f"{host}:{port}" != self._address:
            self._address = f"{host}:{port}"
            self._primary = self._connect(self._address)
        try:
            return getattr(self._primary, command)(*arguments)
        except ResponseError as error:
            raise Refused(str(error)) from error


def _listen_config(node: Node, port: int) -> list[str]:
    """Return the address and password settings. Without a password, any local user could write files as ours."""
    return [f"bind {_host(node.listen(port))}", f"port {_port(node.listen(port))}", f"requirepass {node.password}"]


def _host(address: str) -> str:
    return address.partition(":")[0]


def _port(address: str) -> int:
    return int(address.partition(":")[2])
