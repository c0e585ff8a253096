"""Redis with Sentinel: a primary, replicas, and on each node a sentinel that watches them (Redis manual, "Sentinel").

The first node starts as the primary. When a majority of the sentinels considers it down, they promote a replica. Before
each command, a client asks the sentinel of its own node where the primary is.

K. Kingsbury, "Call me maybe: Redis" (2013): an isolated primary keeps acknowledging writes, which are then lost.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.node.messages import ErrorCode
from chaosctl.node.pattern import LossEvent
from chaosctl.services.network.addresses import Address, split_address
from chaosctl.services.servers.queries import RedisQuery
from chaosctl.services.servers.redis import PROTOCOL
from chaosctl.services.servers.system import Rejected, ServerNode, System, SystemOptions, parse_stored_value

if TYPE_CHECKING:
    from redis import Redis

REDIS_PORT = 6379
SENTINEL_PORT = 26379

PRIMARY_NAME = "primary"
"""The name under which sentinels monitor the primary, whichever node that is."""

SET_KEY = "set"
"""The key that holds the elements of the workload "g-set"."""

DOWN_AFTER_MS = 1500
"""Sentinels consider a primary down after this time without an answer."""

FAILOVER_TIMEOUT_MS = 5000

REJECTIONS = ("BUSY", "MASTERDOWN", "MISCONF", "NOPERM", "NOREPLICAS", "OOM", "READONLY")
"""The errors with which Redis rejects a command before it runs it (`processCommand` in its server.c)."""


class RedisSentinelOptions(SystemOptions, frozen=True):
    """How the servers are configured."""

    min_replicas_to_write: int = 0
    """A primary rejects writes while fewer replicas follow it."""
    appendfsync: Literal["always", "everysec", "no"] = "always"
    """When a server fsyncs what it writes to its log. Redis's own default is `everysec`."""


class RedisSentinel(System):
    """A primary with asynchronous replicas, and sentinels that promote a replica. Clients use a set, or keys."""

    programs: ClassVar[dict[str, str]] = {"redis-server": "redis-server"}
    drivers: ClassVar[dict[str, str]] = {"redis": "redis"}
    elects = False
    ports = (REDIS_PORT, SENTINEL_PORT)
    workloads = ("g-set", "key-value")
    has_text_values = True
    queries = ("redis",)
    failure_timeout_s = DOWN_AFTER_MS / 1000
    Options = RedisSentinelOptions
    options: RedisSentinelOptions
    fixed_settings: ClassVar[dict[str, str]] = {"port": "", "bind": "", "dir": "", "requirepass": ""}
    _is_first_start: bool
    """Whether the node starts for the first time, and not after a crash. `start` sets this."""

    @classmethod
    def promises(cls, workload: str, options: Any, node_count: int) -> tuple[str, ...]:  # noqa: ARG003 - a hook.
        """A cluster is eventually consistent (Redis manual, "Sentinel", "Consistency under partitions").

        Keys are still checked for linearizability, because a failover that loses a write leaves replicas that agree.
        """
        return ("eventual",) if node_count > 1 and workload == "g-set" else ()

    @classmethod
    def why_writes_may_be_lost(cls, options: Any, node_count: int) -> dict[LossEvent, str]:  # noqa: ARG003 - always.
        why = "Redis acknowledges writes before a replica has them."
        return {"failover": why, "two-leaders": why}

    def start(self) -> list[list[str]]:
        """Start a server and its sentinel. Both keep state in their config files, so these are written only once."""
        folder = Path(self.node.folder)
        folder.chmod(0o700)  # The files have the password.
        server_file = folder / "redis.conf"
        sentinel_file = folder / "sentinel.conf"
        self._is_first_start = not server_file.exists()
        for file, lines in ((server_file, self._server_config()), (sentinel_file, self._sentinel_config())):
            if not file.exists():
                file.write_text("\n".join(lines) + "\n", encoding="utf-8")
        return [["redis-server", str(server_file)], ["redis-server", str(sentinel_file), "--sentinel"]]

    def _server_config(self) -> list[str]:
        node = self.node
        own_address = split_address(node.address(REDIS_PORT))
        lines = [
            *_listen_config(node, REDIS_PORT),
            f"dir {node.folder}",
            f'masterauth "{node.password}"',
            "appendonly yes",
            f"appendfsync {self.options.appendfsync}",
            # Others must reach this server at the address where faults apply, not at the one where it listens.
            f"replica-announce-ip {own_address.host}",
            f"replica-announce-port {own_address.port}",
            "repl-diskless-sync-delay 0",
            "repl-ping-replica-period 1",
            "repl-timeout 5",
            f"min-replicas-to-write {self.options.min_replicas_to_write}",
            "min-replicas-max-lag 1",
        ]
        for name, value in node.setting_texts("yes", "no").items():
            lines.append(f"{name} {value}" if value else f'{name} ""')
        if not node.is_first:
            primary = split_address(node.address(REDIS_PORT, node.names[0]))
            lines.append(f"replicaof {primary.host} {primary.port}")
        return lines

    def _sentinel_config(self) -> list[str]:
        node = self.node
        own_address = split_address(node.address(SENTINEL_PORT))
        primary, *replicas = (split_address(node.address(REDIS_PORT, name)) for name in node.names)
        majority = len(node.names) // 2 + 1
        password_lines = [f"sentinel auth-pass {PRIMARY_NAME} {node.password}"] if node.password else []
        return [
            *_listen_config(node, SENTINEL_PORT),
            f"dir {node.folder}",
            f"sentinel announce-ip {own_address.host}",
            f"sentinel announce-port {own_address.port}",
            f"sentinel monitor {PRIMARY_NAME} {primary.host} {primary.port} {majority}",
            *password_lines,
            f"sentinel down-after-milliseconds {PRIMARY_NAME} {DOWN_AFTER_MS}",
            f"sentinel failover-timeout {PRIMARY_NAME} {FAILOVER_TIMEOUT_MS}",
            # Without these lines, a sentinel may take 10 s to find the replicas.
            *(f"sentinel known-replica {PRIMARY_NAME} {replica.host} {replica.port}" for replica in replicas),
        ]

    def connect(self) -> "_SentinelClient":
        """Return a client that asks this node's sentinel for the primary."""
        sentinel = self._open_connection(self.node.listen_address(SENTINEL_PORT))
        return _SentinelClient(sentinel, self._open_connection)

    def _open_connection(self, address: Address) -> "Redis":
        from redis import Redis  # noqa: PLC0415 - an optional dependency.

        return Redis(
            host=address.host,
            port=address.port,
            password=self.node.password,
            protocol=PROTOCOL,
            socket_timeout=self.timeout,
            socket_connect_timeout=self.timeout,
            single_connection_client=True,
            retry=None,
            decode_responses=True,
        )

    def is_ready(self, client: "_SentinelClient") -> bool:
        """Return whether the primary answers. On first start, all sentinels and replicas must be online too."""
        replication = client.execute("info", "replication")
        if not self._is_first_start:
            return True
        peer_count = len(self.node.peers)
        replica_states = [replication.get(f"slave{number}", {}).get("state") for number in range(peer_count)]
        other_sentinels = client.sentinel.sentinel_master(PRIMARY_NAME)["num-other-sentinels"]
        return other_sentinels == peer_count and all(state == "online" for state in replica_states)

    def term_led(self, client: "_SentinelClient") -> int | None:
        """Return the primary's epoch if this node's sentinel names this node as the primary.

        The epoch is Sentinel's number for a configuration. Every failover raises it.
        """
        primary = client.sentinel.sentinel_master(PRIMARY_NAME)
        is_this_node = f"{primary['ip']}:{primary['port']}" == self.node.address(REDIS_PORT)
        return int(primary["config-epoch"]) if is_this_node else None

    def read(self, client: "_SentinelClient", key: int | str | None = None) -> object:
        """Return the value of a key (None if it is missing) or, without a key, the elements of the set."""
        if key is None:
            return sorted(map(int, client.execute("smembers", SET_KEY)))
        value = client.execute("get", key)
        return None if value is None else parse_stored_value(value)

    def add(self, client: "_SentinelClient", element: int) -> None:
        client.execute("sadd", SET_KEY, element)

    def remove(self, client: "_SentinelClient", element: int) -> None:
        if not client.execute("srem", SET_KEY, element):
            raise Rejected("there is no such element", ErrorCode.KEY_DOES_NOT_EXIST)

    def write(self, client: "_SentinelClient", key: int | str, value: int | str) -> None:
        client.execute("set", key, value)

    def delete(self, client: "_SentinelClient", key: int | str) -> None:
        if not client.execute("delete", key):
            raise Rejected("there is no such key", ErrorCode.KEY_DOES_NOT_EXIST)

    def query(self, client: "_SentinelClient", query: RedisQuery) -> list[object]:
        return query.run(partial(client.execute, "execute_command"))


class _SentinelClient:
    """Connections to a node's sentinel and to the primary that it names."""

    def __init__(self, sentinel: "Redis", connect: Callable[[Address], "Redis"]) -> None:
        self.sentinel = sentinel
        self._connect = connect
        self._primary_address: Address | None = None
        self._primary: Redis | None = None

    def execute(self, command: str, *arguments: object) -> Any:
        """Run a command on the current primary. Only an error in REJECTIONS raises Rejected."""
        from redis.exceptions import ResponseError  # noqa: PLC0415

        host, port = self.sentinel.sentinel_get_master_addr_by_name(PRIMARY_NAME)
        address = Address(host, int(port))
        if address != self._primary_address:
            self._primary_address = address
            self._primary = self._connect(address)
        try:
            return getattr(self._primary, command)(*arguments)
        except ResponseError as error:
            if _error_code(error) in REJECTIONS:
                raise Rejected(str(error)) from error
            raise

    def close(self) -> None:
        self.sentinel.close()
        if self._primary:
            self._primary.close()


def _error_code(error: Exception) -> str:
    """Return the first word of an error reply. redis-py removes it from the text if it has a class for it."""
    from redis import exceptions  # noqa: PLC0415

    code_by_class: dict[type[Exception], str] = {
        exceptions.MasterDownError: "MASTERDOWN",
        exceptions.NoPermissionError: "NOPERM",
        exceptions.OutOfMemoryError: "OOM",
        exceptions.ReadOnlyError: "READONLY",
    }
    return code_by_class.get(type(error), str(error).partition(" ")[0])


def _listen_config(node: ServerNode, port: int) -> list[str]:
    """Return the address and password settings.

    A client can make Redis write to any file. Without a password, any local user could do so with our permissions.
    Beside an application there is no password, and only the private network keeps others out.
    """
    address = node.listen_address(port)
    return [f"bind {address.host}", f"port {address.port}", f'requirepass "{node.password}"', "protected-mode no"]
