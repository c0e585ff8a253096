"""Multi-Paxos: Paxos chooses the command of every slot of a log, and one leader proposes them all.

Every slot is decided by Paxos of its own (paxos.py). Phase 1 does not depend on the value, so a leader runs it once for
all slots that are still open. From then on a command needs only phase 2: one round of messages. The promises tell a new
leader what was accepted in each slot. It proposes that again, because it may be chosen, and fills the holes with
no-ops. New commands come after all of this. Two nodes that both think they lead are safe: their ballots differ, and
acceptors accept only the higher one.

Leslie Lamport, "Paxos Made Simple" (2001), section 3, called "the paper" here. The learner is the store in
state_machine.py. Messages may be lost, late, doubled or out of order, and a node comes back from a crash with what it
synced. The log grows while a majority of the acceptors and a leader can reach each other in time. Membership is fixed.

With the option `lease`, a leader can answer reads without the log. Only such reads depend on clocks: they are
linearizable while the speed of each clock is within `drift` of true time.
"""

from functools import partial

import msgspec

from chaosctl.node.messages import Message
from chaosctl.node.pattern import Duration, Interval, Pattern, Rate, Timeout, Variants, majority
from chaosctl.node.role import Role
from chaosctl.patterns.key_value import Read
from chaosctl.patterns.leadership import BecameLeader, SteppedDown
from chaosctl.patterns.paxos import NO_BALLOT, Ballot, FlexibleQuorums, Promised, ProposalAccepted, Proposed
from chaosctl.patterns.state_machine import (
    NOOP,
    Applied,
    AskSlot,
    Chosen,
    Command,
    LeaderIs,
    LogStore,
    ReadIndexStore,
    SlotIs,
    Snapshotted,
    Submit,
)

# Messages: the two phases, then the leader's heartbeat and its lease.


Slots = dict[int, tuple[Ballot, Command]]
"""The accepted command of each slot, with its ballot."""


class PrepareLog(Message):
    """Phase 1(a) for all slots from `first` on."""

    ballot: Ballot
    first: int


class PromiseLog(Message):
    """Phase 1(b): I promise. `accepted`: what I accepted from `first` on, as slot, ballot and command.

    Slots up to `snapshot_slot` are chosen, and I have deleted them.
    """

    ballot: Ballot
    accepted: list[tuple[int, Ballot, Command]]
    snapshot_slot: int = msgspec.field(name="cut", default=0)


class AcceptSlot(Message):
    """Phase 2(a) for one slot."""

    ballot: Ballot
    slot: int
    command: Command


class AcceptedSlot(Message):
    """Phase 2(b): I have accepted this slot's command."""

    ballot: Ballot
    slot: int


class RefusedLog(Message):
    """I have promised a higher ballot."""

    promised: Ballot


class Leading(Message):
    """The leader's heartbeat. `last`: the last slot that it proposed."""

    ballot: Ballot
    last: int


class AskLease(Message):
    """The leader asks an acceptor to promise no other node's ballot for a while. `number` counts these requests."""

    ballot: Ballot
    number: int


class LeaseGranted(Message):
    """I promise no other node's ballot until this lease ends."""

    ballot: Ballot
    number: int


# The proposer, which may lead (paper, 2.2 and 3).


FOLLOWER, PREPARING, LEADER = "follower", "preparing", "leader"


class LogProposer(Role["MultiPaxosOptions"]):
    """Proposes commands while it leads. On disk: the last round that it used.

    Ballots decide who leads. If a node hears no leader for a random time, it begins phase 1 with a higher ballot.
    `chosen_up_to`: all slots up to this one are chosen. `last`: the last slot proposed. `read_slot`: the last slot that
    is chosen or, when this node became leader, might have been.
    """

    async def start(self) -> None:
        """Restart as a follower, with the last round that was synced."""
        self.round = self.store.get("round", int, 0)
        self.state = FOLLOWER
        self.ballot = NO_BALLOT
        self.leader = ""
        self.highest_ballot = NO_BALLOT
        self.chosen_up_to = self.last = self.read_slot = 0
        self.promises: dict[str, Slots] = {}
        self.proposed: dict[int, Command] = {}
        self.accepted_by: dict[int, set[str]] = {}
        self.reset_election_timer()
        self.spawn(self.run_election_timer)

    def reset_election_timer(self) -> None:
        """Choose a new random timeout."""
        timeout = self.random.uniform(self.options.election_timeout_min, self.options.election_timeout_max)
        self.deadline = self.now() + timeout

    async def run_election_timer(self) -> None:
        """Begin phase 1 when no leader was heard in time. A leader hears its own heartbeats."""
        while True:
            while 0 < (left := self.deadline - self.now()) <= self.options.election_timeout_max:
                await self.sleep(left + 0.001)
            await self.prepare()

    async def send_heartbeats(self, ballot: Ballot) -> None:
        """Send heartbeats while this node leads under this ballot."""
        while self.leads(ballot):
            await self.send_heartbeat(ballot)
            await self.sleep(self.options.heartbeat)

    def leads(self, ballot: Ballot) -> bool:
        """Return whether this node leads, and under this ballot."""
        return self.state == LEADER and self.ballot == ballot

    async def send_heartbeat(self, ballot: Ballot) -> None:
        """Tell all nodes who leads, ask for the lease, and repeat proposals that are not chosen yet.

        Sending takes time, and this node may begin a new ballot meanwhile. So the ballot is an argument: a proposal of
        the old ballot must not go out under the new one.
        """
        leading = Leading(ballot=ballot, last=self.last)
        proposed = dict(self.proposed)
        if self.options.lease:
            await self.tell_acceptors(AskLease(ballot=ballot, number=self.lease.ask(self.now())))
        for node in self.placement["proposer"]:
            await self.send(node, leading)
        for node in self.placement["store"]:
            if node not in self.placement["proposer"]:  # Else the proposer beside it tells it.
                await self.send(node, LeaderIs(leader=self.node_id, last=leading.last))
        for slot, command in proposed.items():
            accept = AcceptSlot(ballot=ballot, slot=slot, command=command)
            for acceptor in self.placement["acceptor"]:
                if self.leads(ballot) and acceptor not in self.accepted_by.get(slot, self.nodes):
                    await self.send(acceptor, accept)

    # Phase 1, for all open slots at once.

    async def prepare(self) -> None:
        """Phase 1(a): begin a ballot above all that this node knows. Its round is on disk before it is used."""
        self.reset_election_timer()
        self.step_down("stands again")
        self.round = max(self.round, self.highest_ballot[0]) + 1
        self.state = PREPARING
        self.promises = {}
        self.ballot = (self.round, self.node_id)
        self.store.put("round", self.round)
        prepare = PrepareLog(ballot=self.ballot, first=self.chosen_up_to + 1)
        await self.store.sync("round")
        await self.tell_acceptors(prepare)

    async def on_promise_log(self, promise: PromiseLog) -> None:
        """Become leader once a majority has promised this ballot."""
        self.chosen_up_to = max(self.chosen_up_to, promise.snapshot_slot)
        if self.state == PREPARING and promise.ballot == self.ballot:
            self.promises[promise.src] = {slot: (ballot, command) for slot, ballot, command in promise.accepted}
            if len(self.promises) >= self.phase_1_quorum():
                await self.become_leader()

    async def become_leader(self) -> None:
        """Propose again what the promises report, and no-ops for the slots in between. Then take new commands."""
        ballot = self.ballot
        self.state = LEADER
        self.leader = self.node_id
        self.proposed = {}
        self.accepted_by = {}
        self.emit(BecameLeader(term=self.term(ballot), votes=sorted(self.promises)))
        reported = self.highest_accepted()
        self.last = self.read_slot = max([self.chosen_up_to, *reported])
        self.lease = self.new_lease()
        for slot in range(self.chosen_up_to + 1, self.last + 1):
            await self.propose(ballot, slot, reported[slot][1] if slot in reported else NOOP)
        await self.tell_store()
        self.spawn(partial(self.send_heartbeats, ballot))

    def highest_accepted(self) -> Slots:
        """Return the proposal with the highest ballot that the promises report for each slot."""
        highest: Slots = {}
        for accepted in self.promises.values():
            for slot, entry in accepted.items():
                if slot not in highest or entry[0] > highest[slot][0]:
                    highest[slot] = entry
        return highest

    # Phase 2, slot by slot.

    async def on_submit(self, submit: Submit) -> None:
        """Propose a command for the next free slot, unless it is proposed already."""
        if self.state == LEADER and submit.command not in self.proposed.values():
            self.last += 1
            await self.propose(self.ballot, self.last, submit.command)

    async def propose(self, ballot: Ballot, slot: int, command: Command) -> None:
        """Phase 2(a), if this node still leads under this ballot."""
        if self.leads(ballot):
            self.proposed[slot] = command
            self.accepted_by[slot] = set()
            self.emit(Proposed(slot=slot, ballot=ballot, value=command))
            await self.tell_acceptors(AcceptSlot(ballot=ballot, slot=slot, command=command))

    async def on_accepted_slot(self, accepted: AcceptedSlot) -> None:
        """Tell every store once a majority has accepted the slot under this ballot: its command is chosen."""
        if self.state != LEADER or accepted.ballot != self.ballot or accepted.slot not in self.accepted_by:
            return
        assert accepted.slot in self.proposed, "acceptors accept only what this node proposed"
        self.accepted_by[accepted.slot].add(accepted.src)
        if len(self.accepted_by[accepted.slot]) >= self.phase_2_quorum():
            del self.accepted_by[accepted.slot]
            self.read_slot = max(self.read_slot, accepted.slot)
            chosen = Chosen(commands=[(accepted.slot, self.proposed.pop(accepted.slot))])
            for node in self.placement["store"]:
                await self.send(node, chosen)

    # The lease, and readers.

    def new_lease(self) -> "MasterLease":
        """Return a lease that no acceptor has granted yet."""
        needed = len(self.placement["acceptor"]) - self.phase_1_quorum() + 1
        return MasterLease(needed, self.options.lease * (1 - self.options.drift))

    async def on_lease_granted(self, granted: LeaseGranted) -> None:
        """Count an acceptor that granted the lease under this ballot."""
        if self.state == LEADER and granted.ballot == self.ballot:
            self.lease.grant(granted.src, granted.number)

    async def on_ask_slot(self, ask: AskSlot) -> None:
        """Tell a store which slot a read must wait for. Without a lease, do not answer: the store asks again."""
        if self.holds_lease():
            await self.reply(ask, SlotIs(client=ask.client, number=ask.number, slot=self.read_slot))

    def holds_lease(self) -> bool:
        """Return whether this node leads, and no other node can lead now."""
        return self.state == LEADER and self.lease.is_valid(self.now())

    # Following another leader.

    async def on_refused_log(self, refused: RefusedLog) -> None:
        """Step down because of a higher ballot, and begin phase 1 again after a timeout."""
        self.highest_ballot = max(self.highest_ballot, refused.promised)
        if refused.promised > self.ballot and self.state != FOLLOWER:
            self.step_down("refused")
            self.reset_election_timer()

    async def on_leading(self, leading: Leading) -> None:
        """Follow the leader, unless this node has seen a higher ballot.

        With leases, a candidate does not count its own ballot. Acceptors that granted a lease will not promise that
        ballot, so refusing the leader would only depose it, again and again.
        """
        counts_own = self.state == LEADER or not self.options.lease
        highest = max(self.highest_ballot, self.ballot) if counts_own else self.highest_ballot
        if leading.ballot < highest:
            await self.reply(leading, RefusedLog(promised=highest))
            return
        self.highest_ballot = leading.ballot
        if leading.ballot != self.ballot:
            self.step_down("another leads")
        self.leader = leading.src
        self.last = max(self.last, leading.last)
        self.reset_election_timer()
        await self.tell_store()

    def step_down(self, why: str) -> None:
        """Stop leading. The new leader is not known yet."""
        if self.state == LEADER:
            self.emit(SteppedDown(term=self.term(self.ballot), why=why))
        self.state, self.leader = FOLLOWER, ""

    async def on_applied(self, applied: Applied) -> None:
        """Learn from the store beside this role which slots are applied. They need no phase 1."""
        self.chosen_up_to = max(self.chosen_up_to, applied.slot)

    async def tell_store(self) -> None:
        """Tell the store beside this role who leads."""
        if self.node_id in self.placement["store"]:
            # A leader tells its own store of later slots when they are chosen.
            last = self.chosen_up_to if self.leader == self.node_id else self.last
            await self.send(self.node_id, LeaderIs(leader=self.leader, last=last))

    async def tell_acceptors(self, body: Message) -> None:
        """Send a message to every acceptor."""
        for acceptor in self.placement["acceptor"]:
            await self.send(acceptor, body)

    def phase_1_quorum(self) -> int:
        """Return how many acceptors must promise before a node leads."""
        return self.options.promises_of(self.placement["acceptor"])

    def phase_2_quorum(self) -> int:
        """Return how many acceptors choose a command by accepting it under one ballot."""
        return self.options.acceptances_of(self.placement["acceptor"])

    def term(self, ballot: Ballot) -> int:
        """Return a ballot as one number, for events. Higher ballots have higher numbers."""
        return ballot[0] * len(self.nodes) + self.nodes.index(ballot[1])


# The acceptor (paper, 2.2).


SLOT = "accepted/"


class LogAcceptor(Role["MultiPaxosOptions"]):
    """Promises ballots, for all slots at once, and accepts commands. Both are on disk before it answers.

    A lease is a promise to promise nothing to other nodes for a while. It is not on disk: after a crash, an acceptor
    that promised anything before behaves as if it had just granted one.
    """

    async def start(self) -> None:
        """Restart with what was synced."""
        self.promised = self.store.get("promised", Ballot, NO_BALLOT)
        self.snapshot_slot = self.store.get("cut", int, 0)
        self.lease_holder = ""
        self.leased_until = self.now() + self.lease_duration() if self.promised > NO_BALLOT else 0.0
        entries = self.store.scan(SLOT, tuple[Ballot, Command])
        self.accepted: Slots = {int(key.removeprefix(SLOT)): entry for key, entry in entries.items()}

    async def on_prepare_log(self, prepare: PrepareLog) -> None:
        """Phase 1(b): promise, and report what was accepted. Refuse while another node has the lease."""
        is_leased = self.now() < self.leased_until and self.lease_holder != prepare.src
        if prepare.ballot < self.promised or is_leased:
            await self.reply(prepare, RefusedLog(promised=self.promised))
            return
        self.promise(prepare.ballot)
        accepted = [(slot, *entry) for slot, entry in self.accepted.items() if slot >= prepare.first]
        snapshot_slot = self.snapshot_slot
        await self.store.sync("promise")
        await self.reply(prepare, PromiseLog(ballot=prepare.ballot, accepted=accepted, snapshot_slot=snapshot_slot))

    async def on_accept_slot(self, accept: AcceptSlot) -> None:
        """Phase 2(b): accept a command unless a higher ballot is promised."""
        if accept.ballot < self.promised:
            await self.reply(accept, RefusedLog(promised=self.promised))
            return
        self.promise(accept.ballot)
        self.accepted[accept.slot] = (accept.ballot, accept.command)
        self.store.put(f"{SLOT}{accept.slot}", (accept.ballot, accept.command))
        accepted = ProposalAccepted(slot=accept.slot, ballot=accept.ballot, value=accept.command)
        self.emit(accepted, durable=True)
        await self.store.sync("accept")
        await self.reply(accept, AcceptedSlot(ballot=accept.ballot, slot=accept.slot))

    async def on_ask_lease(self, ask: AskLease) -> None:
        """Grant a lease to the leader whose ballot is promised. It begins now, by this node's clock."""
        if ask.ballot == self.promised:
            self.lease_holder, self.leased_until = ask.src, self.now() + self.lease_duration()
            await self.store.sync("lease")  # Without a promise on disk, it would forget the lease in a crash.
            await self.reply(ask, LeaseGranted(ballot=ask.ballot, number=ask.number))

    def lease_duration(self) -> float:
        """Return for how long this acceptor keeps a lease: long enough even if its clock runs fast."""
        return self.options.lease * (1 + self.options.drift)

    async def on_snapshotted(self, news: Snapshotted) -> None:
        """Delete slots that are in a snapshot on this node. Promises tell a new leader that they are chosen."""
        for slot in [slot for slot in self.accepted if slot <= news.slot]:
            del self.accepted[slot]
            self.store.delete(f"{SLOT}{slot}")
        self.snapshot_slot = max(self.snapshot_slot, news.slot)
        self.store.put("cut", self.snapshot_slot)

    def promise(self, ballot: Ballot) -> None:
        """Accept nothing below this ballot any more. The caller syncs this before it answers."""
        if ballot > self.promised:
            self.promised = ballot
            self.store.put("promised", ballot)
            self.emit(Promised(ballot=ballot, slot=msgspec.UNSET), durable=True)  # For all slots.


# Reads by the leader's lease.


class MasterLease:
    """A leader's lease: until it ends, no other node can lead, so the leader knows the end of the log without a round.

    `needed` acceptors must grant it, so many that every quorum of phase 1 has one of them. `duration` is in seconds.
    The leader counts from before it asked, and less than `lease`; an acceptor from when it grants, and more (C. Gray,
    D. Cheriton, "Leases", 1989, section 3.1; T. Chandra, R. Griesemer, J. Redstone, "Paxos Made Live", 2007, section
    5.2).
    """

    def __init__(self, needed: int, duration: float) -> None:
        self._needed, self._duration = needed, duration
        self._asked: dict[int, float] = {}
        self._granted: dict[str, float] = {}
        self.number = 0

    def ask(self, now: float) -> int:
        """Note a request that is sent now, and return its number."""
        self._asked = {number: at for number, at in self._asked.items() if now < at + self._duration}
        self.number += 1
        self._asked[self.number] = now
        return self.number

    def grant(self, acceptor: str, number: int) -> None:
        """Count a grant. It begins when it was requested."""
        if number in self._asked:
            self._granted[acceptor] = max(self._granted.get(acceptor, 0.0), self._asked[number])

    def is_valid(self, now: float) -> bool:
        """Return whether the lease has not ended: no other node can lead."""
        latest = sorted(self._granted.values(), reverse=True)
        return len(latest) >= self._needed and now < latest[self._needed - 1] + self._duration


class LeasedStore(ReadIndexStore):
    """A store that reads with the help of the leader's lease (option `lease`), or else through the log.

    With a lease, the leader names the slot at once. If it holds none, a read waits for one; it does not use the log
    instead.
    """

    options: "MultiPaxosOptions"

    async def on_read(self, read: Read) -> None:
        """Ask the leader for a slot, or put the read into the log."""
        await (super().on_read(read) if self.options.lease else LogStore.on_read(self, read))


# The pattern: options, checks, and what else a run needs to know.


class MultiPaxosOptions(FlexibleQuorums, frozen=True):
    """Timers, quorums, snapshots and leases."""

    heartbeat: Interval = 0.02
    """Time between messages of the leader."""
    election_timeout_min: Timeout = 0.1
    """Shortest time without such a message until a node tries to lead."""
    election_timeout_max: Timeout = 0.2
    """Longest such time. Each node chooses a random time in between."""
    retry: Timeout = 0.05
    """Time until a command is submitted again."""
    request_timeout: Timeout = 0.4
    """Time until a node gives up a command."""
    snapshot: int = 0
    """Number of log entries after which a node saves its state and deletes them. 0 means never."""
    lease: Duration = 0.0
    """How long the leader answers reads alone after a majority has confirmed it. 0 means never."""
    drift: Rate = 0.1
    """With a lease: how much faster or slower clocks may run. 0.1 means one second in ten."""


MULTI_PAXOS = Pattern(
    name="multi-paxos",
    summary="A key-value store on a log that Multi-Paxos replicates, with a stable leader",
    roles={"acceptor": LogAcceptor, "proposer": LogProposer, "store": LeasedStore},
    workloads=("key-value",),
    checks=("linearizable", "agreement", "promise-kept", "one-value-a-ballot", "election-safety", "log-agreement"),
    options=MultiPaxosOptions,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    grace=1.5,
    broken=Variants("chaosctl.patterns.multi_paxos_broken:BROKEN"),
    sometimes=("became_leader", "stepped_down"),
    quorum=majority,
    quorum_role="acceptor",
    serving_role="store",
)
