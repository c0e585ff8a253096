"""Chain replication with a bug: writes enter at the head and travel to the tail.

R. van Renesse and F. Schneider, "Chain Replication for Supporting High Throughput and Availability" (2004).
This chain is fixed, so writes stop while a node is down. It does not detect a write that is forwarded twice.
"""

from chaosctl import Message, Pattern, Role

TIMEOUT_S = 0.5


class Read(Message):
    key: int


class ReadOk(Message):
    value: int | None


class Write(Message):
    key: int
    value: int


class WriteOk(Message):
    pass


class Update(Message):
    """A write on its way down the chain. The head counts the versions of each key."""

    key: int
    value: int
    version: int


class UpdateOk(Message):
    """The update has reached the tail."""


class Replica(Role):
    """One node of the chain. Clients may send requests to any node."""

    async def on_read(self, read: Read) -> None:
        # BUG: this node may have a write that the next ones lack. To fix it, read at the tail: self.nodes[-1].
        source = self.node_id
        if self.node_id == source:
            value = self.store.get(f"value/{read.key}", int)
            await self.store.sync()  # Never return a value that a crash could still lose.
        else:
            answer = await self.rpc(source, Read(key=read.key), TIMEOUT_S, ReadOk)
            value = answer.value
        await self.reply(read, ReadOk(value=value))

    async def on_write(self, write: Write) -> None:
        head = self.nodes[0]
        if self.node_id == head:
            await self.replicate(write.key, write.value, self.version(write.key) + 1)
        else:
            await self.rpc(head, Write(key=write.key, value=write.value), TIMEOUT_S, WriteOk)
        await self.reply(write, WriteOk())

    async def on_update(self, update: Update) -> None:
        await self.replicate(update.key, update.value, update.version)
        await self.reply(update, UpdateOk())

    async def replicate(self, key: int, value: int, version: int) -> None:
        """Store a write, and wait until the rest of the chain has stored it."""
        if version > self.version(key):  # A late update must not replace a newer one.
            self.store.put(f"value/{key}", value)
            self.store.put(f"version/{key}", version)
        await self.store.sync()
        if self.node_id != self.nodes[-1]:
            successor = self.nodes[self.nodes.index(self.node_id) + 1]
            await self.rpc(successor, Update(key=key, value=value, version=version), TIMEOUT_S, UpdateOk)

    def version(self, key: int) -> int:
        return self.store.get(f"version/{key}", int, 0)


CHAIN = Pattern(
    name="chain",
    summary="Chain replication with a fixed chain",
    roles={"replica": Replica},
    workloads=("key-value",),
    checks=("linearizable",),
)
