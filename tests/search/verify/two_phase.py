"""The specification TwoPhase from Gray and Lamport, "Consensus on Transaction Commit" (2006), as roles."""

from chaosctl import Message, Pattern, Role


class Prepared(Message):
    pass


class Decision(Message):
    state: str


class Process(Role):
    async def at_any_time(self, seconds, state):
        """Try an action again and again. Each has its own `seconds`, so that the timers keep their order."""
        while True:
            await self.sleep(seconds)
            if self.state == "working":
                await self.become(state)


class TransactionManager(Process):
    async def start(self):
        self.state, self.prepared = "working", set()
        self.spawn(self.at_any_time, 1, "committed")
        self.spawn(self.at_any_time, 2, "aborted")

    async def on_prepared(self, prepared: Prepared):
        if self.state == "working":
            self.prepared.add(prepared.src)

    async def become(self, state):
        if state == "aborted" or self.prepared == set(self.nodes[1:]):
            self.state = state
            for node in self.nodes[1:]:
                await self.send(node, Decision(state=state))


class ResourceManager(Process):
    async def start(self):
        self.state = "working"
        self.spawn(self.at_any_time, 1, "prepared")
        self.spawn(self.at_any_time, 2, "aborted")

    async def on_decision(self, decision: Decision):
        self.state = decision.state

    async def become(self, state):
        self.state = state
        if state == "prepared":
            await self.send("n1", Prepared())


TWO_PHASE = Pattern(
    name="two-phase",
    summary="Other model checkers have counted its states",
    roles={"transaction-manager": TransactionManager, "resource-manager": ResourceManager},
    placement=lambda nodes: {"transaction-manager": nodes[:1], "resource-manager": nodes[1:]},
    workloads=("leadership",),
    checks=("election-safety",),
)
