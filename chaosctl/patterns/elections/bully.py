"""The bully election: the running member with the highest rank leads.

The leader is called the *coordinator*. A member that does not hear the coordinator any more calls an election: it asks
all members of higher rank. If any of them answers, the caller leaves the election to them. If none answers in time, the
caller becomes coordinator, and tells all members of lower rank. A member that comes back from a crash calls an election
too. So the highest member always takes over, even from a coordinator that works well.

Hector Garcia-Molina, "Elections in a Distributed Computing System" (1982), section IV, called "the paper" here. The
paper assumes that a message travels for at most T_m, a member answers within T_p, and there are no partitions.
Otherwise two members may lead. The option `quorum = "none"` is the algorithm of the paper, and shows this.

With `quorum = "majority"`, the default, a coordinator serves only while a majority of all members answers its
heartbeats. An isolated coordinator may not know yet that another one leads. So it answers a client only after a
majority has answered a new round of heartbeats.

Every coordinator has a new *term*, a number that tells its heartbeats from those of earlier coordinators. A member
syncs a term to disk before it sends or obeys it. One weakness remains: the highest member may be able to send but not
to receive. It then wins every election, but hears no majority, and so serves nobody.
"""

from typing import Any, ClassVar, Literal

from chaosctl.node.challenge import Remedy
from chaosctl.node.facts import Facts
from chaosctl.node.messages import Error, ErrorCode, Message, RpcError, TimerSetting
from chaosctl.node.pattern import (
    CRASH_RECOVERY,
    REQUEST_TIMEOUT_S,
    AlwaysResponding,
    Interval,
    Mode,
    Pattern,
    RequestTimeout,
    Timeout,
    Variants,
    majority,
)
from chaosctl.node.role import Role
from chaosctl.node.shapes import Countdown
from chaosctl.node.variables import only_in_play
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
from chaosctl.patterns.elections.suspicion import DetectorOptions, Suspicion

# Messages: those of the paper, then heartbeats. Clients' messages are in leadership.py.


class Election(Message):
    """To all members of higher rank: is one of you running? `attempt` numbers the sender's elections."""

    attempt: int

    caption = "election"


class Answer(Message):
    """I am running, and take over this election."""

    attempt: int

    caption = "answer"


class Coordinator(Message):
    """To all members of lower rank: I am the coordinator of this term."""

    term: int

    caption = "announce leader, term {term}"


class Heartbeat(Message):
    """The coordinator's heartbeat. `round` numbers the rounds of heartbeats in its term."""

    term: int
    round: int

    caption = "heartbeat, term {term}"
    is_periodic = True


class HeartbeatAck(Message):
    """The round that is answered, and the member's term. If the term is newer, the coordinator must step down."""

    term: int
    round: int

    caption = "heartbeat ack, term {term}"
    is_periodic = True


class Member(Role["BullyOptions"]):
    """A node that takes part in elections. Its rank is its place in the list of members: the last one is highest."""

    async def start(self) -> None:
        """Restart with the term that was synced, and call an election soon."""
        self.term = self.store.get("term", int, 0)
        self.members = self.placement["member"]
        self.rank = self.members.index(self.node_id)
        self.coordinator: str | None = None
        self.is_serving = False  # This member is the coordinator, and a quorum answers its heartbeats.
        self.rounds = HeartbeatRounds(self.node_id)
        self.attempt = 0  # Grows when an election begins or ends here, so that late answers do not count.
        self.is_electing = False
        self.is_outranked = False  # A member of higher rank has answered this attempt.
        self.suspicion = Suspicion(self)
        self.suspicion.suspect_now()  # No coordinator is known, so `watch` calls an election at once.
        self.spawn(self.watch)

    @only_in_play
    def variables(self) -> dict[str, Any]:
        is_following = self.coordinator not in (None, self.node_id)
        return {
            "leader timeout": Countdown(self.suspicion.detector.fresh_until if is_following else None),
            "election timeout": Countdown(self.start_election if self.is_electing else None),
        }

    async def watch(self) -> None:
        """Once per heartbeat period, send heartbeats if this member is the coordinator, and check for silence.

        A follower listens for the coordinator. The coordinator listens for a majority of the members.
        """
        while True:
            await self.sleep(self.options.heartbeat_interval)
            if self.coordinator == self.node_id:
                await self.send_heartbeats()
            if self.suspicion.is_suspected():
                self.handle_silence()

    def handle_silence(self) -> None:
        """Call an election if the coordinator is silent. A coordinator that no majority answers stops serving."""
        if self.coordinator == self.node_id:
            self.stop_serving("no-majority")
        else:
            self.coordinator = None
            self.spawn(self.start_election)

    # The election (the paper's section IV).

    async def start_election(self) -> None:
        """Ask all members of higher rank. If none answers within 2 T_m + T_p, become coordinator."""
        if self.is_electing:
            return
        self.is_electing = True
        self.is_outranked = False
        self.attempt += 1
        attempt = self.attempt
        self.emit(ElectionStarted(term=self.term))
        for node in self.members[self.rank + 1 :]:
            await self.send(node, Election(attempt=attempt))
        if self.rank + 1 < len(self.members):
            await self.sleep(self.options.response_timeout)
        if self.is_outranked:
            await self.sleep(self.options.failure_timeout)  # The new coordinator has this time to announce itself.
        elif attempt == self.attempt:
            await self.become_coordinator()
        # If `attempt` has changed, `follow` has ended this election, and another one may be running by now.
        if attempt == self.attempt:
            self.is_electing = False

    async def on_election(self, election: Election) -> None:
        """Answer a member of lower rank, and take over its election.

        If this member is the coordinator already, it announces itself to the sender instead of calling an election.
        """
        await self.reply(election, Answer(attempt=election.attempt))
        if self.coordinator == self.node_id:
            await self.send(election.src, Coordinator(term=self.term))
        else:
            await self.start_election()

    async def on_answer(self, answer: Answer) -> None:
        """Leave the election to members of higher rank."""
        if answer.attempt == self.attempt:
            self.is_outranked = True

    async def become_coordinator(self) -> None:
        """Become coordinator of a new term, and tell all members of lower rank."""
        self.stop_serving("elected-again")
        self.coordinator = None  # Until the new term is on disk, no heartbeat may have it.
        # A term divided by the number of members leaves its leader's rank, so no two members use the same term.
        # With three members, rank 1 uses only the terms 4, 7, 10, ... After term 5, it takes term 7.
        term = (self.term // len(self.members) + 1) * len(self.members) + self.rank
        self.term = term
        self.store.put("term", term)
        await self.store.sync("announce")  # After a crash, this term must not be used again: old answers would count.
        if self.term != term:
            return  # A newer term began during the sync.

        self.coordinator = self.node_id
        self.rounds = HeartbeatRounds(self.node_id)
        self.suspicion = Suspicion(self)
        self.emit(LeaderSeen(term=term, leader=self.node_id))
        for node in self.members[: self.rank]:
            await self.send(node, Coordinator(term=term))
        await self.send_heartbeats()

    async def on_coordinator(self, announced: Coordinator) -> None:
        """Follow the new coordinator."""
        await self.follow(announced.src, announced.term)

    async def on_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Follow the coordinator, and answer its heartbeat. An old coordinator learns the newer term from this."""
        await self.follow(heartbeat.src, heartbeat.term)
        # Each term numbers its rounds from 1. The answer carries our term, so a round of an older term could be
        # mistaken for a round of this one. Round 0 confirms nothing.
        round_ = heartbeat.round if heartbeat.term == self.term else 0
        await self.reply(heartbeat, HeartbeatAck(term=self.term, round=round_))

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
        self.is_electing = False

    async def adopt_term(self, term: int) -> None:
        """If `term` is newer, enter it and forget the coordinator. Always wait until the present term is on disk."""
        if term > self.term:
            self.term = term
            self.store.put("term", term)
            self.coordinator = None  # Before any await: no heartbeat of this member may have the new term.
            self.stop_serving("newer-term")
        await self.store.sync("term")

    # The majority rule.

    def is_quorum(self, members: set[str]) -> bool:
        """Return whether these members are enough to serve."""
        return self.options.is_quorum(members, len(self.members))

    async def send_heartbeats(self) -> None:
        """Begin a round of heartbeats.

        Members of higher rank get the heartbeat too, which makes them call an election and take over (see `follow`).
        """
        if self.coordinator != self.node_id:
            return  # Another term began while this member announced itself: it must not send heartbeats of that term.
        assert self.term % len(self.members) == self.rank, "no two members lead the same term"
        heartbeat = Heartbeat(term=self.term, round=self.rounds.begin())
        for node in self.members:
            if node != self.node_id:
                await self.send(node, heartbeat)
        await self.confirm_leadership()

    async def on_heartbeat_ack(self, ack: HeartbeatAck) -> None:
        """Count an answer. If its term is newer, call an election, which decides who leads."""
        if ack.term > self.term:
            await self.adopt_term(ack.term)
            await self.start_election()
        elif self.coordinator == self.node_id and ack.term == self.term:
            self.rounds.record_answer(ack.src, ack.round)
            await self.confirm_leadership()

    async def confirm_leadership(self) -> None:
        """Serve once enough members have answered a round, and answer the clients that waited for it."""
        if self.coordinator != self.node_id or not self.rounds.confirm(self.is_quorum):
            return
        self.suspicion.hear(None)  # The suspicion of a coordinator is about the majority, not about one node.
        if not self.is_serving:
            self.is_serving = True
            self.emit(BecameLeader(term=self.term))
        term = self.term
        for request in self.rounds.pop_confirmed_requests():
            await self.reply(request, WhoLeadsOk(leader=self.node_id, term=term))
        # These clients asked after the confirmed round had begun, so they need a round of their own.
        if self.rounds.is_round_needed:
            await self.send_heartbeats()

    def stop_serving(self, why: str) -> None:
        """Stop serving, and refuse the clients that wait."""
        if self.is_serving:
            self.is_serving = False
            self.emit(SteppedDown(term=self.term, why=why))
        for request in self.rounds.pop_all_requests():
            self.spawn(self.refuse, request)  # No await: the caller is in the middle of a change of state.

    # Clients.

    async def on_who_leads(self, request: WhoLeads) -> None:
        """As the leader, answer after the next round of heartbeats. Else ask the coordinator."""
        if self.is_serving and self.rounds.add_waiter(request):
            if self.rounds.is_round_needed:
                await self.send_heartbeats()
        elif self.coordinator is not None and self.coordinator != self.node_id and not request.forwarded:
            await self.forward(request, self.coordinator)
        else:
            await self.refuse(request)

    async def forward(self, request: WhoLeads, coordinator: str) -> None:
        """Pass a client's question on to the coordinator, and relay the answer. Refuse the client if that fails."""
        try:
            answer = await self.rpc(coordinator, WhoLeads(forwarded=True), self.timer("request_timeout"), WhoLeadsOk)
        except RpcError as error:
            await self.refuse(request, error.timer)
        else:
            await self.reply(request, answer)

    async def refuse(self, request: Message, timer: TimerSetting | None = None) -> None:
        """Refuse a client, and name the coordinator if one is known."""
        hint = self.coordinator if self.coordinator != self.node_id else None
        text = "no leader with a quorum"
        await self.reply(request, Error(code=ErrorCode.TEMPORARILY_UNAVAILABLE, text=text, leader=hint, timer=timer))


# The pattern: options, checks, and what else a run needs to know.


class BullyOptions(DetectorOptions, frozen=True):
    """Which members may work, and the message delays that the paper assumes."""

    only_in: ClassVar = {"tie_breaker": Mode("quorum", "majority")}
    reply_timeouts: ClassVar = ("response_timeout",)

    quorum: Literal["majority", "none"] = "majority"
    """"majority": the leader serves only while a majority of all members responds. "none": the algorithm of the paper,
    for networks without partitions.
    """
    tie_breaker: str = ""
    """The node that breaks a tie: exactly half of the members count as a majority if they include it."""
    heartbeat_interval: Interval = 0.02
    """Time between heartbeats of the leader."""
    failure_timeout: Timeout = 0.12
    """With "fixed": time without a heartbeat until a member suspects the leader. Also how long a member waits for the
    new leader after an election.
    """
    response_timeout: Timeout = 0.06
    """A member without a response by then counts as crashed (2 T_m + T_p in the paper)."""
    request_timeout: RequestTimeout = REQUEST_TIMEOUT_S
    """How long a member waits for the response to a request that it forwards."""

    def uses_quorum(self) -> bool:
        return self.quorum == "majority"

    def is_quorum(self, members: set[str], total: int) -> bool:
        """Return whether these of `total` members may work: a majority, or half of them with the tie-breaker.

        If the members split into two equal halves, only one half has the tie-breaker. With `quorum = "none"`, any one
        member is enough.
        """
        if self.quorum == "none":
            return bool(members)
        is_half = 2 * len(members) == total
        return len(members) >= majority(total) or (is_half and self.tie_breaker in members)

    def facts(self) -> Facts:
        return Facts(tie_breaker=self.tie_breaker)


MAJORITY_RULE = {"with the majority rule": Remedy(["system.options.quorum=majority"])}
"""The remedy for a split brain."""

BULLY = Pattern(
    name="bully",
    summary="Bully election: the running node with the highest number wins",
    roles=AlwaysResponding({"member": Member, "executor": Executor, "resource": Resource}),
    dedicated_role="resource",
    single_node_roles=("resource",),
    colocated_with={"executor": "member"},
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
    options=BullyOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    election_messages=("election", "answer", "coordinator"),
    grace=1.0,
    broken=Variants("chaosctl.patterns.elections.bully_broken:BROKEN"),
    tolerates=(*CRASH_RECOVERY, "clock-drift", "clock-jump"),
    swarm={"system.options.detector": ["fixed", "phi-accrual"], "system.options.tie_breaker": ["", "n2"]},
    quorum=majority,
    quorum_role="member",
    serving_role="member",
    remedies=MAJORITY_RULE,
)
