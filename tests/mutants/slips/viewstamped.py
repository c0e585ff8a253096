"""Viewstamped Replication (Liskov and Cowling, 2012). The log is in memory; only the view number is on disk.

A majority that has lost its memory blocks for ever, by design.
"""

from chaosctl import ErrorCode, Message, Pattern, Role, RpcError

Op = tuple[str, int, int | None]  # Request ID, key, and the value to write (None: a read).
TICK_S = 0.02


class Read(Message):
    key: int


class ReadOk(Message):
    value: int | None


class Write(Message):
    key: int
    value: int


class WriteOk(Message):
    pass


class Forward(Message):
    op: Op


class Prepare(Message):
    view: int
    after: int
    ops: list[Op]
    commit: int


class PrepareOk(Message):
    view: int
    length: int


class StartViewChange(Message):
    view: int


class DoViewChange(Message):
    view: int
    log: list[Op]
    last_normal: int
    commit: int


class StartView(Message):
    view: int
    log: list[Op]
    commit: int


class GetState(Message):
    view: int


class Recovery(Message):
    nonce: int


class RecoveryResponse(Message):
    view: int
    nonce: int
    log: list[Op]
    commit: int


class Replica(Role):
    async def start(self) -> None:
        self.peers = [node for node in self.nodes if node != self.node_id]
        self.quorum = len(self.nodes) // 2 + 1
        saved = self.store.get("view", int)
        self.status = "normal" if saved is None else "recovering"
        self.view = self.last_normal = saved or 0
        self.log, self.commit, self.data, self.waiting = [], 0, {}, {}
        self.acks, self.starters, self.offers, self.responses = {}, set(), {}, {}
        self.nonce = self.random.getrandbits(40)
        await self.save_view()
        if self.leads():
            self.emit("became_leader", term=0)
        self.wait()
        self.spawn(self.tick)

    async def save_view(self) -> None:
        self.store.put("view", self.view)
        await self.store.sync()

    def primary(self, view: int) -> str:
        return self.nodes[view % len(self.nodes)]

    def leads(self) -> bool:
        return self.status == "normal" and self.primary(self.view) == self.node_id

    def wait(self) -> None:
        self.deadline = self.now() + self.random.uniform(0.1, 0.2)

    async def tell_all(self, message: Message) -> None:
        for peer in self.peers:
            await self.send(peer, message)

    async def tick(self) -> None:
        while True:
            if self.status == "recovering":
                await self.tell_all(Recovery(nonce=self.nonce))
            elif self.leads():
                await self.tell_all(Prepare(view=self.view, after=len(self.log), ops=[], commit=self.commit))
            elif self.now() > self.deadline:
                await self.change_view(self.view + 1)
            await self.sleep(TICK_S)

    # Normal operation.

    async def on_read(self, read: Read) -> None:
        await self.submit(read, None)

    async def on_write(self, write: Write) -> None:
        await self.submit(write, write.value)

    async def submit(self, request: Read | Write, value: int | None) -> None:
        if self.status != "normal":
            raise RpcError(ErrorCode.TIMEOUT, self.status)
        name = f"{request.src}/{request.msg_id}"
        self.waiting[name] = request
        await self.send(self.primary(self.view), Forward(op=(name, request.key, value)))
        await self.sleep(0.25)
        if self.waiting.pop(name, None):
            raise RpcError(ErrorCode.TIMEOUT, "not committed in time")

    async def on_forward(self, m: Forward) -> None:
        if self.leads() and m.op not in self.log:
            self.log.append(m.op)
            await self.tell_all(Prepare(view=self.view, after=len(self.log) - 1, ops=[m.op], commit=self.commit))

    async def on_prepare(self, m: Prepare) -> None:
        if self.status == "recovering" or m.view < self.view:
            return
        self.wait()
        if m.view > self.view or self.status != "normal" or m.after > len(self.log):
            await self.catch_up(m)
            return
        self.log += m.ops[len(self.log) - m.after :]
        self.apply(m.commit)
        await self.send(m.src, PrepareOk(view=self.view, length=len(self.log)))

    async def catch_up(self, m: Prepare) -> None:
        await self.send(m.src, GetState(view=m.view))

    async def on_get_state(self, m: GetState) -> None:
        if self.leads() and m.view == self.view:
            await self.send(m.src, StartView(view=self.view, log=list(self.log), commit=self.commit))

    async def on_prepare_ok(self, m: PrepareOk) -> None:
        if self.leads() and m.view == self.view:
            self.acks[m.src] = max(m.length, self.acks.get(m.src, 0))
            self.apply(sorted(self.acks.get(peer, 0) for peer in self.peers)[1 - self.quorum])

    def apply(self, commit: int) -> None:
        while self.commit < min(commit, len(self.log)):
            name, key, value = self.log[self.commit]
            self.commit += 1
            self.emit("applied", index=self.commit, command=name)
            if value is not None:
                self.data[key] = value
            if request := self.waiting.pop(name, None):
                self.spawn(self.reply, request, ReadOk(value=self.data.get(key)) if value is None else WriteOk())

    # View change.

    async def change_view(self, view: int) -> None:
        self.view, self.status, self.starters, self.offers = view, "view-change", set(), {}
        self.wait()
        await self.save_view()
        await self.tell_all(StartViewChange(view=view))

    async def joins(self, view: int) -> bool:
        if self.status != "recovering" and view > self.view:
            await self.change_view(view)
        await self.store.sync()
        return self.status == "view-change" and view == self.view

    async def on_start_view_change(self, m: StartViewChange) -> None:
        if await self.joins(m.view):
            self.starters.add(m.src)
            if len(self.starters) == self.quorum - 1:
                offer = DoViewChange(view=m.view, log=list(self.log), last_normal=self.last_normal, commit=self.commit)
                await self.send(self.primary(m.view), offer)

    async def on_do_view_change(self, m: DoViewChange) -> None:
        if await self.joins(m.view):
            self.offers[m.src] = m
            if len(self.offers) >= self.quorum and self.node_id in self.offers:
                offers = self.offers.values()
                self.install(m.view, max(offers, key=self.rank).log, max(offer.commit for offer in offers))
                self.emit("became_leader", term=m.view)
                await self.tell_all(StartView(view=m.view, log=list(self.log), commit=self.commit))

    def rank(self, offer: DoViewChange) -> tuple[int, ...]:
        return offer.last_normal, len(offer.log)

    async def on_start_view(self, m: StartView) -> None:
        if self.status != "recovering" and m.view >= self.view and self.is_news(m):
            self.install(m.view, m.log, m.commit)

    def is_news(self, m: StartView) -> bool:
        return m.view > self.last_normal or len(m.log) > len(self.log)

    def install(self, view: int, log: list[Op], commit: int) -> None:
        self.view = self.last_normal = view
        self.status, self.log, self.acks = "normal", list(log), {}
        self.wait()
        self.apply(commit)

    # Recovery.

    async def on_recovery(self, m: Recovery) -> None:
        if self.status == "normal":
            log = list(self.log) if self.leads() else []
            await self.send(m.src, RecoveryResponse(view=self.view, nonce=m.nonce, log=log, commit=self.commit))

    async def on_recovery_response(self, m: RecoveryResponse) -> None:
        if self.status != "recovering" or m.nonce != self.nonce:
            return
        self.responses[m.src] = m
        view = max(response.view for response in self.responses.values())
        state = self.responses.get(self.primary(view))
        if len(self.responses) >= self.quorum and state and state.view == view:
            promised = self.view
            self.install(view, state.log, state.commit)
            if promised > view:
                await self.change_view(promised + 1)


class LongestLog(Replica):
    """A new primary takes the longest log, whatever its view."""

    def rank(self, offer):
        return (len(offer.log),)


class TransferTruncates(Replica):
    """Section 5.2: enters the view and cuts its log before the new state is there (Vanlightly, 2022)."""

    async def catch_up(self, m):
        if m.view > self.view and self.status == "normal":
            self.install(m.view, self.log[: self.commit], 0)
        await super().catch_up(m)


class ForgetsView(Replica):
    """Section 4.3 as printed: a restart forgets a view change (Michael, Ports, Sharma and Szekeres, 2017)."""

    async def save_view(self):
        self.store.put("view", 0)
        await self.store.sync()


class NoNonce(Replica):
    """Accepts answers to the recovery of an earlier start."""

    async def start(self):
        await super().start()
        self.nonce = 0


VR = Pattern(
    name="vr",
    summary="Viewstamped Replication",
    roles={"replica": Replica},
    workloads=("key-value",),
    checks=("linearizable", "state-machine-safety"),
    leader_event="became_leader",
    grace=1.0,
    broken={
        "longest-log": LongestLog,
        "transfer-truncates": TransferTruncates,
        "forgets-view": ForgetsView,
        "no-nonce": NoNonce,
    },
)
