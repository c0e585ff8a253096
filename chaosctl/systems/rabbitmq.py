"""RabbitMQ: one queue with a copy on each node (RabbitMQ manual, "Classic Queue Mirroring", "Quorum Queues").

K. Kingsbury, "Jepsen: RabbitMQ" (2014): a mirrored queue loses confirmed messages when a partition heals.
"""

import json
import socket
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.systems.system import VERSION, Options, System, path_of

if TYPE_CHECKING:
    from amqp import Channel

CLIENTS, PEERS, PORT_MAPPER = 5672, 25672, 4369
"""Erlang's port mapper tells nodes where others listen. Each node has one of its own, in its own network."""

QUEUE = "queue"

TICK_S = 8
"""A node that is silent for so long counts as stopped, a quarter more or less (Erlang: net_ticktime)."""

ERLANG = f"+S 1:1 -kernel net_ticktime {TICK_S} -setcookie chaosctl"


class RabbitMqOptions(Options, frozen=True):
    """Which queue it is, and what nodes do after a partition."""

    queue: Literal["mirrored", "quorum"] = "mirrored"
    """A classic queue with mirrors, or one that needs a majority of nodes. RabbitMQ 4 has no mirrors."""
    partition_handling: Literal["ignore", "autoheal", "pause_minority"] = "ignore"
    """What nodes do about a partition. `ignore`: nothing, until somebody restarts one side. `autoheal`: the side with
    fewer clients restarts after the partition. `pause_minority`: the smaller side stops as soon as it notices the
    partition. A mirrored queue loses the messages that this side has confirmed: few with `pause_minority`, otherwise
    all. A quorum queue loses none."""


class RabbitMq(System):
    """A message broker. Clients use a queue with confirms."""

    programs: ClassVar[dict[str, str]] = {"rabbitmq-server": "rabbitmq-server", "erl": "rabbitmq-server"}
    drivers: ClassVar[dict[str, str]] = {"amqp": "'chaosctl[brokers]'"}
    ports: ClassVar[tuple[int, ...]] = (CLIENTS, PEERS, PORT_MAPPER)
    workloads: ClassVar[tuple[str, ...]] = ("queue",)
    failure_timeout_s: ClassVar[float] = TICK_S * 0.75
    defaults: ClassVar[dict[str, str]] = {"network": "packets", "start_timeout": "5m"}  # Nodes know no ports of others.
    Options = RabbitMqOptions

    def start(self) -> list[list[str]]:
        """Return the command of a node. The nodes form a cluster at their first start."""
        folder = Path(self.node.folder)
        self._is_new = not (folder / "rabbitmq.conf").exists()
        if self._is_new:
            (folder / "plugins").write_text("[].")
            (folder / "definitions.json").write_text(json.dumps(_definitions()))
            (folder / "rabbitmq.conf").write_text("\n".join(self._settings()) + "\n")
        variables = {
            "HOME": folder,
            "RABBITMQ_NODENAME": self._name(self.node.name),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_CONF_ENV_FILE": "/dev/null",
            "RABBITMQ_CONFIG_FILE": folder / "rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": folder / "plugins",
            "RABBITMQ_MNESIA_BASE": folder / "mnesia",
            "RABBITMQ_LOG_BASE": folder,
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG,
        }
        return [["env", *(f"{name}={value}" for name, value in variables.items()), str(_program())]]

    def _settings(self) -> list[str]:
        members = enumerate(self.node.names, 1)
        return [
            f"listeners.tcp.1 = {self.node.listen(CLIENTS)}",
            "loopback_users = none",
            "log.console.level = warning",
            f"load_definitions = {self.node.folder}/definitions.json",
            f"cluster_partition_handling = {self.options.partition_handling}",
            "cluster_formation.peer_discovery_backend = classic_config",
            *(f"cluster_formation.classic_config.nodes.{number} = {self._name(name)}" for number, name in members),
        ]

    def _name(self, node: str) -> str:
        return f"rabbit@{self.node.address(PEERS, node).partition(':')[0]}"

    def connect(self) -> "Channel":
        """Return a channel on which this node confirms messages."""
        from amqp import Connection  # noqa: PLC0415 - its package is an extra.

        connection = Connection(
            self.node.listen(CLIENTS),
            connect_timeout=self.timeout,
            read_timeout=self.timeout,
            write_timeout=self.timeout,
            confirm_publish=True,
        )
        connection.connect()
        return connection.channel()

    def is_ready(self, client: "Channel") -> bool:
        """Return whether the queue is there. At first, it is made when all nodes run."""
        if self._is_new and self.node.name == self.node.names[0]:
            for name in self.node.names:
                host, port = self.node.address(CLIENTS, name).split(":")
                socket.create_connection((host, int(port)), self.timeout).close()
            kind = {"x-queue-type": "quorum"} if self.options.queue == "quorum" else {}
            client.queue_declare(QUEUE, durable=True, auto_delete=False, arguments=kind)
        client.queue_declare(QUEUE, passive=True)
        return True

    def enqueue(self, client: "Channel", value: Any) -> None:
        """Publish a message, and wait until the queue has confirmed it."""
        from amqp import Message  # noqa: PLC0415

        # Without `mandatory`, RabbitMQ also confirms what no queue takes.
        client.basic_publish_confirm(
            Message(json.dumps(value), delivery_mode=2), routing_key=QUEUE, mandatory=True, confirm_timeout=self.timeout
        )

    def dequeue(self, client: "Channel") -> Any:
        """Return the next message; None if there is none."""
        message = client.basic_get(QUEUE, no_ack=True)
        return None if message is None else json.loads(message.body)

    @classmethod
    def version(cls) -> str:
        """Return the version in the name of its folder. To ask the program would start a server."""
        found = VERSION.search(str(_program()))
        return found[0] if found else ""


def _program() -> Path:
    """Return the program itself. Debian's command is a wrapper that changes the user."""
    return (Path(path_of("rabbitmq-server")).resolve().parent / "rabbitmq-server").resolve()


def _definitions() -> dict[str, Any]:
    """Return what each node must know: the user of the clients, and that all nodes mirror each queue."""
    place = {"vhost": "/"}
    mirrored = {"ha-mode": "all", "ha-sync-mode": "automatic"}
    return {
        "vhosts": [{"name": "/"}],
        "users": [{"name": "guest", "password": "guest", "tags": ""}],
        "permissions": [place | {"user": "guest", "configure": ".*", "write": ".*", "read": ".*"}],
        "policies": [place | {"name": "mirrored", "pattern": "", "apply-to": "queues", "definition": mirrored}],
    }
