"""The bully election: the running member with the highest rank leads.

A member that does not hear the coordinator any more calls an election: it asks all members of higher rank. If one of
them answers, it leaves the election to them. If none answers in time, it becomes coordinator, and tells all members of
lower rank. A member that comes back from a crash calls an election too. So the highest member always takes over, even
from a coordinator that works well.

Hector Garcia-Molina, "Elections in a Distributed Computing System" (1982), section IV, called "the paper" here. The
paper assumes that no message takes longer than T_m, no answer longer than T_p, and that there are no partitions.
Without these, two members may lead. The option `rule = "none"` is the algorithm of the paper, and shows this.

With `rule = "majority"`, the default, a coordinator serves only while a majority of all members answers its heartbeats.
An isolated coordinator may not know yet that another one leads. So it answers a client only after a majority has
answered a new round of heartbeats. For this, every coordinator has a new term, which is on disk before any member sends
or obeys it. A coordinator that can send but not receive still wins every election, and then serves nobody.
"""

from typing import Literal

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

# Messages: those of the paper, then heartbeats. Clients' messages are in leadership.py.


class Election(Message):
    """To all members of higher rank: is one of you running? `attempt` numbers the sender's elections."""

    attempt: int


class Answer(Message):
    """I am running, and take over this election."""

    attempt: int


class Coordinator(Message):
    """To all members of lower rank: I am the coordinator of this term."""

    term: int


class Alive(Message):
    """The coordinator's heartbeat. `round` numbers the rounds of heartbeats in its term."""

    term: int
    round: int


class AliveAck(Message):
    """The round that is answered, and the member's term. If the term is newer, the coordinator must step down."""

    term: int
    round: int


class Member(Role["BullyOptions"]):
    """A node that takes part in elections. Its rank is its place in the list of members: the last one is highest."""

    async def start(self) -> None:
        """Restart with the term that was synced, and call an election soon."""
        self.term = self.store.get("term", int, 0)
        self.members = self.placement["member"]
        self.rank = self.members.index(self.node_id)
        self.coordinator = ""
        self.serving = False
        self.rounds = Rounds(self.node_id)
        self.attempt = 0
        self.electing = False
        self.answered = False  # A member of higher rank has answered this attempt.
        self.suspicion = Suspicion(self)
        self.suspicion.detector.fresh_until = self.now()  # No coordinator is known.
        self.spawn(self.watch)

    async def watch(self) -> None:
        """Once per heartbeat: send it as the coordinator, and check whether the other side is silent."""
        while True:
            await self.sleep(self.options.heartbeat)
            if self.coordinator == self.node_id:
                await self.send_heartbeats()
            if self.suspicion.is_raised():
                await self.suspect()

    async def suspect(self) -> None:
        """Call an election if the coordinator is silent. A coordinator that no majority answers stops serving."""
        if self.coordinator == self.node_id:
            await self.stop_serving("no-majority")
        else:
            self.coordinator = ""
            self.spawn(self.start_election)

    # The election (the paper's section IV).

    async def start_election(self) -> None:
        """Ask all members of higher rank. If none answers within 2 T_m + T_p, become coordinator."""
        if self.electing:
            return
        self.electing, self.answered = True, False
        self.attempt += 1
        attempt = self.attempt
        self.emit(ElectionStarted(term=self.term))
        for node in self.members[self.rank + 1 :]:
            await self.send(node, Election(attempt=attempt))
        if self.rank + 1 < len(self.members):
            await self.sleep(self.options.answer_timeout)
        if self.answered:
            await self.sleep(self.options.suspect)  # The new coordinator has this time to announce itself.
        elif attempt == self.attempt:
            await self.become_coordinator()
        if attempt == self.attempt:  # Else a coordinator appeared meanwhile.
            self.electing = False

    async def on_election(self, election: Election) -> None:
        """Answer a member of lower rank, and take over its election. A coordinator only tells it who leads."""
        await self.reply(election, Answer(attempt=election.attempt))
        if self.coordinator == self.node_id:
            await self.send(election.src, Coordinator(term=self.term))
        else:
            await self.start_election()

    async def on_answer(self, answer: Answer) -> None:
        """Leave the election to members of higher rank."""
        if answer.attempt == self.attempt:
            self.answered = True

    async def become_coordinator(self) -> None:
        """Become coordinator of a new term, and tell all members of lower rank."""
        await self.stop_serving("elected-again")
        self.coordinator = ""  # Until the new term is on disk, no heartbeat may have it.
        # Round times members plus rank: no two members ever use the same term.
        self.term = term = (self.term // len(self.members) + 1) * len(self.members) + self.rank
        self.store.put("term", term)
        await self.store.sync("announce")  # After a crash, this term must not be used again: old answers would count.
        if self.term != term:
            return
        self.coordinator = self.node_id
        self.rounds = Rounds(self.node_id)
        self.suspicion = Suspicion(self)
        self.emit(LeaderSeen(term=term, leader=self.node_id))
        for node in self.members[: self.rank]:
            await self.send(node, Coordinator(term=term))
        await self.send_heartbeats()

    async def on_coordinator(self, announced: Coordinator) -> None:
        """Follow the new coordinator."""
        await self.follow(announced.src, announced.term)

    async def on_alive(self, alive: Alive) -> None:
        """Follow the coordinator, and answer its heartbeat. An old coordinator learns the newer term from this."""
        await self.follow(alive.src, alive.term)
        round_ = alive.round if alive.term == self.term else 0  # Rounds of an older term do not count.
        await self.reply(alive, AliveAck(term=self.term, round=round_))

    async def follow(self, coordinator: str, term: int) -> None:
        """Follow the coordinator of the present term if its rank is higher. If it is lower, call an election."""
        await self.adopt_term(term)
        if term != self.term or coordinator == self.node_id:
            return
        if self.members.index(coordinator) < self.rank:
            self.spawn(self.start_election)
            return
        if self.coordinator != coordinator:
            self.emit(LeaderSeen(term=term, leader=coordinator))
        self.coordinator = coordinator
        self.suspicion.hear(coordinator)
        self.attempt += 1  # This ends the election that this member began.
        self.electing = False

    async def adopt_term(self, term: int) -> None:
        """Enter a newer term, without a coordinator. In any case, return when the present term is on disk."""
        if term > self.term:
            self.term = term
            self.store.put("term", term)
            self.coordinator = ""  # Before any await: no heartbeat of this member may have the new term.
            await self.stop_serving("newer-term")
        await self.store.sync("term")

    # The majority rule.

    def is_enough(self, members: set[str]) -> bool:
        """Return whether these may serve: a majority of all members, or half of them with the tie-breaker."""
        if self.options.rule == "none":
            return True
        is_half = 2 * len(members) == len(self.members)
        return len(members) >= majority(len(self.members)) or (is_half and self.options.tie_breaker in members)

    async def send_heartbeats(self) -> None:
        """Begin a round of heartbeats, to all members: one of higher rank will then take over."""
        if self.coordinator != self.node_id:
            return  # Another term began while this member announced itself: it must not send heartbeats of that term.
        assert self.term % len(self.members) == self.rank, "no two members lead the same term"
        number, term = self.rounds.begin(), self.term
        for node in self.members:
            if node != self.node_id:
                await self.send(node, Alive(term=term, round=number))
        await self.confirm_leadership()

    async def on_alive_ack(self, ack: AliveAck) -> None:
        """Count an answer. If its term is newer, call an election, which decides who leads."""
        if ack.term > self.term:
            await self.adopt_term(ack.term)
            await self.start_election()
        elif self.coordinator == self.node_id and ack.term == self.term:
            self.rounds.answer(ack.src, ack.round)
            await self.confirm_leadership()

    async def confirm_leadership(self) -> None:
        """Serve once enough members have answered a round, and answer the clients that waited for it."""
        if self.coordinator != self.node_id or not self.rounds.confirm(self.is_enough):
            return
        self.suspicion.hear("")  # The suspicion of a coordinator is about the majority, not about one node.
        if not self.serving:
            self.serving = True
            self.emit(BecameLeader(term=self.term))
        term = self.term
        for request in self.rounds.take_due():
            await self.reply(request, WhoLeadsOk(leader=self.node_id, term=term))
        if self.rounds.waiting and self.rounds.confirmed == self.rounds.last:
            await self.send_heartbeats()

    async def stop_serving(self, why: str) -> None:
        """Stop serving, and refuse the clients that wait."""
        if self.serving:
            self.serving = False
            self.emit(SteppedDown(term=self.term, why=why))
        for request in self.rounds.take_all():
            await self.refuse(request)

    async def on_who_leads(self, request: WhoLeads) -> None:
        """As the leader, answer after the next round of heartbeats. Else ask the coordinator."""
        if self.serving and self.rounds.ask(request):
            if self.rounds.confirmed == self.rounds.last:  # Else the next round begins when this one is answered.
                await self.send_heartbeats()
        elif self.coordinator not in ("", self.node_id) and not request.forwarded:
            try:
                answer = await self.rpc(
                    self.coordinator, WhoLeads(forwarded=True), self.options.request_timeout, WhoLeadsOk
                )
            except RpcError:
                await self.refuse(request)
            else:
                await self.reply(request, answer)
        else:
            await self.refuse(request)

    async def refuse(self, request: Message) -> None:
        """Refuse a client, and name the coordinator if one is known."""
        hint = self.coordinator if self.coordinator != self.node_id else ""
        text = "no leader that a majority answers"
        await self.reply(request, Error(code=ErrorCode.TEMPORARILY_UNAVAILABLE, text=text, leader=hint or None))


# The pattern: options, checks, and what else a run needs to know.


class BullyOptions(DetectorOptions, frozen=True):
    """Which members may work, and the message delays that the paper assumes."""

    rule: Literal["majority", "none"] = "majority"
    """"majority": the leader works only while a majority of all members answers it. "none": the algorithm of the paper,
    for networks without partitions.
    """
    tie_breaker: str = ""
    """A node: half of the members is enough if it is among them."""
    heartbeat: Interval = 0.02
    """Time between heartbeats of the leader."""
    suspect: Timeout = 0.12
    """With "fixed": time without a heartbeat until a member suspects the leader. Also how long a member waits for the
    new leader after an election.
    """
    answer_timeout: Timeout = 0.06
    """A member without an answer by then counts as crashed (2 T_m + T_p in the paper)."""
    request_timeout: Timeout = 0.2
    """How long a member waits for the answer to a request that it forwards."""


BULLY = Pattern(
    name="bully",
    summary="Bully election: the running node with the highest number leads",
    roles={"member": Member, "executor": Executor, "resource": Resource},
    apart="resource",
    beside={"executor": "member"},
    workloads=("leadership", "fenced-work"),
    checks=(
        "election-safety",
        "terms-grow",
        "one-effective-leader",
        "minority-silent",
        "leader-in-the-end",
        "leader-agreed",
    ),
    options=BullyOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    election_messages=("election", "answer", "coordinator"),
    grace=1.0,
    broken=Variants("chaosctl.patterns.bully_broken:BROKEN"),
    sometimes=("became_leader", "stepped_down"),
    quorum=majority,
    quorum_role="member",
    serving_role="member",
)
