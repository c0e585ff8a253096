"""RabbitMQ: one queue with a copy on each node (RabbitMQ manual, "Classic Queue Mirroring", "Quorum Queues").

An enqueue succeeds when the broker has confirmed its message, and a dequeue takes one without an acknowledgement. The
nodes find each other through Erlang's port mapper at a fixed port, so each needs a network of its own. A single
server beside an application needs none, and starts without a cluster.

K. Kingsbury, "Jepsen: RabbitMQ" (2014): a mirrored queue loses confirmed messages when a partition heals.
"""

import json
import os
import re
import socket
import subprocess
from base64 import b64decode
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.services.containers.container import Login
from chaosctl.services.network.addresses import split_address
from chaosctl.services.process.programs import VERSION_PATTERN, find_program, parse_version
from chaosctl.services.servers.queries import MAX_QUERY_S, BacklogQuery, QueueQuery
from chaosctl.services.servers.system import Rejected, System, SystemOptions, parse_stored_value

if TYPE_CHECKING:
    from amqp import Channel

CLIENT_PORT = 5672
PEER_PORT = 25672
EPMD_PORT = 4369
"""Erlang's port mapper, which tells other nodes where this one listens."""

QUEUE_NAME = "queue"

NET_TICK_S = 8
"""Erlang's net_ticktime. A node counts as down after 75 % to 125 % of this time without traffic."""


class RabbitMqOptions(SystemOptions, frozen=True):
    """The queue type and the partition handling."""

    queue: Literal["mirrored", "quorum"] | None = None
    """A classic queue with mirrors, or one that needs a majority of nodes.
    Default: `"quorum"` since RabbitMQ 4, which has no mirrors, and `"mirrored"` before."""
    partition_handling: Literal["ignore", "autoheal", "pause_minority"] = "ignore"
    """What nodes do about a partition. `ignore`: nothing, until somebody restarts one side. `autoheal`: the side with
    fewer clients restarts after the partition. `pause_minority`: the smaller side stops as soon as it notices the
    partition. A mirrored queue loses the messages that this side has confirmed: few with `pause_minority`, otherwise
    all. A quorum queue loses none."""


class RabbitMq(System):
    """A message broker. Clients use a queue with confirms. Your programs reach it as `amqp://{broker:5672}`."""

    programs: ClassVar[dict[str, str]] = dict.fromkeys(("rabbitmq-server", "erl"), "rabbitmq-server")
    drivers: ClassVar[dict[str, str]] = {"amqp": "amqp"}
    ports = (CLIENT_PORT, PEER_PORT, EPMD_PORT)
    workloads = ("queue",)
    has_text_values = True
    queries = ("queue", "backlog")
    is_broker = True
    failure_timeout_s = NET_TICK_S * 0.75  # The earliest moment at which a node counts as down.
    defaults: ClassVar[dict[str, str]] = {"network": "packets", "start_timeout": "5m"}  # Peers use fixed ports.
    Options = RabbitMqOptions
    options: RabbitMqOptions
    fixed_settings: ClassVar[dict[str, str]] = {"listeners.tcp.1": "", "default_user": "", "default_pass": ""}
    _is_first_start: bool
    """Set by `start`: False when the node restarts after a crash."""

    @classmethod
    def promises(cls, workload: str, options: Any, node_count: int) -> tuple[str, ...]:  # noqa: ARG003 - a hook.
        """A message may be delivered again after a failure (RabbitMQ manual, "Reliability Guide")."""
        return ("at-least-once",)

    @property
    def _has_cluster(self) -> bool:
        return self.node.is_tested or bool(self.node.peers)

    @property
    def _login(self) -> Login:
        return self.node.login or Login("guest", "guest", "/")

    @classmethod
    def version(cls) -> str:
        """Read the version from the name of a library, because running the program would start a server."""
        for library in _plugin_folder().glob("rabbit_common-*"):
            if match := VERSION_PATTERN.search(library.name.removesuffix(".ez")):
                return match[0]
        return ""

    @classmethod
    def _has_mirrors(cls) -> bool:
        """Return whether the installed version can mirror a classic queue. RabbitMQ 4 rejects such a policy."""
        return parse_version(cls.version())[:1] == [3]

    @classmethod
    def why_unsupported(cls, options: Mapping[str, object]) -> str | None:
        if options.get("queue") == "mirrored" and not cls._has_mirrors():
            return (
                f'queue: "mirrored" needs RabbitMQ 3, but {cls.version() or "another version"} is installed. '
                'Use "quorum", or put the directory of RabbitMQ 3 first in PATH.'
            )
        return None

    # Starting a node, in a cluster or alone

    def start(self) -> list[list[str]]:
        """Return the command of a node. The nodes form a cluster at their first start."""
        folder = Path(self.node.folder)
        self._is_first_start = not (folder / "rabbitmq.conf").exists()
        if self._is_first_start:
            (folder / "plugins").write_text("[].", encoding="utf-8")  # None is enabled: this is an empty Erlang list.
            definitions = _definitions(has_mirrors=self._has_mirrors())
            (folder / "definitions.json").write_text(json.dumps(definitions), encoding="utf-8")
            settings = [f"{name} = {value}" for name, value in self.node.setting_texts().items()]
            (folder / "rabbitmq.conf").write_text("\n".join(self._config_lines() + settings) + "\n", encoding="utf-8")
        variables = self._cluster_variables() if self._has_cluster else self._standalone_variables()
        self.environment = _folder_variables(folder) | variables
        return [[str(_server_program())]]

    def _cluster_variables(self) -> dict[str, str]:
        return {
            "RABBITMQ_NODENAME": self._erlang_name(self.node.name),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": CLUSTER_ERLANG_FLAGS,
        }

    def _standalone_variables(self) -> dict[str, str]:
        """Return the variables that move Erlang's own ports to free ones, at localhost."""
        variables = {
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(self.node.listen_address(EPMD_PORT).port),
            "RABBITMQ_DIST_PORT": str(self.node.listen_address(PEER_PORT).port),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": STANDALONE_ERLANG_FLAGS,
        }
        plugin_folder = _plugin_folder()
        if plugin_folder.is_dir():
            libraries = _link_core_libraries(plugin_folder, Path(self.node.folder, "libraries"))
            variables["RABBITMQ_PLUGINS_DIR"] = str(libraries)
        return variables

    def _config_lines(self) -> list[str]:
        lines = [
            f"listeners.tcp.1 = {self.node.listen(CLIENT_PORT)}",
            "loopback_users = none",
            "log.console.level = warning",
        ]
        if not self._has_cluster:
            return lines
        lines += [
            f"load_definitions = {self.node.folder}/definitions.json",
            f"cluster_partition_handling = {self.options.partition_handling}",
            "cluster_formation.peer_discovery_backend = classic_config",
        ]
        for number, name in enumerate(self.node.names, start=1):
            lines.append(f"cluster_formation.classic_config.nodes.{number} = {self._erlang_name(name)}")
        return lines

    def _erlang_name(self, node: str) -> str:
        host = split_address(self.node.address(PEER_PORT, node)).host
        return f"rabbit@{host}"

    # The clients' queue

    def connect(self) -> "Channel":
        """Return a channel on which this node confirms messages."""
        from amqp import Connection  # noqa: PLC0415 - an optional dependency.

        connection = Connection(
            self.node.listen(CLIENT_PORT),
            userid=self._login.user,
            password=self._login.password,
            virtual_host=self._login.database,
            connect_timeout=self.timeout,
            read_timeout=self.timeout,
            write_timeout=self.timeout,
            confirm_publish=True,
        )
        connection.connect()
        return connection.channel()

    def disconnect(self, client: "Channel") -> None:
        """Close the socket without AMQP's closing handshake, which would wait for a server that may be paused."""
        if client.connection:
            client.connection.collect()

    def is_ready(self, client: "Channel") -> bool:
        """Check that the clients' queue exists. On first start, the first node declares it once all nodes listen."""
        if not self.node.is_tested:
            return True
        if self._is_first_start and self.node.is_first:
            self._create_queue(client)
        client.queue_declare(QUEUE_NAME, passive=True)  # Raises if there is no such queue.
        return True

    def _create_queue(self, client: "Channel") -> None:
        """Declare the queue. Raises OSError until all nodes listen: a node that joins later would get no copy."""
        for name in self.node.names:
            socket.create_connection(split_address(self.node.address(CLIENT_PORT, name)), self.timeout).close()
        is_quorum = self.options.queue == "quorum" or not self._has_mirrors()
        arguments = {"x-queue-type": "quorum"} if is_quorum else {}
        client.queue_declare(QUEUE_NAME, durable=True, auto_delete=False, arguments=arguments)

    def enqueue(self, client: "Channel", value: object) -> None:
        """Publish a message, and wait until the queue has confirmed it.

        Every error is indeterminate. Even after a negative confirmation, a replica may keep and deliver the message.
        """
        from amqp import Message  # noqa: PLC0415

        message = Message(json.dumps(value), delivery_mode=2)  # Persistent: the broker writes it to its disk.
        # Without `mandatory`, RabbitMQ also confirms messages that reach no queue.
        client.basic_publish_confirm(message, routing_key=QUEUE_NAME, mandatory=True, confirm_timeout=self.timeout)

    def dequeue(self, client: "Channel") -> object:
        """Return the next message; None if there is none."""
        message = client.basic_get(QUEUE_NAME, no_ack=True)
        return None if message is None else parse_stored_value(message.body)

    # The queues of an application. AMQP cannot list them, so we evaluate Erlang code in the server.

    def query(self, client: "Channel", query: QueueQuery | BacklogQuery) -> list[object]:  # noqa: ARG002 - AMQP cannot answer it.
        lengths = self._queue_lengths()
        if isinstance(query, BacklogQuery):
            return [lengths]
        if query.queue not in lengths:
            raise Rejected(f'there is no queue "{query.queue}". Queues: {", ".join(lengths) or "none"}.')
        return [lengths[query.queue]]

    def _queue_lengths(self) -> dict[str, int]:
        result = subprocess.run(
            self._evaluation_command(),
            input=LIST_QUEUES_IN_ERLANG.replace("VIRTUAL_HOST", ",".join(map(str, self._login.database.encode()))),
            env={**os.environ, **self.environment},
            capture_output=True,
            text=True,
            timeout=MAX_QUERY_S,
            check=False,
        )
        encoded = re.search(r'^(?:\{ok, )?"([\w+/=]+)"\}?$', result.stdout, re.MULTILINE)
        if encoded is None:
            raise Rejected(f"cannot list the queues: {(result.stdout + result.stderr).strip()}")
        lengths: dict[str, int] = json.loads(b64decode(encoded[1]))
        return lengths

    def _evaluation_command(self) -> list[str]:
        """Return a command that evaluates its stdin in the server's Erlang VM."""
        if self.node.container:
            return self.node.container.command_inside("sh", "-c", EVALUATE_IN_CONTAINER)
        host, port = self.node.listen_address(PEER_PORT)
        if self._has_cluster:
            erlang_node = ["-address", f"{host}:{port}", "-c", CLUSTER_COOKIE]
        else:
            erlang_node = ["-address", f"127.0.0.1:{port}"]  # It finds the cookie in the server's HOME.
        erl_call = Path(find_program("erl")).resolve().with_name("erl_call")  # Not every package links it into PATH.
        return [str(erl_call), *erlang_node, "-R", "-e"]


CLUSTER_COOKIE = "chaosctl"
"""The shared secret with which nodes admit each other. A server without a cluster makes a random one in its HOME."""

CLUSTER_ERLANG_FLAGS = f"+S 1:1 -kernel net_ticktime {NET_TICK_S} -setcookie {CLUSTER_COOKIE}"
"""One scheduler thread (+S), the tick time, and the cookie."""

STANDALONE_ERLANG_FLAGS = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"
"""Few threads and no busy waiting: the server shares its CPUs with the application."""

EVALUATE_IN_CONTAINER = 'code=$(cat); echo "$code" | erl_call -sname rabbit -R -e || rabbitmqctl eval "$code"'
"""rabbitmqctl needs a second for each query. It serves if the image lacks erl_call, or the node has another name."""

LIST_QUEUES_IN_ERLANG = """
Queues = rabbit_amqqueue:info_all(<<VIRTUAL_HOST>>, [name, messages]),
Lengths = [{Name, Length} || [{name, {resource, _, queue, Name}}, {messages, Length}] <- Queues],
base64:encode_to_string(iolist_to_binary(rabbit_json:encode(maps:from_list(Lengths)))).
"""
"""What `rabbitmqctl list_queues` asks, without the start of a second Erlang VM. Base64 avoids Erlang's escapes."""


def _folder_variables(folder: Path) -> dict[str, str]:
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


def _server_program() -> Path:
    """Return the path of the script that really starts the server.

    On Debian, the command is a link to a wrapper that switches to the user rabbitmq. The real script is in the
    wrapper's folder.
    """
    return (Path(find_program("rabbitmq-server")).resolve().parent / "rabbitmq-server").resolve()


def _plugin_folder() -> Path:
    """Return the folder of RabbitMQ's libraries and plugins."""
    return _server_program().parent.with_name("plugins")


def _definitions(*, has_mirrors: bool) -> dict[str, Any]:
    """Return the definitions file: the clients' user and, with `has_mirrors`, a policy that mirrors every queue."""
    vhost = {"vhost": "/"}
    mirrored = {"ha-mode": "all", "ha-sync-mode": "automatic"}
    policy = vhost | {"name": "mirrored", "pattern": "", "apply-to": "queues", "definition": mirrored}
    return {
        "vhosts": [{"name": "/"}],
        "users": [{"name": "guest", "password": "guest", "tags": ""}],
        "permissions": [vhost | {"user": "guest", "configure": ".*", "write": ".*", "read": ".*"}],
        "policies": [policy] if has_mirrors else [],
    }


def _link_core_libraries(plugin_folder: Path, folder: Path) -> Path:
    """Return `folder` with links to RabbitMQ's libraries, but not its plugins. Even unused ones slow each start."""
    folder.mkdir(exist_ok=True)
    for library in plugin_folder.iterdir():
        is_plugin = library.name.startswith("rabbitmq_") and not library.name.startswith("rabbitmq_prelaunch")
        if not is_plugin and not (folder / library.name).exists():
            (folder / library.name).symlink_to(library)
    return folder
