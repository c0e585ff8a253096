"""A user's pattern with the workload `records`. Each node counts its IDs from 7, so only a single node is correct."""

from typing import Any

from chaosctl import Message, Pattern, Role


class Create(Message):
    value: int


class CreateOk(Message):
    id: int


class Read(Message):
    key: int


class ReadOk(Message):
    value: int | None


class Update(Message):
    key: int
    value: int


class UpdateOk(Message):
    pass


class Delete(Message):
    key: int


class DeleteOk(Message):
    pass


class List(Message):
    pass


class ListOk(Message):
    values: list[int]


class Notes(Role):
    async def on_create(self, create: Create) -> None:
        number = self.store.get("last", int, 6) + 1
        self.store.put("last", number)
        self.store.put(f"note/{number}", create.value)
        await self.reply_after_fsync(create, CreateOk(id=number))

    async def on_read(self, read: Read) -> None:
        await self.reply_after_fsync(read, ReadOk(value=self.store.get(f"note/{read.key}", Any, None)))

    async def on_update(self, update: Update) -> None:
        self.store.put(f"note/{update.key}", update.value)
        await self.reply_after_fsync(update, UpdateOk())

    async def on_delete(self, delete: Delete) -> None:
        self.store.delete(f"note/{delete.key}")
        await self.reply_after_fsync(delete, DeleteOk())

    async def on_list(self, request: List) -> None:
        await self.reply_after_fsync(request, ListOk(values=list(self.store.scan("note/", int).values())))

    async def reply_after_fsync(self, request: Message, reply: Message) -> None:
        await self.store.sync()
        await self.reply(request, reply)


class IgnoresUpdates(Notes):
    violates = "linearizable"

    async def on_update(self, update: Update) -> None:
        await self.reply(update, UpdateOk())


NOTES = Pattern(
    name="notes",
    summary="Notes on one node",
    roles={"notes": Notes},
    workloads=("records",),
    checks=("linearizable", "no-resurrection", "unique-ids", "list-matches-reads"),
    broken={"ignores-updates": IgnoresUpdates},
)
