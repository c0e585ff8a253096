"""A fake node for unit tests of roles. It logs each call, stores rows in a dict, and never waits."""

from random import Random
from typing import Any

import msgspec

from chaosctl.node.event import Event
from chaosctl.node.messages import Message
from chaosctl.node.role import MAX_BACKOFF_FACTOR, MessageT

Call = tuple[Any, ...]
"""The name of a call, followed by its arguments."""


class FakeStore:
    """A store that keeps every write, synced or not. Tests find missing syncs in the log."""

    def __init__(self, log: list[Call]) -> None:
        self.rows: dict[str, bytes] = {}
        self._log = log

    def put(self, key: str, value: object) -> None:
        self.rows[key] = msgspec.json.encode(value)
        self._log.append(("put", key))

    def get(self, key: str, kind: Any, default: Any = None) -> Any:
        return msgspec.json.decode(self.rows[key], type=kind) if key in self.rows else default

    def delete(self, key: str) -> None:
        self.rows.pop(key, None)

    def scan(self, prefix: str, kind: Any) -> dict[str, Any]:
        return {key: self.get(key, kind) for key in sorted(self.rows) if key.startswith(prefix)}

    async def sync(self, point: str = "sync") -> None:
        self._log.append(("sync", point))


class FakeCalls:
    """Stands in for the node of a role. Time stands still unless a test sets `time`, in seconds.

    `log` lists the calls of the role in order, each as its name and arguments:

        [("put", "vote"), ("sync", "vote"), ("reply", "n2", Vote(...))]

    `sent` and `replied` pick out the messages. To restart a role, create another on the same `FakeCalls`.
    To make something happen while a role waits, replace `sleep` or `store.sync`.
    """

    def __init__(self, node_id: str, nodes: list[str], options: Any, roles: list[str]) -> None:
        self.node_id = node_id
        self.nodes = tuple(nodes)
        self.options = options
        self.placement = dict.fromkeys(roles, self.nodes)
        self.random = Random(0)
        self.log: list[Call] = []
        self.store = FakeStore(self.log)
        self.database = None
        self.broker = None
        self.max_backoff_factor = MAX_BACKOFF_FACTOR
        self.time = 0.0

    @property
    def sent(self) -> list[tuple[str, Message]]:
        """The destination and body of each sent message."""
        return [(entry[1], entry[2]) for entry in self.log if entry[0] == "send"]

    @property
    def replied(self) -> list[Message]:
        """The body of each reply."""
        return [entry[2] for entry in self.log if entry[0] == "reply"]

    def sent_of_type(self, kind: type[MessageT]) -> list[MessageT]:
        """Return the sent messages of one class, in order."""
        return [body for _dest, body in self.sent if isinstance(body, kind)]

    def first_arguments(self, call: str) -> list[Any]:
        """Return the first argument of each such call: the point of a "sync", or the seconds of a "sleep"."""
        return [entry[1] for entry in self.log if entry[0] == call]

    def position(self, call: str, argument: str) -> int:
        """Return the index of the first such call in `log`, as in `position("sync", "vote")`. Raises ValueError."""
        return [entry[:2] for entry in self.log].index((call, argument))

    # The calls of a role.

    async def send(self, dest: str, body: Message) -> None:
        self.log.append(("send", dest, body))

    async def reply(self, request: Message, body: Message) -> None:
        self.log.append(("reply", request.src, body))

    async def sleep(self, seconds: float) -> None:
        self.log.append(("sleep", seconds))

    def now(self) -> float:
        return self.time

    def emit(self, event: Event | str, *, durable: bool = False, **fields: Any) -> None:
        self.log.append(("emit", event, durable, fields))

    def spawn(self, task: Any) -> None:
        self.log.append(("spawn", task))
