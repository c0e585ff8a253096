"""One node that serves the workloads which no built-in pattern has. It keeps everything in memory."""

from collections import defaultdict
from itertools import count
from typing import Any

from chaosctl import ErrorCode, Message, Pattern, Role, RpcError


class Echo(Message):
    echo: Any


class EchoOk(Message):
    echo: Any


class Generate(Message):
    pass


class GenerateOk(Message):
    id: int


class Topology(Message):
    topology: Any


class TopologyOk(Message):
    pass


class Broadcast(Message):
    message: Any


class BroadcastOk(Message):
    pass


class Add(Message):
    element: Any = None
    delta: int = 0


class AddOk(Message):
    pass


class Read(Message):
    pass


class ReadOk(Message):
    value: Any
    messages: list


class Enqueue(Message):
    value: Any


class EnqueueOk(Message):
    pass


class Dequeue(Message):
    pass


class DequeueOk(Message):
    value: Any


class Acquire(Message):
    owner: str


class AcquireOk(Message):
    token: int


class Release(Message):
    owner: str


class ReleaseOk(Message):
    pass


class Send(Message):
    key: str
    msg: Any


class SendOk(Message):
    offset: int


class Poll(Message):
    offsets: dict


class PollOk(Message):
    msgs: dict


class CommitOffsets(Message):
    offsets: dict


class CommitOffsetsOk(Message):
    pass


class ListCommittedOffsets(Message):
    keys: list


class ListCommittedOffsetsOk(Message):
    offsets: dict


class Memory(Role):
    async def start(self) -> None:
        self.numbers = count(1)
        self.items = []
        self.total = None
        self.holder = None
        self.logs = defaultdict(list)
        self.offsets = {}

    async def on_echo(self, request: Echo) -> None:
        await self.reply(request, EchoOk(echo=request.echo))

    async def on_generate(self, request: Generate) -> None:
        await self.reply(request, GenerateOk(id=next(self.numbers)))

    async def on_topology(self, request: Topology) -> None:
        await self.reply(request, TopologyOk())

    async def on_broadcast(self, request: Broadcast) -> None:
        self.items.append(request.message)
        await self.reply(request, BroadcastOk())

    async def on_add(self, request: Add) -> None:
        if request.element is None:
            self.total = (self.total or 0) + request.delta
        else:
            self.items.append(request.element)
        await self.reply(request, AddOk())

    async def on_read(self, request: Read) -> None:
        if self.total is None and not self.items:
            raise RpcError(ErrorCode.KEY_DOES_NOT_EXIST, "nothing was added")
        await self.reply(request, ReadOk(value=self.items or self.total, messages=self.items))

    async def on_enqueue(self, request: Enqueue) -> None:
        self.items.append(request.value)
        await self.reply(request, EnqueueOk())

    async def on_dequeue(self, request: Dequeue) -> None:
        await self.reply(request, DequeueOk(value=self.items.pop(0) if self.items else None))

    async def on_acquire(self, request: Acquire) -> None:
        if self.holder:
            raise RpcError(ErrorCode.PRECONDITION_FAILED, "held")
        self.holder = request.owner
        await self.reply(request, AcquireOk(token=next(self.numbers)))

    async def on_release(self, request: Release) -> None:
        if self.holder != request.owner:
            raise RpcError(ErrorCode.PRECONDITION_FAILED, "not held")
        self.holder = None
        await self.reply(request, ReleaseOk())

    async def on_send(self, request: Send) -> None:
        log = self.logs[request.key]
        log.append([len(log), request.msg])
        await self.reply(request, SendOk(offset=len(log) - 1))

    async def on_poll(self, request: Poll) -> None:
        await self.reply(request, PollOk(msgs={key: self.logs[key][at:] for key, at in request.offsets.items()}))

    async def on_commit_offsets(self, request: CommitOffsets) -> None:
        for key, offset in request.offsets.items():
            self.offsets[key] = max(offset, self.offsets.get(key, 0))
        await self.reply(request, CommitOffsetsOk())

    async def on_list_committed_offsets(self, request: ListCommittedOffsets) -> None:
        await self.reply(request, ListCommittedOffsetsOk(offsets={key: self.offsets.get(key) for key in request.keys}))


FORGETFUL = Pattern(
    name="forgetful",
    summary="One node without a disk",
    roles={"memory": Memory},
    workloads=("echo", "unique-ids", "broadcast", "g-set", "g-counter", "pn-counter", "queue", "lock", "kafka"),
    checks=("progress",),
    grace=0.2,
    settle=0.2,
)
