"""A store in which one node has the data, and the others refuse. The options make it untidy or broken."""

from typing import Any

from chaosctl import ErrorCode, Message, Options, Pattern, Role, RpcError


class KeeperOptions(Options, frozen=True):
    hand_over_at: float = 0.0
    """When n1 gives its data to the last node; 0 for never."""
    followers_read_until: float = 0.0
    """Until then, followers answer reads from their own, empty data."""
    writes_until: float = 1e9
    """From then on, the leader refuses writes, but still serves reads and cas."""
    changes_from: float = 1e9
    """Then, and after the first later read, each value changes unseen, as by a write whose answer was lost."""


class Read(Message):
    key: Any


class ReadOk(Message):
    value: Any


class Write(Message):
    key: Any
    value: Any


class WriteOk(Message):
    pass


class Cas(Message, rename={"old": "from"}):
    key: Any
    old: Any
    to: Any


class CasOk(Message):
    pass


class TakeOver(Message):
    values: list


class Keeper(Role):
    options: KeeperOptions

    async def start(self) -> None:
        self.values = {}
        self.leads = self.node_id == "n1"
        if self.leads and self.options.hand_over_at:
            self.spawn(self.hand_over)
        self.changes_left = 2

    async def hand_over(self) -> None:
        await self.sleep(self.options.hand_over_at)
        self.leads = False
        await self.send("n3", TakeOver(values=list(self.values.items())))

    def change_values(self, *, if_left: int) -> None:
        if self.changes_left == if_left and self.now() >= self.options.changes_from:
            self.changes_left -= 1
            self.values = {key: -value for key, value in self.values.items()}

    async def on_take_over(self, message: TakeOver) -> None:
        self.values, self.leads = dict(message.values), True

    def require(self, can_serve: bool) -> None:
        if not can_serve:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "not now")

    async def on_read(self, read: Read) -> None:
        self.require(self.leads or self.now() < self.options.followers_read_until)
        await self.reply(read, ReadOk(value=self.values.get(read.key)))
        self.change_values(if_left=1)

    async def on_write(self, write: Write) -> None:
        self.require(self.leads and self.now() < self.options.writes_until)
        self.values[write.key] = write.value
        await self.reply(write, WriteOk())

    async def on_cas(self, cas: Cas) -> None:
        self.require(self.leads)
        self.change_values(if_left=2)
        if self.values.get(cas.key) != cas.old:
            raise RpcError(ErrorCode.PRECONDITION_FAILED, "another value")
        self.values[cas.key] = cas.to
        await self.reply(cas, CasOk())


KEEPER = Pattern(
    name="keeper",
    summary="One node serves",
    roles={"keeper": Keeper},
    options=KeeperOptions,
    workloads=("key-value",),
    checks=("linearizable",),
    grace=0.2,
    settle=1.0,
)
