"""NATS JetStream: a stream of messages with a copy on each node, on Raft (NATS manual, "JetStream Clustering").

The stream serves as a set: `add` publishes an element, and `read` returns all that the stream has. So a message that
was acknowledged and then lost shows up as a missing element.

To replay the stream for each read would overload a run within a minute. So a read continues where the previous one has
ended, if the stream still has that message. After a pause, as before the final reads, it replays the whole stream.

K. Kingsbury, "Jepsen: NATS 2.12.1" (2025): a server acknowledges messages before they are on its disk.
"""

import asyncio
import json
import time
from collections.abc import Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, TypeVar

from chaosctl.services.servers.system import Rejected, System, SystemOptions

if TYPE_CHECKING:
    from nats.aio.client import Client as Connection

CLIENT_PORT = 4222
PEER_PORT = 6222

STREAM_NAME = "set"
"""Also the one subject that the stream stores."""

TERM_AND_VOTE_FILE = "jetstream/jetstream/$SYS/_js_/S-*/tav.idx"
"""Raft's state for the stream, below a node's folder. It starts with the term, which the API does not reveal."""
TERM_BYTES = 8

MAX_PAUSE_S = 1.0
"""A read that follows the previous one later than this trusts nothing that was read before."""

CONSUMER_START_S = 0.2
"""A consumer that has just been created may report that it has no messages, so we ask it again after this time."""

T = TypeVar("T")


class NatsOptions(SystemOptions, frozen=True):
    """How servers write to their disks."""

    sync_interval: str = "2m"
    """How often a server fsyncs its files. `always`: before it acknowledges. To change this, you need NATS 2.10."""


class _StreamPrefix(NamedTuple):
    """The elements of a stream up to the message with some sequence number."""

    elements: tuple[int, ...] = ()
    last_sequence: int = 1


class Nats(System):
    """A message broker with replicated streams. Clients add messages, and read all of them."""

    programs: ClassVar[dict[str, str]] = {"nats-server": "nats-server"}
    drivers: ClassVar[dict[str, str]] = {"nats": "nats-py"}
    ports = (CLIENT_PORT, PEER_PORT)
    workloads = ("g-set",)
    is_broker = True
    failure_timeout_s = 4.0  # The shortest election timeout of its Raft.
    defaults: ClassVar[dict[str, str]] = {"start_timeout": "1m"}
    Options = NatsOptions
    options: NatsOptions
    fixed_settings: ClassVar[dict[str, str]] = {"port": "", "listen": "", "jetstream": "", "cluster": ""}
    minimum_versions: ClassVar[dict[str, str]] = {"sync_interval": "2.10"}
    _is_first_start: bool
    """Set by `start`: False when the node restarts after a crash."""
    _replay = _StreamPrefix()
    """What the latest read has found. Threads share it, and replace it as a whole."""
    _last_read_s = 0.0

    @classmethod
    def promises(cls, workload: str, options: Any, node_count: int) -> tuple[str, ...]:  # noqa: ARG003 - a hook.
        """In a cluster, any replica may serve a read, also one that lags behind."""
        return ("eventual",) if node_count > 1 else ()

    def start(self) -> list[list[str]]:
        """Return the command of a server. All servers know each other from the start."""
        node = self.node
        routes = [f"nats://{node.address(PEER_PORT, name)}" for name in node.peers]
        settings: dict[str, Any] = {
            "server_name": node.name,
            "listen": node.listen(CLIENT_PORT),
            "jetstream": {"store_dir": f"{node.folder}/jetstream"},
        }
        if routes:  # A single server is no cluster.
            addresses = {"listen": node.listen(PEER_PORT), "advertise": node.address(PEER_PORT)}
            settings["cluster"] = {"name": "chaosctl", "routes": routes, **addresses}
        if self.options != NatsOptions():  # Servers before 2.10 do not know this key, so omit the default.
            settings["jetstream"]["sync_interval"] = self.options.sync_interval
        for path, value in node.settings.items():  # Such as "jetstream.max_file_store".
            block, _, name = path.rpartition(".")
            (settings.setdefault(block, {}) if block else settings)[name] = value

        config_file = Path(node.folder, "nats.conf")
        self._is_first_start = not config_file.exists()
        # NATS's configuration format is a superset of JSON.
        config_file.write_text(json.dumps(settings), encoding="utf-8")
        return [["nats-server", "--config", str(config_file)]]

    def connect(self) -> "_BlockingClient":
        return _BlockingClient(self.node.listen(CLIENT_PORT), self.timeout)

    def is_ready(self, client: "_BlockingClient") -> bool:
        """Create the stream if needed, and return whether this replica is up to date.

        On the first start, all replicas must be up to date, so that the run begins with a complete cluster. After a
        crash only this one must be, because a fault may still keep others down.
        """
        replicas = len(self.node.names)
        client.run(
            client.jetstream.add_stream(name=STREAM_NAME, subjects=[STREAM_NAME], num_replicas=replicas, storage="file")
        )
        cluster = client.run(client.jetstream.stream_info(STREAM_NAME)).cluster
        if cluster is None or not self.node.peers:  # A single server.
            return True
        up_to_date = {replica.name for replica in cluster.replicas or () if replica.current}
        up_to_date.add(cluster.leader)  # `replicas` lists only the followers.
        required = self.node.names if self._is_first_start else [self.node.name]
        return up_to_date.issuperset(required)

    def term_led(self, client: "_BlockingClient") -> int | None:
        """Return Raft's term if this server leads the stream."""
        cluster = client.run(client.jetstream.stream_info(STREAM_NAME)).cluster
        if not self.node.peers:  # A single server always leads. It has no Raft, though some versions report a cluster.
            return 1
        if cluster is None or cluster.leader != self.node.name:
            return None
        (file,) = Path(self.node.folder).glob(TERM_AND_VOTE_FILE)
        return int.from_bytes(file.read_bytes()[:TERM_BYTES], "little")

    def add(self, client: "_BlockingClient", element: int) -> None:
        """Publish a message, and wait for the acknowledgement."""
        client.run(client.jetstream.publish(STREAM_NAME, json.dumps(element).encode()))

    def read(self, client: "_BlockingClient") -> list[int]:
        """Return all messages, as one of the servers has them."""
        if time.monotonic() - self._last_read_s > MAX_PAUSE_S:
            self._replay = _StreamPrefix()
        self._last_read_s = time.monotonic()
        replay = self._replay = client.run(_continue_replay(client.jetstream, self._replay))
        return list(replay.elements)


class _BlockingClient:
    """A blocking wrapper around the asyncio client, with its own event loop."""

    def __init__(self, address: str, timeout: float) -> None:
        import nats  # noqa: PLC0415 - an optional dependency.

        self._runner = asyncio.Runner()
        self._timeout = timeout
        url = f"nats://{address}"
        try:
            self._connection: Connection = self.run(
                nats.connect(url, allow_reconnect=False, connect_timeout=timeout, error_cb=_ignore_error)
            )
        except Exception:
            self._runner.close()
            raise
        self.jetstream = self._connection.jetstream(timeout=timeout)

    def run(self, request: Coroutine[Any, Any, T]) -> T:
        """Run a request. Raises Rejected if no server received it."""
        from nats.js.errors import NoStreamResponseError  # noqa: PLC0415

        try:
            return self._runner.run(asyncio.wait_for(request, self._timeout))
        except NoStreamResponseError as error:
            raise Rejected("the stream has no leader") from error

    def close(self) -> None:
        with self._runner:
            self.run(self._connection.close())


async def _ignore_error(_error: Exception) -> None:
    """Suppress the client's error log. The failing request raises the error anyway."""


async def _continue_replay(jetstream: Any, known: _StreamPrefix) -> _StreamPrefix:
    """Return the whole stream, of which `known` was the start when it was read."""
    rest = await _replay_from(jetstream, known.last_sequence)
    if rest.elements[:1] == known.elements[-1:] or not known.elements:
        return _StreamPrefix(known.elements[:-1] + rest.elements, rest.last_sequence)
    return await _replay_from(jetstream, 1)  # The server has lost that message, or does not have it yet.


async def _replay_from(jetstream: Any, sequence: int) -> _StreamPrefix:
    """Subscribe to the stream from a sequence number on, and return the elements that it had at that moment."""
    from nats.js.api import ConsumerConfig, DeliverPolicy  # noqa: PLC0415

    inbox: asyncio.Queue[Any] = asyncio.Queue()
    start = ConsumerConfig(deliver_policy=DeliverPolicy.BY_START_SEQUENCE, opt_start_seq=sequence)
    subscription = await jetstream.subscribe(
        STREAM_NAME, stream=STREAM_NAME, config=start, ordered_consumer=True, cb=inbox.put
    )
    consumer = await subscription.consumer_info()
    if not consumer.delivered.consumer_seq and not consumer.num_pending:
        await asyncio.sleep(CONSUMER_START_S)
        consumer = await subscription.consumer_info()
    # The server has been sending since we subscribed. The total is what it has sent plus what it has yet to send.
    message_count = consumer.delivered.consumer_seq + consumer.num_pending

    messages = [await inbox.get() for _ in range(message_count)]
    await subscription.unsubscribe()
    elements = tuple(json.loads(message.data) for message in messages)
    return _StreamPrefix(elements, messages[-1].metadata.sequence.stream if messages else sequence)
