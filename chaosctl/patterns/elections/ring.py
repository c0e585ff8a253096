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

A *round* is one election, a *term* is the time of one leader, and a *circuit* is one trip of its announcement round the
ring. A member *leads* once its token is back, and *serves* clients once a majority has passed on an announcement.
"""

from typing import ClassVar

from chaosctl.node.messages import Error, ErrorCode, Message, RpcError, TimerSetting
from chaosctl.node.pattern import (
    CRASH_RECOVERY,
    REQUEST_TIMEOUT_S,
    AlwaysResponding,
    Interval,
    Pattern,
    RequestTimeout,
    Timeout,
    Variants,
    majority,
)
from chaosctl.node.role import Role
from chaosctl.patterns.elections.fencing import Executor, Resource
from chaosctl.patterns.elections.leadership import (
    BecameLeader,
    ElectionStarted,
    HeartbeatRounds,
    LeaderSeen,
    SteppedDown,
    WhoLeads,
    WhoLeadsOk,
)
from chaosctl.patterns.elections.suspicion import ONLY_WITH_FIXED, DetectorOptions, Suspicion

# Messages: the token and the announcement, then what repairs the ring. Clients' messages are in leadership.py.


class Token(Message):
    """An election: the highest candidate so far. `round` numbers the elections."""

    round: int
    candidate: str

    caption = "token, highest so far {candidate}"


class Elected(Message):
    """The leader's announcement. `circuit` numbers its ways round the ring; `visited` lists who has passed it on."""

    term: int
    leader: str
    circuit: int
    visited: list[str]

    caption = "elected {leader}, term {term}"


class Ack(Message):
    """The acknowledgement of a token or an announcement, with the member's term."""

    term: int

    is_periodic = True


class Ping(Message):
    """Asks a skipped member whether it is running again."""

    is_periodic = True


class Pong(Message):
    """The answer to a ping."""

    is_periodic = True


class RingMember(Role["RingOptions"]):
    """A node on the ring, which is the list of members. Candidates are ordered by their numbers."""

    async def start(self) -> None:
        """Restart with the term that was synced, and call an election soon."""
        self.term = self.store.get("term", int, 0)
        self.members = self.placement["ring-member"]
        self.leader: str | None = None
        self.is_serving = False
        self.circuits = HeartbeatRounds(self.node_id)
        self.round = 0  # Of elections. The leader's circuits are counted in `circuits`.
        self.forwarded_candidates: set[str] = set()  # The candidates that were passed on in this round.
        self.skipped: set[str] = set()  # Members that did not acknowledge a message.
        # A timeout for whatever this member waits for: the leader's announcement, the end of an election or, as the
        # leader, a majority. A new `Suspicion` starts it again.
        self.suspicion = Suspicion(self)
        self.suspicion.suspect_now()  # No leader is known, so the first timeout ends at once.
        self.spawn(self.watch)
        self.spawn(self.ping_skipped)

    async def watch(self) -> None:
        """Once per heartbeat: send the announcement as the leader, and react if `suspicion` has timed out."""
        while True:
            await self.sleep(self.options.heartbeat_interval)
            if self.leader == self.node_id:
                self.spawn(self.begin_circuit)
            if self.suspicion.is_suspected():
                await self.handle_silence()

    async def handle_silence(self) -> None:
        """Begin an election, because `suspicion` has timed out. If this member was the leader, it stops serving."""
        self.leader = None
        self.stop_serving("no-majority")
        await self.start_election()

    # The ring.

    def successors(self) -> list[str]:
        """Return the next members on the ring, without skipped ones, and this member itself at the end."""
        index = self.members.index(self.node_id)
        following = [*self.members[index + 1 :], *self.members[:index]]
        return [node for node in following if node not in self.skipped] + [self.node_id]

    async def pass_on(self, message: Token | Elected) -> None:
        """Send a message to the first successor that acknowledges it."""
        for node in self.successors():
            if node == self.node_id:
                await self.receive_from_self(message)
                return
            try:
                ack = await self.rpc(node, message, self.options.hop_timeout, Ack)
            except RpcError:
                self.skipped.add(node)
                continue
            await self.adopt_term(ack.term)
            return

    async def receive_from_self(self, message: Token | Elected) -> None:
        """Process a message that comes back at once, because all others are skipped."""
        if isinstance(message, Token):
            await self.process_token(message)
        else:
            await self.end_circuit(message)

    async def ping_skipped(self) -> None:
        """Ask skipped members whether they are running again."""
        while True:
            await self.sleep(self.options.heartbeat_interval)
            for node in sorted(self.skipped):
                await self.send(node, Ping())

    async def on_ping(self, ping: Ping) -> None:
        """Answer a ping, so that its sender stops skipping this member."""
        await self.reply(ping, Pong())

    async def on_pong(self, pong: Pong) -> None:
        """Stop skipping the sender, because its answer shows that messages pass in both directions."""
        self.skipped.discard(pong.src)

    # The election (the paper's algorithm).

    async def start_election(self) -> None:
        """Begin a new round of elections, with this member as the candidate."""
        # A restart forgets the round, but the term on disk was computed from one (see `become_leader`). The new round
        # must be higher than that one, or its winner could get a term that is not new.
        round_of_term = self.term // len(self.members)
        self.enter_round(max(self.round, round_of_term) + 1)
        self.forwarded_candidates.add(self.node_id)
        self.emit(ElectionStarted(term=self.term))
        await self.pass_on(Token(round=self.round, candidate=self.node_id))

    def enter_round(self, round_: int) -> None:
        """Enter a newer round, in which no candidate was passed on yet."""
        self.round = round_
        self.forwarded_candidates = set()
        self.suspicion = Suspicion(self)

    async def on_token(self, token: Token) -> None:
        """Acknowledge the token, then process it."""
        await self.reply(token, Ack(term=self.term))
        await self.process_token(token)

    async def process_token(self, token: Token) -> None:
        """Pass on the token with its candidate or this member, whichever is higher.

        If the candidate is this member already, the token has been round the ring, and this member has won.
        """
        if token.round > self.round:
            self.enter_round(token.round)
        if token.round < self.round:
            return
        if token.candidate == self.node_id:
            await self.become_leader(token.round)
            return
        highest = max(token.candidate, self.node_id, key=rank)
        # Pass each candidate on once per round. Only a candidate stops its own token, so the token of one that has
        # crashed would otherwise travel for ever.
        if highest not in self.forwarded_candidates:
            self.forwarded_candidates.add(highest)
            await self.pass_on(Token(round=token.round, candidate=highest))

    async def become_leader(self, round_: int) -> None:
        """Lead a new term, and announce this once the term is on disk.

        The term encodes the round and the member, so no two members use the same term. With five members, the third one
        gets the term 4 * 5 + 2 = 22 for winning round 4.
        """
        term = round_ * len(self.members) + self.members.index(self.node_id)
        if term <= self.term:
            return  # The token came twice, or is older than the present leader.
        await self.adopt_term(term)
        if self.term == term:  # Else a newer term began during the sync.
            self.leader = self.node_id
            self.circuits = HeartbeatRounds(self.node_id)
            self.suspicion = Suspicion(self)
            self.emit(LeaderSeen(term=term, leader=self.node_id))
            await self.begin_circuit()

    async def adopt_term(self, term: int) -> None:
        """If `term` is newer, enter it and forget the leader. Always wait until the present term is on disk."""
        if term > self.term:
            self.term = term
            self.store.put("term", term)
            self.leader = None  # Before any await: no announcement of this member may have the new term.
            self.stop_serving("newer-term")
        await self.store.sync("term")  # After a crash, this member must not obey an older leader.

    # The announcement, and the majority rule.

    async def begin_circuit(self) -> None:
        """Send the announcement round the ring, if this member still leads."""
        if self.leader != self.node_id:
            return
        assert self.members[self.term % len(self.members)] == self.node_id, "no two members lead the same term"
        number = self.circuits.begin()
        await self.pass_on(Elected(term=self.term, leader=self.node_id, circuit=number, visited=[self.node_id]))

    async def on_elected(self, elected: Elected) -> None:
        """Obey the leader, and pass its announcement on. An old leader learns the newer term from the answer.

        A member passes each announcement on only once. If the leader has crashed or is skipped, the announcement ends
        at the first member that finds itself in `visited`.
        """
        await self.adopt_term(elected.term)
        await self.reply(elected, Ack(term=self.term))
        if elected.term != self.term:
            return
        if elected.leader == self.node_id:
            await self.end_circuit(elected)
        elif self.node_id not in elected.visited:
            if self.leader != elected.leader:
                self.emit(LeaderSeen(term=elected.term, leader=elected.leader))
            self.leader = elected.leader
            self.suspicion.hear(elected.leader)
            passed = [*elected.visited, self.node_id]
            announcement = Elected(term=elected.term, leader=elected.leader, circuit=elected.circuit, visited=passed)
            await self.pass_on(announcement)

    async def end_circuit(self, elected: Elected) -> None:
        """Serve if a majority has passed the announcement on, and answer the clients that waited for it."""
        if self.leader != self.node_id or elected.term != self.term:
            return
        for member in elected.visited:
            self.circuits.record_answer(member, elected.circuit)
        if not self.circuits.confirm(self.is_quorum):
            return
        self.suspicion.hear(None)  # The suspicion of a leader is about the majority, not about one node.
        if not self.is_serving:
            self.is_serving = True
            self.emit(BecameLeader(term=self.term))
        for request in self.circuits.pop_confirmed_requests():
            await self.reply(request, WhoLeadsOk(leader=self.node_id, term=elected.term))
        if self.circuits.is_round_needed:
            self.spawn(self.begin_circuit)

    def is_quorum(self, members: set[str]) -> bool:
        """Return whether these members are enough to serve: a majority of the ring, counting skipped members."""
        return len(members) >= majority(len(self.members))

    def stop_serving(self, why: str) -> None:
        """Stop serving, and refuse the clients that wait."""
        if self.is_serving:
            self.is_serving = False
            self.emit(SteppedDown(term=self.term, why=why))
        for request in self.circuits.pop_all_requests():
            self.spawn(self.refuse, request)  # No await: the caller is in the middle of a change of state.

    # Clients.

    async def on_who_leads(self, request: WhoLeads) -> None:
        """As the leader, answer after the next circuit. Else ask the leader."""
        if self.is_serving and self.circuits.add_waiter(request):
            if self.circuits.is_round_needed:
                await self.begin_circuit()
        elif self.leader is not None and self.leader != self.node_id and not request.forwarded:
            await self.forward(request, self.leader)
        else:
            await self.refuse(request)

    async def forward(self, request: WhoLeads, leader: str) -> None:
        """Pass a client's question on to the leader, and relay the answer. Refuse the client if that fails."""
        try:
            answer = await self.rpc(leader, WhoLeads(forwarded=True), self.timer("request_timeout"), WhoLeadsOk)
        except RpcError as error:
            await self.refuse(request, error.timer)
        else:
            await self.reply(request, answer)

    async def refuse(self, request: Message, timer: TimerSetting | None = None) -> None:
        """Refuse a client, and name the leader if one is known."""
        hint = self.leader if self.leader != self.node_id else None
        text = "no leader that a majority obeys"
        await self.reply(request, Error(code=ErrorCode.TEMPORARILY_UNAVAILABLE, text=text, leader=hint, timer=timer))


def rank(name: str) -> tuple[int, str]:
    """Return the order of candidates: n9 is lower than n10."""
    return len(name), name


# The pattern: options, checks, and what else a run needs to know.


class RingOptions(DetectorOptions, frozen=True):
    """How often the leader sends its message round the ring, and when members react to silence."""

    reply_timeouts: ClassVar = ("hop_timeout",)

    only_in: ClassVar = ONLY_WITH_FIXED

    heartbeat_interval: Interval = 0.03
    """Time between the heartbeats that the leader sends round the ring."""
    hop_timeout: Timeout = 0.03
    """A member that does not acknowledge a message by then is skipped until it responds again."""
    request_timeout: RequestTimeout = REQUEST_TIMEOUT_S
    """How long a member waits for the response to a request that it forwards."""


RING = Pattern(
    name="ring",
    summary="Ring election: a token collects candidates, and the highest one wins",
    roles=AlwaysResponding({"ring-member": RingMember, "executor": Executor, "resource": Resource}),
    dedicated_role="resource",
    single_node_roles=("resource",),
    colocated_with={"executor": "ring-member"},
    workloads=("leadership", "fenced-work"),
    checks=(
        "election-safety",
        "monotonic-terms",
        "fencing",
        "no-minority-progress",
        "eventual-leader",
        "leader-agreement",
    ),
    target_words={"coordinator": "leader"},
    cost_metrics={"failover-time": "from a fault to the next leader", "messages-per-election": ""},
    options=RingOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    election_messages=("token",),
    grace=1.5,
    broken=Variants("chaosctl.patterns.elections.ring_broken:BROKEN"),
    tolerates=(*CRASH_RECOVERY, "clock-drift", "clock-jump"),
    swarm={"system.options.detector": ["fixed", "phi-accrual"]},
    quorum=majority,
    quorum_role="ring-member",
    serving_role="ring-member",
)
