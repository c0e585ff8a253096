"""Notes whose node responds as the adapter of an HTTP service does: with a rate limit, a unique column, or a 500."""

from collections import deque

from chaosctl import Message, Options, Pattern, Role
from chaosctl.support.units import NS_PER_S


class Create(Message):
    value: int


class CreateOk(Message):
    id: int


class Read(Message):
    key: int


class ReadOk(Message):
    value: int


class Error(Message):
    code: int
    http_status: int
    may_move: bool
    retry_after: int = 0


class NotesOptions(Options, frozen=True):
    limit: int = 10**6
    """How many requests the node accepts in any second."""
    retry_after: int = 1
    quota_until: float = 1e6
    """From then on, every request gets a 429."""
    creates_until: float = 1e6
    """From then on, every create gets a 400."""
    n2_reads: str = "ok"
    read_time: float = 0
    broken_from: float = 1e6
    """From then on, the first record cannot be read."""


class Notes(Role):
    options: NotesOptions

    async def start(self) -> None:
        self.accepted: deque[float] = deque()
        self.created: set[int] = set()

    async def on_create(self, create: Create) -> None:
        if await self.is_rejected(create):
            return
        if create.value in self.created or self.now() > self.options.creates_until:
            await self.reply(create, Error(code=10, http_status=400, may_move=False))
            return
        self.created.add(create.value)
        await self.reply(create, CreateOk(id=create.value))

    async def on_read(self, read: Read) -> None:
        if self.options.read_time:
            await self.sleep(self.options.read_time)
        if self.now() > self.options.broken_from and read.key == min(self.created):
            await self.reply(read, Error(code=11, http_status=500, may_move=False))
        elif self.node_id == "n2" and self.options.n2_reads != "ok":
            is_refused = self.options.n2_reads == "refused"
            await self.reply(read, Error(code=11, http_status=0 if is_refused else 503, may_move=is_refused))
        elif not await self.is_rejected(read):
            await self.reply(read, ReadOk(value=read.key))

    async def is_rejected(self, request: Message) -> bool:
        while self.accepted and self.accepted[0] <= self.now() - 1:
            self.accepted.popleft()
        if len(self.accepted) < self.options.limit and self.now() < self.options.quota_until:
            self.accepted.append(self.now())
            return False
        wait_ns = self.options.retry_after * NS_PER_S
        await self.reply(request, Error(code=11, http_status=429, may_move=False, retry_after=wait_ns))
        return True


NOTES = Pattern(
    name="limited-notes",
    summary="Notes behind a rate limit",
    roles={"notes": Notes},
    options=NotesOptions,
    workloads=("records",),
    checks=("unique-ids",),
)
