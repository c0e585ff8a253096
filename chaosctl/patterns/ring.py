"""Ring election: a token travels round a ring and collects the highest candidate, who then leads.

Each member passes messages to the next one on the ring. To begin an election, a member sends a token with its own name.
The others pass on a higher candidate, and put themselves in place of a lower one. A token that comes back to its
candidate has met no higher member, so this candidate leads. Then its announcement travels round the ring.

Ernest Chang, Rosemary Roberts, "An improved algorithm for decentralized extrema-finding in circular configurations of
processes" (1979), called "the paper" here. It assumes that no message is lost and no member crashes. If all N members
begin at once, an election takes from 2N - 1 to N(N + 1)/2 tokens, and N messages for the announcement.

This pattern adds what crashes and partitions need. A member that does not acknowledge a message is skipped until it
answers a ping. Elections have rounds, and a member passes on each candidate once per round: otherwise the token of a
crashed candidate would travel for ever. Every leader has a new term, which is on disk before any member obeys it. The
announcement is repeated as a heartbeat, and a leader serves only while a majority of all members passes it on. An
isolated leader may not know yet that another one leads. So it answers a client only after a new circuit. This is the
price of a ring: N message delays in a row for each answer.
"""

from chaosctl.node.messages import Error, ErrorCode, Message, RpcError
from chaosctl.node.pattern import Interval, Pattern, Timeout, Variants, majority
from chaosctl.node.role import Role
from chaosctl.patterns.failure_detector import DetectorOptions, Suspicion
from chaosctl.patterns.leadership import (
    BecameLeader,
    ElectionStarted,
    Executor,
    LeaderSeen,
    Resource,
    Rounds,
    SteppedDown,
    WhoLeads,
    WhoLeadsOk,
)

# Messages: the token and the announcement, then what repairs the ring. Clients' messages are in leadership.py.


class Token(Message):
    """An election: the highest candidate so far. `round` numbers the elections."""

    round: int
    candidate: str


class Elected(Message):
    """The leader's announcement. `circuit` numbers its ways round the ring; `passed` lists who has passed it on."""

    term: int
    leader: str
    circuit: int
    passed: list[str]


class Passed(Message):
    """The acknowledgement of a token or an announcement, with the member's term."""

    term: int


class Ping(Message):
    """Asks a skipped member whether it is running again."""


class Pong(Message):
    """The answer to a ping."""


class RingMember(Role["RingOptions"]):
    """A node on the ring, which is the list of members. Candidates are ordered by their numbers."""

    async def start(self) -> None:
        """Restart with the term that was synced, and call an election soon."""
        self.term = self.store.get("term", int, 0)
        self.members = self.placement["ring-member"]
        self.leader, self.serving = "", False
        self.rounds = Rounds(self.node_id)
        self.round = 0
        self.forwarded: set[str] = set()  # The candidates that were passed on in this round.
        self.skipped: set[str] = set()
        self.suspicion = Suspicion(self)
        self.suspicion.detector.fresh_until = self.now()  # No leader is known.
        self.spawn(self.watch)
        self.spawn(self.find_returned)

    async def watch(self) -> None:
        """Once per heartbeat: send the announcement as the leader, and check whether the other side is silent."""
        while True:
            await self.sleep(self.options.heartbeat)
            if self.leader == self.node_id:
                self.spawn(self.begin_circuit)
            if self.suspicion.is_raised():
                await self.suspect()

    async def suspect(self) -> None:
        """Begin an election, because the leader or the last election is silent. A leader stops serving."""
        self.leader = ""
        await self.stop_serving("no-majority")
        await self.start_election()

    # The ring.

    def successors(self) -> list[str]:
        """Return the next members on the ring, without skipped ones, and this member itself at the end."""
        place = self.members.index(self.node_id)
        following = [*self.members[place + 1 :], *self.members[:place]]
        return [node for node in following if node not in self.skipped] + [self.node_id]

    async def pass_on(self, message: Token | Elected) -> None:
        """Send a message to the first successor that acknowledges it."""
        for node in self.successors():
            if node == self.node_id:
                await self.take_back(message)
                return
            try:
                passed = await self.rpc(node, message, self.options.hop_timeout, Passed)
            except RpcError:
                self.skipped.add(node)
                continue
            await self.adopt_term(passed.term)
            return

    async def take_back(self, message: Token | Elected) -> None:
        """Process a message that comes back at once, because all others are skipped."""
        if isinstance(message, Token):
            await self.compare(message)
        else:
            await self.end_circuit(message)

    async def find_returned(self) -> None:
        """Ask skipped members whether they are running again."""
        while True:
            await self.sleep(self.options.heartbeat)
            for node in sorted(self.skipped):
                await self.send(node, Ping())

    async def on_ping(self, ping: Ping) -> None:
        await self.reply(ping, Pong())

    async def on_pong(self, pong: Pong) -> None:
        """Skip this member no longer: messages pass in both directions."""
        self.skipped.discard(pong.src)

    # The election (the paper's algorithm).

    async def start_election(self) -> None:
        """Begin a new round of elections, with this member as the candidate."""
        self.enter_round(max(self.round, self.term // len(self.members)) + 1)
        self.forwarded.add(self.node_id)
        self.emit(ElectionStarted(term=self.term))
        await self.pass_on(Token(round=self.round, candidate=self.node_id))

    def enter_round(self, round_: int) -> None:
        """Enter a newer round, in which no candidate was passed on yet."""
        self.round = round_
        self.forwarded = set()
        self.suspicion = Suspicion(self)

    async def on_token(self, token: Token) -> None:
        """Acknowledge the token, then process it."""
        await self.reply(token, Passed(term=self.term))
        await self.compare(token)

    async def compare(self, token: Token) -> None:
        """Pass on the higher one of the candidate and this member. Win if the own token comes back."""
        if token.round > self.round:
            self.enter_round(token.round)
        if token.round < self.round:
            return
        if token.candidate == self.node_id:
            await self.become_leader(token.round)
            return
        highest = max(token.candidate, self.node_id, key=rank)
        if highest not in self.forwarded:  # Else its candidate has crashed, and would have stopped it.
            self.forwarded.add(highest)
            await self.pass_on(Token(round=token.round, candidate=highest))

    async def become_leader(self, round_: int) -> None:
        """Lead a new term, and announce this once the term is on disk."""
        term = round_ * len(self.members) + self.members.index(self.node_id)  # No two members use the same term.
        if term <= self.term:
            return  # The token came twice, or is older than the present leader.
        await self.adopt_term(term)
        if self.term == term:
            self.leader = self.node_id
            self.rounds = Rounds(self.node_id)
            self.suspicion = Suspicion(self)
            self.emit(LeaderSeen(term=term, leader=self.node_id))
            await self.begin_circuit()

    async def adopt_term(self, term: int) -> None:
        """Enter a newer term, without a leader. In any case, return when the present term is on disk."""
        if term > self.term:
            self.term = term
            self.store.put("term", term)
            self.leader = ""  # Before any await: no announcement of this member may have the new term.
            await self.stop_serving("newer-term")
        await self.store.sync("term")  # After a crash, this member must not obey an older leader.

    # The announcement, and the majority rule.

    async def begin_circuit(self) -> None:
        """Send the announcement round the ring, if this member still leads."""
        if self.leader != self.node_id:
            return
        assert self.members[self.term % len(self.members)] == self.node_id, "no two members lead the same term"
        number = self.rounds.begin()
        await self.pass_on(Elected(term=self.term, leader=self.node_id, circuit=number, passed=[self.node_id]))

    async def on_elected(self, elected: Elected) -> None:
        """Obey the leader, and pass its announcement on. An old leader learns the newer term from the answer."""
        await self.adopt_term(elected.term)
        await self.reply(elected, Passed(term=self.term))
        if elected.term != self.term:
            return
        if elected.leader == self.node_id:
            await self.end_circuit(elected)
        elif self.node_id not in elected.passed:
            if self.leader != elected.leader:
                self.emit(LeaderSeen(term=elected.term, leader=elected.leader))
            self.leader = elected.leader
            self.suspicion.hear(elected.leader)
            passed = [*elected.passed, self.node_id]
            named = Elected(term=elected.term, leader=elected.leader, circuit=elected.circuit, passed=passed)
            await self.pass_on(named)

    async def end_circuit(self, elected: Elected) -> None:
        """Serve if a majority has passed the announcement on, and answer the clients that waited for it."""
        if self.leader != self.node_id or elected.term != self.term:
            return
        for member in elected.passed:
            self.rounds.answer(member, elected.circuit)
        if not self.rounds.confirm(self.is_enough):
            return
        self.suspicion.hear("")  # The suspicion of a leader is about the majority, not about one node.
        if not self.serving:
            self.serving = True
            self.emit(BecameLeader(term=self.term))
        for request in self.rounds.take_due():
            await self.reply(request, WhoLeadsOk(leader=self.node_id, term=elected.term))
        if self.rounds.waiting and self.rounds.confirmed == self.rounds.last:
            self.spawn(self.begin_circuit)

    def is_enough(self, members: set[str]) -> bool:
        """Return whether these members are enough to serve: a majority of all, also of skipped ones."""
        return len(members) >= majority(len(self.members))

    async def stop_serving(self, why: str) -> None:
        """Stop serving, and refuse the clients that wait."""
        if self.serving:
            self.serving = False
            self.emit(SteppedDown(term=self.term, why=why))
        for request in self.rounds.take_all():
            await self.refuse(request)

    async def on_who_leads(self, request: WhoLeads) -> None:
        """As the leader, answer after the next circuit. Else ask the leader."""
        if self.serving and self.rounds.ask(request):
            if self.rounds.confirmed == self.rounds.last:  # Else the next circuit begins when this one is back.
                await self.begin_circuit()
        elif self.leader not in ("", self.node_id) and not request.forwarded:
            try:
                answer = await self.rpc(self.leader, WhoLeads(forwarded=True), self.options.request_timeout, WhoLeadsOk)
            except RpcError:
                await self.refuse(request)
            else:
                await self.reply(request, answer)
        else:
            await self.refuse(request)

    async def refuse(self, request: Message) -> None:
        """Refuse a client, and name the leader if one is known."""
        hint = self.leader if self.leader != self.node_id else ""
        text = "no leader that a majority obeys"
        await self.reply(request, Error(code=ErrorCode.TEMPORARILY_UNAVAILABLE, text=text, leader=hint or None))


def rank(name: str) -> tuple[int, str]:
    """Return the order of candidates: n9 is lower than n10."""
    return len(name), name


# The pattern: options, checks, and what else a run needs to know.


class RingOptions(DetectorOptions, frozen=True):
    """How often the leader sends its message round the ring, and when members react to silence."""

    heartbeat: Interval = 0.03
    """Time between these messages."""
    hop_timeout: Timeout = 0.03
    """A member that does not acknowledge a message by then is skipped until it answers again."""
    request_timeout: Timeout = 0.2
    """How long a member waits for the answer to a request that it forwards."""


RING = Pattern(
    name="ring",
    summary="Ring election: a token collects candidates, and the highest one leads",
    roles={"ring-member": RingMember, "executor": Executor, "resource": Resource},
    apart="resource",
    beside={"executor": "ring-member"},
    workloads=("leadership", "fenced-work"),
    checks=(
        "election-safety",
        "terms-grow",
        "one-effective-leader",
        "minority-silent",
        "leader-in-the-end",
        "leader-agreed",
    ),
    options=RingOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    election_messages=("token",),
    grace=1.5,
    broken=Variants("chaosctl.patterns.ring_broken:BROKEN"),
    sometimes=("became_leader", "stepped_down"),
    quorum=majority,
    quorum_role="ring-member",
    serving_role="ring-member",
)
