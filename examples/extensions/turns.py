"""A pattern with a leader, events and an invariant: the nodes stand for election in turn."""

from chaosctl import ErrorCode, Message, Pattern, Role, RpcError, majority


class Echo(Message):
    echo: str


class EchoOk(Message):
    echo: str


class AskVote(Message):
    term: int


class Vote(Message):
    term: int


class Voter(Role):
    async def start(self) -> None:
        self.term = self.store.get("term", int, 0)
        self.votes: set[str] = set()
        self.leads = False
        self.spawn(self.stand_in_turn)

    def variables(self) -> dict:
        return {"term": self.term, "leads": self.leads}

    async def stand_in_turn(self) -> None:
        await self.sleep(2 * self.nodes.index(self.node_id))
        while True:
            request = AskVote(term=self.term + 1)
            for node in self.nodes:
                await self.send(node, request)
            await self.sleep(2 * len(self.nodes))

    async def on_ask_vote(self, request: AskVote) -> None:
        if request.term <= self.term:
            return
        if self.leads:
            self.emit("stepped_down")
        self.term, self.votes, self.leads = request.term, set(), False
        self.store.put("term", request.term)
        self.emit("voted", durable=True, term=request.term, candidate=request.src)
        await self.store.sync()
        await self.send(request.src, Vote(term=request.term))

    async def on_vote(self, vote: Vote) -> None:
        if vote.term == self.term and not self.leads:
            self.votes.add(vote.src)
            if self.node_id in self.votes and len(self.votes) >= majority(len(self.nodes)):
                self.leads = True
                self.emit("became_leader", term=self.term, votes=sorted(self.votes))

    async def on_echo(self, echo: Echo) -> None:
        if not self.leads:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "not the leader")
        await self.reply(echo, EchoOk(echo=echo.echo))


def leader_is_followed(nodes) -> bool:
    """A majority has reached the term of each leader."""
    terms = sorted((node.term for node in nodes.values()), reverse=True)
    return all(node.term <= terms[majority(len(nodes)) - 1] for node in nodes.values() if node.leads)


TURNS = Pattern(
    name="turns",
    summary="Nodes lead in turn",
    roles={"voter": Voter},
    workloads=("echo",),
    checks=("election-safety", "one-vote-per-term", "monotonic-terms", "elected-by-quorum"),
    invariants=(leader_is_followed,),
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    quorum=majority,
    grace=3.0,
)
