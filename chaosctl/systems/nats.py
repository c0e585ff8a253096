"""NATS JetStream: a stream of messages with a copy on each node, on Raft (NATS manual, "JetStream Clustering").

K. Kingsbury, "Jepsen: NATS 2.12.1" (2025): a server acknowledges messages before they are on its disk.
"""

import asyncio
import json
from collections.abc import Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

from chaosctl.systems.system import Options, Refused, System

if TYPE_CHECKING:
    from nats.aio.client import Client as Connection

CLIENT_PORT, PEER_PORT = 4222, 6222

STREAM = "set"

T = TypeVar("T")


class NatsOptions(Options, frozen=True):
    """How servers write to their disks."""

    sync_interval: str = "2m"
    """How often a server syncs its files. `always`: before it acknowledges. To change this, you need NATS 2.10."""


class Nats(System):
    """A message broker with replicated streams. Clients add messages, and read all of them."""

    programs: ClassVar[dict[str, str]] = {"nats-server": "nats-server"}
    drivers: ClassVar[dict[str, str]] = {"nats": "nats-py"}
    ports = (CLIENT_PORT, PEER_PORT)
    workloads = ("g-set",)
    failure_timeout_s = 4.0  # The shortest election timeout of its Raft.
    defaults: ClassVar[dict[str, str]] = {"start_timeout": "1m"}
    Options = NatsOptions
    options: NatsOptions
    since: ClassVar[dict[str, str]] = {"sync_interval": "2.10"}

    def start(self) -> list[list[str]]:
        """Return the command of a server. All servers know each other from the start."""
        node = self.node
        routes = [f"nats://{node.address(PEER_PORT, name)}" for name in node.peers]
        settings: dict[str, Any] = {
            "server_name": node.name,
            "listen": node.listen(CLIENT_PORT),
            "jetstream": {"store_dir": f"{node.folder}/jetstream"},
        }
        if routes:
            addresses = {"listen": node.listen(PEER_PORT), "advertise": node.address(PEER_PORT)}
            settings["cluster"] = {"name": "chaosctl", "routes": routes, **addresses}
        if self.options != NatsOptions():  # Older servers do not know this key.
            settings["jetstream"]["sync_interval"] = self.options.sync_interval
        file = Path(node.folder, "nats.conf")
        self._is_new = not file.exists()
        file.write_text(json.dumps(settings))  # NATS's configuration format is a superset of JSON.
        return [["nats-server", "--config", str(file)]]

    def connect(self) -> "_Client":
        return _Client(self.node.listen(CLIENT_PORT), self.timeout)

    def is_ready(self, client: "_Client") -> bool:
        """Create the stream if needed, and return whether this replica is up to date. On first start, all must be."""
        replicas = len(self.node.names)
        client.run(client.stream.add_stream(name=STREAM, subjects=[STREAM], num_replicas=replicas, storage="file"))
        cluster = client.run(client.stream.stream_info(STREAM)).cluster
        if cluster is None:  # A single server.
            return True
        up_to_date = {cluster.leader, *(replica.name for replica in cluster.replicas or () if replica.current)}
        return up_to_date.issuperset(self.node.names if self._is_new else [self.node.name])

    def term_led(self, client: "_Client") -> int | None:
        """Return Raft's term if this server leads the stream."""
        cluster = client.run(client.stream.stream_info(STREAM)).cluster
        if cluster is None:
            return 1
        if cluster.leader != self.node.name:
            return None
        # The stream info has no term. Raft's "term and vote" file starts with it.
        (state,) = Path(self.node.folder).glob("jetstream/jetstream/$SYS/_js_/S-*/tav.idx")
        return int.from_bytes(state.read_bytes()[:8], "little")

    def add(self, client: "_Client", element: int) -> None:
        """Publish a message, and wait for the acknowledgement."""
        client.run(client.stream.publish(STREAM, json.dumps(element).encode()))

    def read(self, client: "_Client") -> list[int]:
        """Return all messages, as one of the servers has them."""
        return client.run(_all_messages(client.stream))


class _Client:
    """A blocking wrapper around the asyncio client, with its own event loop."""

    def __init__(self, address: str, timeout: float) -> None:
        import nats  # noqa: PLC0415 - an optional dependency.

        self._runner = asyncio.Runner()
        self._timeout = timeout
        self._connection: Connection = self.run(
            nats.connect(f"nats://{address}", allow_reconnect=False, connect_timeout=timeout, error_cb=_ignore)
        )
        self.stream = self._connection.jetstream(timeout=timeout)

    def run(self, request: Coroutine[Any, Any, T]) -> T:
        """Run a request. Raises Refused if no server received it. Any other error closes the client."""
        from nats.js.errors import NoStreamResponseError  # noqa: PLC0415

        try:
            return self._runner.run(asyncio.wait_for(request, self._timeout))
        except NoStreamResponseError as error:
            raise Refused("the stream has no leader") from error
        except Exception:
            self._runner.close()
            raise


async def _ignore(_error: Exception) -> None:
    """Suppress the client's error log. The failing request raises the error anyway."""


async def _all_messages(stream: Any) -> list[int]:
    arrived: asyncio.Queue[Any] = asyncio.Queue()
    subscription = await stream.subscribe(STREAM, ordered_consumer=True, cb=arrived.put)
    state = await subscription.consumer_info()
    count = state.delivered.consumer_seq + state.num_pending  # The server pushes all of these.
    elements = [json.loads((await arrived.get()).data) for _ in range(count)]
    await subscription.unsubscribe()
    return elements
