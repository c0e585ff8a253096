"""Raft: the nodes elect a leader, and the leader copies its log to all others.

Time is divided into terms, and a term has at most one leader, because each voter votes once per term and a leader needs
a majority. Clients' commands go into the leader's log. An entry is committed when a majority has it on disk. A later
leader cannot lack it: any two majorities share a voter, and nobody votes for a candidate whose log is older than its
own. This file has two patterns: `raft-election` is the election alone, `raft` adds the log, under a key-value store.

`Voter` is the election, and `Leadership` is what a leader does during one term. `Replica` extends `Voter` with the log.
It hands committed commands to the store (state_machine.py), which calls an index a *slot*.

Diego Ongaro, John Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014), called "the paper" here; the
names are those of its figure 2. Diego Ongaro, "Consensus: Bridging Theory and Practice" (2014), called "the thesis",
for pre-vote, check-quorum and reads. Messages may be lost, late, doubled or out of order, and a node comes back from a
crash with what it synced. Membership is fixed, and the log is never cut.
"""

from typing import Annotated, Literal

import msgspec

from chaosctl.node.event import Event
from chaosctl.node.messages import Error, ErrorCode, Message, RpcError
from chaosctl.node.pattern import Interval, Options, Pattern, Timeout, Variants, majority
from chaosctl.node.role import Role
from chaosctl.patterns.consensus.state_machine import (
    NOOP,
    AskSlot,
    Chosen,
    Command,
    LeaderIs,
    ReadIndexStore,
    SlotIs,
    Submit,
)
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

# Messages: RequestVote and AppendEntries as in figure 2, and what the thesis adds.


LogEnd = tuple[int, int]
"""Term and index of a log's last entry. The greater pair belongs to the newer log (5.4.1): (3, 1) beats (2, 9)."""


class RequestPreVote(Message):
    """Would you vote for me in this term? I have not entered it yet (thesis, 9.6)."""

    term: int
    last_log: LogEnd = msgspec.field(name="last")

    caption = "request pre-vote, term {term}"


class PreVote(Message):
    """Granted: I would vote for you in this term. Refused: `term` is mine, which may be newer."""

    term: int
    granted: bool

    caption = "pre-vote {granted}"


class RequestVote(Message):
    """RequestVote RPC: vote for me in this term. `last_log` has lastLogTerm and lastLogIndex."""

    term: int
    last_log: LogEnd = msgspec.field(name="last")

    caption = "request vote, term {term}"


class Vote(Message):
    """The answer to RequestVote: granted in this term, or refused, with the voter's own term."""

    term: int
    granted: bool

    caption = "vote {granted}, term {term}"


class Heartbeat(Message):
    """I lead this term. `round` numbers the leader's rounds of heartbeats.

    Only `raft-election` needs this message. In `raft`, AppendEntries is the heartbeat.
    """

    term: int
    round: int

    is_periodic = True


class HeartbeatAck(Message):
    """The round that is answered, and the voter's term. If this term is newer, the leader must step down."""

    term: int
    round: int

    is_periodic = True


class Entry(msgspec.Struct, frozen=True, gc=False):  # Entries are many, and form no cycles.
    """A command, and the term in which a leader appended it to its log."""

    term: int
    command: Command


class AppendEntries(Message):
    """AppendEntries RPC: append these entries if you have the entry before them. Without entries it is a heartbeat.

    `prev_log` has prevLogTerm and prevLogIndex. `round` numbers the leader's rounds of heartbeats.
    """

    term: int
    round: int
    prev_log: LogEnd = msgspec.field(name="previous")
    entries: list[Entry]
    leader_commit: int = msgspec.field(name="committed")

    caption = "append entries, term {term}"


class Appended(HeartbeatAck):
    """The answer to AppendEntries.

    `success`: my log equals the leader's up to `index`. Else the logs may differ after `index`.
    """

    success: bool
    index: int

    caption = "appended {success}, index {index}"
    is_periodic = False


# Events: what the checks compare with the paper's guarantees (figure 3).


class BecameCandidate(Event):
    """A node entered this term to ask for votes."""

    term: int


class Voted(Event):
    """A node gave its vote of this term."""

    term: int
    candidate: str


class VoteSplit(Event):
    """An election ended without a leader (5.2)."""

    term: int

    caption = "no majority in term {term}"


class LeadsWith(Event):
    """The log of a new leader: its last index, and from which index on its entries have which term.

    For a log with the terms 1, 1, 3, `last` is 3 and `terms` is [(1, 1), (3, 3)]: pairs of index and term.
    """

    term: int
    last: int
    terms: list[tuple[int, int]]


class EntryAppended(Event, tag="appended"):
    """A node has this entry in its log. `before`: the term of the entry before it."""

    index: int
    term: int
    before: int
    command: Command


class Committed(Event):
    """A node knows that the entry at this index is committed. `by`: the term in which it learned this."""

    index: int
    term: int
    by: int


# Leader election (paper, 5.2).


State = Literal["follower", "pre-candidate", "candidate", "leader"]
FOLLOWER: State = "follower"
PRE_CANDIDATE: State = "pre-candidate"
CANDIDATE: State = "candidate"
LEADER: State = "leader"

ROUNDING_ERROR_S = 1e-6
"""A timer with less time left than this has ended: sums of floats are not exact."""


class Voter(Role["VoterOptions"]):
    """A server of the paper: follower, candidate or leader. On disk: `current_term` and `voted_for`."""

    async def start(self) -> None:
        """Restart as a follower with the term and the vote that were synced."""
        vote: tuple[int, str] = self.store.get("vote", tuple[int, str], (0, ""))
        self.current_term, self.voted_for = vote
        self.voters = self.placement["voter"]
        self.peers = [node for node in self.voters if node != self.node_id]
        self.state = FOLLOWER
        self.leader: str | None = None
        self.votes: set[str] = set()
        self.was_refused = False  # A voter refused this candidate. Only the event `VoteSplit` depends on it.
        self.active_followers: set[str] = set()  # Those that have answered this leader since its timer was reset.
        self.heard_leader_at: float | None = None
        self.leadership = Leadership(self)
        self.last_log: LogEnd = self.options.log_end(self.node_id)
        self.reset_election_timer()
        self.spawn(self.run_election_timer)

    # Timers (thesis, 3.4).

    async def run_election_timer(self) -> None:
        """When the timer ends, start an election. A leader that heard no majority steps down (thesis, 6.2).

        A leader holds no elections, so it uses the same timer for check-quorum. Each time the timer ends, it checks
        that a majority has answered since the last time, and begins a new count.
        """
        while True:
            await self.wait_for_deadline()
            self.reset_election_timer()
            if self.state != LEADER:
                await self.start_election()
            elif self.options.check_quorum and len(self.active_followers | {self.node_id}) < self.quorum():
                self.step_down("no-quorum")
            else:
                self.active_followers = set()

    async def wait_for_deadline(self) -> None:
        """Sleep until the election timer ends. Other tasks may reset it meanwhile."""
        while True:
            remaining = self.deadline - self.now()
            # No timeout is longer than the maximum, so more time remains only if a fault has set the clock back.
            clock_was_set_back = remaining > self.options.election_timeout_max + ROUNDING_ERROR_S
            if remaining <= ROUNDING_ERROR_S or clock_was_set_back:
                return
            await self.sleep(remaining)

    def reset_election_timer(self) -> None:
        """Choose a new random timeout: after a heartbeat, a vote for another node, or the start of an election."""
        timeout = self.random.uniform(self.options.election_timeout_min, self.options.election_timeout_max)
        self.deadline = self.now() + timeout

    def hears_leader(self) -> bool:
        """Return whether this node leads, or heard a leader within the shortest election timeout."""
        if self.state == LEADER:
            return True
        if self.heard_leader_at is None:
            return False
        return 0 <= self.now() - self.heard_leader_at < self.options.election_timeout_min

    # RequestVote (figure 2), and pre-votes before it (thesis, 9.6).

    async def start_election(self) -> None:
        """Start an election: at once, or after asking whether this node could win it."""
        if self.state == CANDIDATE and self.was_refused:
            self.emit(VoteSplit(term=self.current_term))
        self.emit(ElectionStarted(term=self.current_term))
        if not self.options.pre_vote:
            await self.become_candidate()
            return
        self.state = PRE_CANDIDATE
        self.leader = None
        self.votes = {self.node_id}
        await self.broadcast(RequestPreVote(term=self.current_term + 1, last_log=self.last_log))
        await self.count_pre_votes()

    async def on_request_pre_vote(self, request: RequestPreVote) -> None:
        """Tell a node whether it would get this vote. This promises nothing, and changes nothing here."""
        granted = request.term > self.current_term and not self.hears_leader() and self.is_up_to_date(request.last_log)
        await self.reply(request, PreVote(term=request.term if granted else self.current_term, granted=granted))

    async def on_pre_vote(self, vote: PreVote) -> None:
        """Count a vote that this node would get in the next term."""
        if not vote.granted:
            await self.adopt_term(vote.term)
        elif self.state == PRE_CANDIDATE and vote.term == self.current_term + 1:
            self.votes.add(vote.src)
            await self.count_pre_votes()

    async def count_pre_votes(self) -> None:
        """Become a candidate once a majority would vote for this node."""
        if self.state == PRE_CANDIDATE and len(self.votes) >= self.quorum():
            await self.become_candidate()

    async def become_candidate(self) -> None:
        """Enter the next term, vote for this node, and ask the others. The own vote counts once it is on disk."""
        self.state = CANDIDATE
        self.leader = None
        self.votes = set()
        self.was_refused = False
        self.current_term += 1
        term = self.current_term  # A newer one may begin while we send and sync.

        self.emit(BecameCandidate(term=term), durable=True)
        self.vote_for(self.node_id)
        await self.broadcast(RequestVote(term=term, last_log=self.last_log))
        await self.sync_vote()
        await self.count_vote(term, self.node_id)

    async def on_request_vote(self, request: RequestVote) -> None:
        """Vote for the first candidate of a term whose log is up to date. The vote is on disk before the answer."""
        if self.options.check_quorum and self.hears_leader():
            return  # Do not disturb a working leader (thesis, 4.2.3).
        self.enter_term(request.term)
        is_free = request.term == self.current_term and self.may_vote_for(request.src)
        if not is_free or not self.is_up_to_date(request.last_log):
            await self.adopt_term(request.term)  # The refusal names the term, so the term must be on disk.
            await self.reply(request, Vote(term=self.current_term, granted=False))
            return
        self.vote_for(request.src)
        await self.sync_vote()
        await self.reply(request, Vote(term=request.term, granted=True))

    def may_vote_for(self, candidate: str) -> bool:
        """Return whether this node has not voted in this term, or for this candidate: its request may come twice."""
        return self.voted_for in ("", candidate)

    def is_up_to_date(self, last_log: LogEnd) -> bool:
        """Return whether a candidate's log is at least as new as this one (5.4.1).

        So a leader has all committed entries: a majority has them, and one of those nodes must vote for it.
        """
        return last_log >= self.last_log

    def vote_for(self, candidate: str) -> None:
        """Vote in the current term, in memory. The vote counts only after `sync_vote`."""
        self.voted_for = candidate
        self.store.put("vote", (self.current_term, candidate))
        self.emit(Voted(term=self.current_term, candidate=candidate), durable=True)
        self.reset_election_timer()

    async def sync_vote(self) -> None:
        """Put the vote on disk. After a crash that forgets it, a node could vote twice."""
        await self.store.sync("vote")

    async def on_vote(self, vote: Vote) -> None:
        """Count a vote, or learn of a newer term."""
        if vote.granted:
            await self.count_vote(vote.term, vote.src)
        else:
            if vote.term == self.current_term:
                self.was_refused = True
            await self.adopt_term(vote.term)

    async def count_vote(self, term: int, voter: str) -> None:
        """Become leader once a majority has voted for this node in this term.

        The own vote must be among them. Else a node could win before its new term is on disk, crash, and win the same
        term again.
        """
        if self.state != CANDIDATE or term != self.current_term:
            return  # A vote of an earlier election.
        self.votes.add(voter)
        if self.node_id in self.votes and len(self.votes) >= self.quorum():
            self.state = LEADER
            self.leader = self.node_id
            self.reset_election_timer()
            self.emit(BecameLeader(term=term, votes=sorted(self.votes)))
            self.become_leader()
            self.spawn(self.leadership.lead)

    def become_leader(self) -> None:
        """Begin to lead the current term."""
        self.active_followers = set()
        self.leadership = Leadership(self)

    def quorum(self) -> int:
        """Return how many votes decide: a majority of all voters, whether they are running or not."""
        return majority(len(self.voters))

    # Terms (5.1).

    async def adopt_term(self, term: int) -> None:
        """Enter a newer term. In any case, return when the current term is on disk."""
        self.enter_term(term)
        await self.store.sync("term")

    def enter_term(self, term: int) -> None:
        """Enter a newer term as a follower that has not voted. The caller syncs this before it tells anybody."""
        if term > self.current_term:
            self.step_down("newer-term")
            self.current_term, self.voted_for = term, ""
            self.store.put("vote", (term, ""))

    def step_down(self, why: str) -> None:
        """Become a follower. A leader refuses the clients that wait."""
        if self.state == LEADER:
            self.reset_election_timer()  # It timed check-quorum so far. A follower needs a whole timeout.
            self.emit(SteppedDown(term=self.current_term, why=why))
            self.spawn(self.leadership.refuse_all)
        self.state = FOLLOWER
        self.leader = None

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:  # noqa: ARG002 (takes none)
        """Obey an operator: `stand` starts an election at once (thesis, 3.10)."""
        if command == "stand" and self.state != LEADER:
            await self.become_candidate()

    # Heartbeats, and who leads (thesis, 6.4).

    async def send_heartbeats(self, number: int) -> None:
        """Send a round of heartbeats."""
        await self.broadcast(Heartbeat(term=self.current_term, round=number))

    async def on_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Follow the leader of the current term. An old leader learns the newer term from the answer."""
        await self.adopt_term(heartbeat.term)
        if heartbeat.term == self.current_term:
            self.follow(heartbeat.src)
        # The answer carries this node's term. If the old leader leads that term by the time it arrives, it must not
        # take the old round's number for one of its new rounds. Rounds begin at 1, so round 0 confirms nothing.
        number = heartbeat.round if heartbeat.term == self.current_term else 0
        await self.reply(heartbeat, HeartbeatAck(term=self.current_term, round=number))

    def follow(self, leader: str) -> None:
        """Follow the leader of the current term, and start the timeout again."""
        if self.leader != leader:
            self.emit(LeaderSeen(term=self.current_term, leader=leader))
        self.state = FOLLOWER
        self.leader = leader
        self.heard_leader_at = self.now()
        self.reset_election_timer()

    async def on_heartbeat_ack(self, ack: HeartbeatAck) -> None:
        """Count a follower that has answered."""
        if ack.term > self.current_term:
            await self.adopt_term(ack.term)
        elif self.state == LEADER and ack.term == self.current_term:
            self.active_followers.add(ack.src)
            await self.leadership.count_ack(ack)

    async def on_who_leads(self, request: WhoLeads) -> None:
        """As the leader, answer after the next round of heartbeats. Else ask the leader."""
        assert self.state != LEADER or self.leader == self.node_id, "a leader follows only itself"
        if self.state == LEADER:
            await self.leadership.answer_when_confirmed(request)
        elif self.leader and not request.forwarded:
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
        text = "no leader that a majority confirms"
        await self.reply(request, Error(code=ErrorCode.TEMPORARILY_UNAVAILABLE, text=text, leader=self.leader))

    async def broadcast(self, body: Message) -> None:
        """Send a message to all other voters."""
        for node in self.peers:
            await self.send(node, body)


class Leadership:
    """The heartbeats of a leader in one term, and the clients that ask who leads (thesis, 6.4).

    An isolated leader may not know yet that another one leads. So it answers a client only after a majority has
    answered a round of heartbeats that began after the question.
    """

    def __init__(self, voter: "Voter") -> None:
        self.voter = voter
        self.term = voter.current_term
        self.rounds = HeartbeatRounds(voter.node_id)

    @property
    def is_over(self) -> bool:
        """Return whether this node does not lead any more, or leads another term."""
        return self.voter.leader != self.voter.node_id or self.voter.leadership is not self

    async def lead(self) -> None:
        """Send heartbeats while this node leads the term."""
        while not self.is_over:
            await self.begin_round()
            await self.voter.sleep(self.voter.options.heartbeat)

    async def begin_round(self) -> None:
        """Send the next round of heartbeats."""
        await self.voter.send_heartbeats(self.rounds.begin())
        await self.answer_clients()

    async def count_ack(self, ack: HeartbeatAck) -> None:
        """Count a follower's answer to a round."""
        self.rounds.record_answer(ack.src, ack.round)
        await self.answer_clients()

    async def answer_clients(self) -> None:
        """Answer the clients whose round a majority has answered."""
        if self.is_over or not self.rounds.confirm(self.is_majority):
            return
        for request in self.rounds.pop_confirmed_requests():
            await self.voter.reply(request, WhoLeadsOk(leader=self.voter.node_id, term=self.term))
        if self.rounds.waiting and self.rounds.is_idle:
            await self.begin_round()

    def is_majority(self, backers: set[str]) -> bool:
        """Return whether these voters are a majority, so that no other node can lead a newer term."""
        return len(backers) >= self.voter.quorum()

    async def answer_when_confirmed(self, request: Message) -> None:
        """Let a client wait for a round that begins after its question."""
        if not self.rounds.add_waiter(request):
            await self.voter.refuse(request)
        elif self.rounds.is_idle:  # Else the next round begins when this one is answered.
            await self.begin_round()

    async def refuse_all(self) -> None:
        """Refuse the clients that wait."""
        for request in self.rounds.pop_all_requests():
            await self.voter.refuse(request)


# Log replication (paper, 5.3 and 5.4).


MAX_CHOSEN_COMMANDS = 1_000
"""Commands per `Chosen` message. Without a bound, a restarted node would put its whole log into one."""


class Replica(Voter):
    """A server with a log. On disk: the log, besides the term and the vote. Indexes begin at 1.

    The paper's lastApplied is the slot of the store (state_machine.py).
    """

    options: "RaftLogOptions"

    async def start(self) -> None:
        """Restart with the log that was synced. How much of it is committed, only a leader can tell."""
        self.log: list[Entry] = list(self.store.scan("log/", Entry).values())
        self.synced_index = len(self.log)  # The log is on disk up to here.
        self.commit_index = 0
        self.noop_index = 0  # A leader's first entry of its term.
        self.next_index: dict[str, int] = {}
        self.match_index: dict[str, int] = {}
        self.reads: list[tuple[int, AskSlot]] = []  # Each with the round of heartbeats that it waits for.
        self.announced_leader: str | None = None  # What `tell_store` sent last.
        self.announcement_count = 0
        # Nodes that have a store but no voter. They get committed commands from the leader.
        self.learners = [node for node in self.placement["store"] if node not in self.placement["voter"]]
        await super().start()
        self.last_log = self.log_end()

    def log_end(self) -> LogEnd:
        """Return the term and the index of the last entry."""
        return self.term_at(len(self.log)), len(self.log)

    def term_at(self, index: int) -> int:
        """Return the term of an entry; 0 before the first one and after the last one."""
        return self.log[index - 1].term if 0 < index <= len(self.log) else 0

    def term_starts(self) -> list[tuple[int, int]]:
        """Return the index and the term of the first entry of each term in the log."""
        starts = []
        previous_term = 0
        for index, entry in enumerate(self.log, 1):
            if entry.term != previous_term:
                starts.append((index, entry.term))
            previous_term = entry.term
        return starts

    # The leader (figure 2, "Rules for Servers").

    def become_leader(self) -> None:
        """Initialise `next_index` and `match_index`, and append a no-op of this term (see `may_commit`)."""
        super().become_leader()
        self.next_index = dict.fromkeys(self.voters, len(self.log) + 1)
        self.match_index = dict.fromkeys(self.voters, 0)
        self.emit(LeadsWith(term=self.current_term, last=len(self.log), terms=self.term_starts()))
        self.append(len(self.log) + 1, Entry(self.current_term, NOOP))
        self.noop_index = len(self.log)
        self.reads = []
        self.spawn(self.replicate)

    async def on_submit(self, submit: Submit) -> None:
        """Append a client's command, unless it is in the log and not committed yet, and replicate it."""
        if self.state == LEADER and not self.is_pending(submit.command):
            self.append(len(self.log) + 1, Entry(self.current_term, submit.command))
            await self.replicate()

    def is_pending(self, command: Command) -> bool:
        """Return whether an entry that is not committed yet has this command: then it came twice."""
        return any(entry.command == command for entry in self.log[self.commit_index :])

    async def on_ask_slot(self, ask: AskSlot) -> None:
        """Let a read wait for the next round of heartbeats. It confirms all reads that came before it (thesis, 6.4)."""
        if self.state == LEADER:
            self.reads.append((self.leadership.rounds.current + 1, ask))

    async def answer_reads(self) -> None:
        """Tell stores which index their reads must wait for, once a majority has answered the round.

        A new leader has all committed entries, but its `commit_index` may be behind until its no-op is committed. A
        read that waited only for `commit_index` could then miss a finished write. So a read always waits at least for
        the no-op (6.4, step 1).
        """
        read_index = max(self.commit_index, self.noop_index)
        confirmed_reads = [ask for number, ask in self.reads if number <= self.leadership.rounds.confirmed]
        del self.reads[: len(confirmed_reads)]  # They are ordered by round.
        for ask in confirmed_reads:
            await self.reply(ask, SlotIs(client=ask.client, number=ask.number, slot=read_index))

    async def replicate(self) -> None:
        """Send new entries to all followers, then count the own disk."""
        if self.state != LEADER:
            return
        term = self.current_term
        last_index = len(self.log)  # Read before the sync: later entries may not be part of it.
        for node in self.peers:
            if self.next_index[node] <= len(self.log):
                await self.send_entries(node, term)
        await self.sync_entries()
        if self.state == LEADER and self.current_term == term:
            self.synced_index = max(self.synced_index, last_index)
            await self.advance_commit_index()

    async def send_heartbeats(self, number: int) -> None:  # noqa: ARG002 (`send_entries` knows the round)
        """Send AppendEntries to all followers, with entries if they lack some."""
        term = self.current_term
        leading = LeaderIs(leader=self.node_id, last=self.commit_index)
        await self.answer_reads()  # A leader without followers has nobody else to answer a round.
        for node in self.peers:
            await self.send_entries(node, term)
        await self.tell_store()
        for node in self.learners:
            await self.send(node, leading)

    async def send_entries(self, node: str, term: int) -> None:
        """Send AppendEntries, and assume that it arrives. A follower that lacks the entry before it refuses it."""
        if self.state != LEADER or self.current_term != term:
            return  # It stepped down while it sent to others.
        prev_log_index = self.next_index[node] - 1
        entries = self.log[prev_log_index : prev_log_index + self.options.batch]
        self.next_index[node] += len(entries)
        body = AppendEntries(
            term=term,
            round=self.leadership.rounds.current,
            prev_log=(self.term_at(prev_log_index), prev_log_index),
            entries=entries,
            leader_commit=self.commit_index,
        )
        await self.send(node, body)

    async def on_appended(self, appended: Appended) -> None:
        """Update `match_index` and `next_index`. If the logs differ, go back and send earlier entries too."""
        await self.on_heartbeat_ack(appended)
        if self.state != LEADER or appended.term != self.current_term:
            return
        await self.answer_reads()
        node = appended.src
        assert self.match_index[node] < self.next_index[node], "what a follower has is not sent again"
        if appended.success:
            self.next_index[node] = max(self.next_index[node], appended.index + 1)
            self.match_index[node] = max(self.match_index[node], appended.index)
            if appended.index > self.commit_index:
                await self.advance_commit_index()
        elif appended.index < self.match_index[node]:
            # The follower denies entries that it has confirmed. Either this refusal is old, or its disk lost them. In
            # the second case it would refuse the next message too, so sending one at once would loop without a pause.
            return
        else:
            # Continue after the index that the follower names, but never move forward because of a refusal.
            self.next_index[node] = min(self.next_index[node] - 1, appended.index) + 1
        if self.state == LEADER and self.next_index[node] <= len(self.log):
            await self.send_entries(node, self.current_term)

    async def advance_commit_index(self) -> None:
        """Commit what a majority has on disk (figure 2: "If there exists an N such that N > commitIndex...").

        If five nodes have the log up to 9, 7, 7, 4 and 2, the third highest index, 7, is on a majority.
        """
        durable_indexes = [self.synced_index] + [self.match_index[node] for node in self.peers]
        index = sorted(durable_indexes, reverse=True)[self.quorum() - 1]
        if index > self.commit_index and self.may_commit(index):
            await self.commit(index)

    def may_commit(self, index: int) -> bool:
        """Return whether this entry is committed if a majority has it: only if it is of the current term (5.4.2).

        A majority may have an entry of an earlier term, and a later leader can still overwrite it (figure 8). So a
        leader commits an entry of its own term, and with it all entries before. The no-op in `become_leader` makes sure
        that there is one.
        """
        return self.term_at(index) == self.current_term

    # AppendEntries (figure 2, "Receiver implementation").

    async def on_append_entries(self, append: AppendEntries) -> None:
        """Append the leader's entries if the logs agree up to `prev_log`. They are on disk before the answer."""
        self.enter_term(append.term)
        prev_log_term, prev_log_index = append.prev_log
        if append.term < self.current_term:  # Step 1.
            # Round 0 confirms nothing: a round of an earlier term must not count in this one (see `on_heartbeat`).
            await self.reject(append, round_=0)
            return
        self.follow(append.src)
        if not self.has_entry(prev_log_index, prev_log_term):  # Step 2.
            await self.reject(append, round_=append.round)
            return
        self.replace_conflicts(prev_log_index, append.entries)  # Steps 3 and 4.
        await self.sync_entries()
        last_new_index = prev_log_index + len(append.entries)
        # Step 5. Entries after `last_new_index` were not compared with the leader's, and may be from an old term.
        await self.commit(min(append.leader_commit, last_new_index))
        await self.tell_store()
        await self.reply(append, Appended(term=append.term, round=append.round, success=True, index=last_new_index))

    async def reject(self, append: AppendEntries, round_: int) -> None:
        """Reply false, with the last index at which the logs may agree. The term is on disk before the answer.

        The entry at `prev_log_index` is missing or different, so the logs agree at most up to the one before it. If
        this log is shorter than that, naming its end lets the leader skip the whole gap at once.
        """
        _, prev_log_index = append.prev_log
        index = min(len(self.log), prev_log_index - 1)
        rejection = Appended(term=self.current_term, round=round_, success=False, index=index)
        await self.sync_entries()
        await self.tell_store()
        await self.reply(append, rejection)

    def has_entry(self, index: int, term: int) -> bool:
        """Return whether the log has an entry of this term at this index. Every log has index 0, with term 0."""
        return index <= len(self.log) and self.term_at(index) == term

    def replace_conflicts(self, prev_log_index: int, entries: list[Entry]) -> None:
        """Append entries that are missing here. At the first one with another term, first delete it and all after it.

        Entries that agree stay, also later ones: this message may be old, and newer ones may have come before it.
        """
        for index, entry in enumerate(entries, prev_log_index + 1):
            if self.term_at(index) != entry.term:
                for stale in range(index, len(self.log) + 1):
                    self.store.delete(log_key(stale))
                del self.log[index - 1 :]
                self.synced_index = min(self.synced_index, index - 1)
                self.append(index, entry)

    def append(self, index: int, entry: Entry) -> None:
        """Append an entry. It is on disk with the next sync."""
        before = self.term_at(index - 1)
        self.log.append(entry)
        self.last_log = self.log_end()
        self.store.put(log_key(index), entry)
        self.emit(EntryAppended(index=index, term=entry.term, before=before, command=entry.command), durable=True)

    async def sync_entries(self) -> None:
        """Put new entries and the term on disk. The leader counts only entries that no crash can undo."""
        await self.store.sync("append")

    async def commit(self, index: int) -> None:
        """Advance `commit_index`, and give the new committed entries to the store on this node.

        A leader also gives them to stores on nodes without a voter.
        """
        newly_committed = range(self.commit_index + 1, index + 1)
        self.commit_index = max(self.commit_index, index)
        for slot in newly_committed:
            self.emit(Committed(index=slot, term=self.term_at(slot), by=self.current_term))
        commands = [(slot, self.log[slot - 1].command) for slot in newly_committed]
        for first in range(0, len(commands), MAX_CHOSEN_COMMANDS):
            chosen = Chosen(commands=commands[first : first + MAX_CHOSEN_COMMANDS])
            stores = [self.node_id] if self.node_id in self.placement["store"] else []
            if self.state == LEADER:
                stores += self.learners
            for node in stores:
                await self.send(node, chosen)

    # The store on this node.

    def step_down(self, why: str) -> None:
        """Become a follower, and tell the store that no leader is known."""
        super().step_down(why)
        self.spawn(self.tell_store)

    async def tell_store(self) -> None:
        """Tell the store on this node who leads: it sends commands there."""
        leader = self.leader
        if self.announced_leader != leader and self.node_id in self.placement["store"]:
            self.announcement_count += 1
            await self.send(self.node_id, LeaderIs(leader=leader or "", last=0, number=self.announcement_count))
            # Note it after the send. While this task stalls, the next heartbeat must announce the leader in its place.
            self.announced_leader = leader


def log_key(index: int) -> str:
    """Return the key of an entry in the store, which keeps the order of indexes."""
    return f"log/{index:012}"


class ReplicatedStore(ReadIndexStore):
    """The store above this log, which has the commands on disk already, and has reported them as committed."""

    def save_chosen(self, slot: int, command: Command) -> None:
        """Do nothing: after a restart, the voter on this node commits its log again from the first entry on."""

    async def apply_chosen(self) -> None:
        """Apply chosen commands, then forget them. Only a store without a voter would ask for them again."""
        await super().apply_chosen()
        if all(node in self.placement["voter"] for node in self.placement["store"]):
            self.chosen = {slot: command for slot, command in self.chosen.items() if slot > self.machine.slot}


# The two patterns: options, checks, and what else a run needs to know.


class VoterOptions(Options, frozen=True):
    """Timers of the election, and two additions that protect a working leader."""

    heartbeat: Interval = 0.02
    """Time between heartbeats of the leader."""
    election_timeout_min: Timeout = 0.1
    """Shortest time without a heartbeat until a node starts an election. Use 10 to 20 message delays."""
    election_timeout_max: Timeout = 0.2
    """Longest such time. Each node chooses a random time in between."""
    pre_vote: bool = True
    """A node asks whether a majority would vote for it before it starts an election (thesis, 9.6)."""
    check_quorum: bool = True
    """A leader without answers from a majority steps down. Nodes with a leader do not vote (6.2, 4.2.3)."""
    request_timeout: Timeout = 0.2
    """How long a node waits for the answer to a request that it forwards."""

    def log_end(self, voter: str) -> LogEnd:  # noqa: ARG002 (it is the same for all)
        """Return the end of the log that a voter starts with: an empty one. `RaftOptions` overrides this."""
        return 0, 0


class RaftOptions(VoterOptions, frozen=True):
    """Timers and additions of Raft, and a replacement for the log, which this pattern does not have."""

    behind: tuple[str, ...] = ()
    """Nodes whose log lacks an entry that all others have. The others do not vote for them (3.6.1)."""

    def log_end(self, voter: str) -> LogEnd:
        """Return the end of a voter's log: one entry less for nodes in `behind`."""
        return (0, 0) if voter in self.behind else (0, 1)


RAFT_ELECTION = Pattern(
    name="raft-election",
    summary="Raft's leader election without a log, with pre-vote and check-quorum",
    roles={"voter": Voter, "executor": Executor, "resource": Resource},
    dedicated_role="resource",
    colocated_with={"executor": "voter"},
    workloads=("leadership", "fenced-work"),
    checks=(
        "election-safety",
        "one-vote-a-term",
        "terms-grow",
        "quorum-backed",
        "leader-completeness",
        "one-effective-leader",
        "minority-silent",
        "leader-in-the-end",
        "leader-agreed",
    ),
    options=RaftOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    election_messages=("request_pre_vote", "pre_vote", "request_vote", "vote"),
    grace=1.0,
    broken=Variants("chaosctl.patterns.consensus.raft_broken:ELECTION_BROKEN"),
    sometimes=("became_leader", "stepped_down", "vote_split"),
    quorum=majority,
    quorum_role="voter",
    serving_role="voter",
)


class RaftLogOptions(VoterOptions, frozen=True):
    """Timers of the election and the store."""

    retry: Timeout = 0.05
    """Time until a command is submitted again."""
    request_timeout: Timeout = 0.4
    """Time until a node gives up a command."""
    batch: Annotated[int, msgspec.Meta(ge=1)] = 200
    """Maximum number of log entries in a message."""
    snapshot: int = 0
    """Number of log entries after which the store saves its state. 0 means never."""


RAFT = Pattern(
    name="raft",
    summary="A key-value store on a log that Raft replicates",
    roles={"voter": Replica, "store": ReplicatedStore},
    workloads=("key-value",),
    checks=(
        "linearizable",
        "log-matching",
        "log-agreement",
        "leader-completeness",
        "election-safety",
        "one-vote-a-term",
        "terms-grow",
        "quorum-backed",
    ),
    options=RaftLogOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    election_messages=("request_pre_vote", "pre_vote", "request_vote", "vote"),
    grace=1.5,
    broken=Variants("chaosctl.patterns.consensus.raft_broken:RAFT_BROKEN"),
    sometimes=("became_leader", "stepped_down"),
    quorum=majority,
    quorum_role="voter",
    serving_role="store",
)
