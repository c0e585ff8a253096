"""RabbitMQ: one queue with a copy on each node (RabbitMQ manual, "Classic Queue Mirroring", "Quorum Queues").

K. Kingsbury, "Jepsen: RabbitMQ" (2014): a mirrored queue loses confirmed messages when a partition heals.
"""

import json
import socket
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.linux.programs import find_program
from chaosctl.systems.system import VERSION, Options, System

if TYPE_CHECKING:
    from amqp import Channel

CLIENT_PORT, PEER_PORT, EPMD_PORT = 5672, 25672, 4369
"""Erlang's port mapper tells nodes where others listen. Each node has one of its own, in its own network."""

QUEUE = "queue"

TICK_S = 8
"""Erlang's net_ticktime. A node counts as down after 75 % to 125 % of this time without traffic."""

ERLANG_FLAGS = f"+S 1:1 -kernel net_ticktime {TICK_S} -setcookie chaosctl"


class RabbitMqOptions(Options, frozen=True):
    """The queue type and the partition handling."""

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
    drivers: ClassVar[dict[str, str]] = {"amqp": "amqp"}
    ports = (CLIENT_PORT, PEER_PORT, EPMD_PORT)
    workloads = ("queue",)
    failure_timeout_s = TICK_S * 0.75
    defaults: ClassVar[dict[str, str]] = {"network": "packets", "start_timeout": "5m"}  # Peers use fixed ports.
    Options = RabbitMqOptions
    options: RabbitMqOptions

    def start(self) -> list[list[str]]:
        """Return the command of a node. The nodes form a cluster at their first start."""
        folder = Path(self.node.folder)
        self._is_new = not (folder / "rabbitmq.conf").exists()
        if self._is_new:
            (folder / "plugins").write_text("[].")
            (folder / "definitions.json").write_text(json.dumps(_definitions()))
            (folder / "rabbitmq.conf").write_text("\n".join(self._settings()) + "\n")
        variables = folder_variables(folder) | {
            "RABBITMQ_NODENAME": self._name(self.node.name),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG_FLAGS,
        }
        return [["env", *(f"{name}={value}" for name, value in variables.items()), str(server_program())]]

    def _settings(self) -> list[str]:
        members = enumerate(self.node.names, 1)
        return [
            f"listeners.tcp.1 = {self.node.listen(CLIENT_PORT)}",
            "loopback_users = none",
            "log.console.level = warning",
            f"load_definitions = {self.node.folder}/definitions.json",
            f"cluster_partition_handling = {self.options.partition_handling}",
            "cluster_formation.peer_discovery_backend = classic_config",
            *(f"cluster_formation.classic_config.nodes.{number} = {self._name(name)}" for number, name in members),
        ]

    def _name(self, node: str) -> str:
        return f"rabbit@{self.node.address(PEER_PORT, node).partition(':')[0]}"

    def connect(self) -> "Channel":
        """Return a channel on which this node confirms messages."""
        from amqp import Connection  # noqa: PLC0415 - an optional dependency.

        connection = Connection(
            self.node.listen(CLIENT_PORT),
            connect_timeout=self.timeout,
            read_timeout=self.timeout,
            write_timeout=self.timeout,
            confirm_publish=True,
        )
        connection.connect()
        return connection.channel()

    def is_ready(self, client: "Channel") -> bool:
        """Check that the queue exists. On first start, the first node declares it once all nodes listen."""
        if self._is_new and self.node.name == self.node.names[0]:
            for name in self.node.names:
                host, port = self.node.address(CLIENT_PORT, name).split(":")
                socket.create_connection((host, int(port)), self.timeout).close()
            kind = {"x-queue-type": "quorum"} if self.options.queue == "quorum" else {}
            client.queue_declare(QUEUE, durable=True, auto_delete=False, arguments=kind)
        client.queue_declare(QUEUE, passive=True)
        return True

    def enqueue(self, client: "Channel", value: Any) -> None:
        """Publish a message, and wait until the queue has confirmed it."""
        from amqp import Message  # noqa: PLC0415

        # Without `mandatory`, RabbitMQ also confirms messages that reach no queue.
        client.basic_publish_confirm(
            Message(json.dumps(value), delivery_mode=2), routing_key=QUEUE, mandatory=True, confirm_timeout=self.timeout
        )

    def dequeue(self, client: "Channel") -> Any:
        """Return the next message; None if there is none."""
        message = client.basic_get(QUEUE, no_ack=True)
        return None if message is None else json.loads(message.body)

    @classmethod
    def version(cls) -> str:
        """Read the version from the installation path, because running the program would start a server."""
        match = VERSION.search(str(server_program()))
        return match[0] if match else ""


def folder_variables(folder: Path) -> dict[str, str]:
    """Return the environment variables that keep all files of a server in one folder."""
    return {
        "HOME": str(folder),
        "RABBITMQ_CONF_ENV_FILE": "/dev/null",
        "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins"),
        "RABBITMQ_MNESIA_BASE": str(folder / "mnesia"),
        "RABBITMQ_LOG_BASE": str(folder),
        "RABBITMQ_LOGS": "-",
    }


def server_program() -> Path:
    """Return the program itself. Debian's command is a wrapper that changes the user."""
    return (Path(find_program("rabbitmq-server")).resolve().parent / "rabbitmq-server").resolve()


def _definitions() -> dict[str, Any]:
    """Return the definitions file: the clients' user, and a policy that mirrors every queue to all nodes."""
    vhost = {"vhost": "/"}
    mirrored = {"ha-mode": "all", "ha-sync-mode": "automatic"}
    return {
        "vhosts": [{"name": "/"}],
        "users": [{"name": "guest", "password": "guest", "tags": ""}],
        "permissions": [vhost | {"user": "guest", "configure": ".*", "write": ".*", "read": ".*"}],
        "policies": [vhost | {"name": "mirrored", "pattern": "", "apply-to": "queues", "definition": mirrored}],
    }
