"""What an operator does to a Raft cluster: add a node, remove one, and hand over the lead.

The members change by one node at a time (thesis, 4.1). A majority of the old members then always shares a node with a
majority of the new ones, so no term has two leaders. The new members are an entry of the log, and each node goes by the
last such entry that it has, committed or not.

    operator --"add"--> any node --ConfChange--> leader: lets the node catch up, appends the entry, and commits it

The node that gets the command repeats it until a leader has answered, so the command outlives an election. A leader
that is to be removed first hands over the lead (4.2.2), and its successor removes it.

    operator --"campaign"--> follower --TransferLeader--> leader: sends its log --TimeoutNow--> follower

`Member` adds all this to the `Replica` of raft.py. raft_election.py cites "the thesis".
"""

import dataclasses

from msgspec.structs import replace

from chaosctl.node.event import Event
from chaosctl.node.messages import Message, RpcError
from chaosctl.node.pattern import AlwaysResponding
from chaosctl.patterns.consensus.raft import RAFT, Appended, Entry, Replica
from chaosctl.patterns.consensus.state_machine import NOOP, Submit
from chaosctl.patterns.elections.raft_election import LEADER, RequestVote

# Messages.


class ConfChange(Message):
    """AddServer or RemoveServer RPC (figure 4.1): whoever leads, make this node a member, or no member."""

    subject: str
    is_member: bool

    is_periodic = True


class ConfChangeOk(Message):
    """That change is committed, or can never be. Do not repeat it."""

    subject: str
    is_member: bool


class TransferLeader(Message):
    """Let me lead."""

    caption = "transfer leadership"


class TransferLeaderOk(Message):
    """I will, as soon as you have my whole log."""


class TimeoutNow(Message):
    """You have my whole log: start an election at once (3.10)."""

    term: int

    caption = "timeout now"


# Events.


class MembersChanged(Event):
    """From now on, a node counts its majorities among these members."""

    members: list[str]


class MembersCommitted(Event):
    """A leader knows that the entry with these members is committed."""

    index: int
    members: list[str]


class ChangeStalled(Event):
    """Why a leader has not finished the change of this node."""

    subject: str
    why: str


class HandoverFailed(Event):
    """The chosen node does not get the lead."""

    subject: str
    why: str

    caption = "aborts leadership transfer to {subject}, which {why}"
    is_milestone = True


class Member(Replica):
    """A replica whose `voters` follow its log. A leader's `peers` also have the nodes that are catching up."""

    async def start(self) -> None:
        """Restart with the members of the log that was synced. An operator's commands do not survive a crash."""
        await super().start()
        self.members_index = 0  # Of the last entry with members.
        self.orders: dict[str, ConfChange] = {}  # The unanswered commands of an operator, by their subject.
        self.successor: str | None = None  # The node to which this leader is handing over.
        self.handover_term = 0  # The term for which a leader has asked this node to campaign.
        if self.log or self.options.spares:
            self.read_members()

    operator_commands = {"campaign": {}, "add": {"node": ()}, "remove": {"node": ()}}

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:
        """Obey an operator: `campaign` makes this node lead. `add` and `remove` change whether `node` is a member."""
        if command == "campaign":
            await self.campaign()
        else:
            await self.repeat_until_answered(ConfChange(subject=arguments["node"], is_member=command == "add"))

    # Who the members are (4.1).

    def read_members(self) -> None:
        """Go by the last members in the log, or else by the first ones."""
        self.members_index = 0
        self.voters = tuple(node for node in self.placement["voter"] if node not in self.options.spares)
        for index, entry in enumerate(self.log, 1):
            if members := members_in(entry):
                self.members_index, self.voters = index, tuple(members)
        self.peers = [node for node in self.voters if node != self.node_id]
        self.emit(MembersChanged(members=list(self.voters)))

    def append(self, index: int, entry: Entry) -> None:
        """Append an entry, which may have new members, or may replace an entry that had some."""
        super().append(index, entry)
        if members_in(entry) or index <= self.members_index:
            self.read_members()

    async def commit(self, index: int) -> None:
        """Commit entries. As the leader, report those that change the members."""
        if self.state == LEADER and self.commit_index < self.members_index:
            for slot in range(self.commit_index + 1, index + 1):
                if members := members_in(self.log[slot - 1]):
                    self.emit(MembersCommitted(index=slot, members=members))
        await super().commit(index)

    def become_leader(self) -> None:
        """Begin to lead. Any node may become a member during this term, so each needs its two indexes."""
        super().become_leader()
        for node in self.placement["voter"]:
            self.next_index.setdefault(node, len(self.log))
            self.match_index.setdefault(node, 0)

    def step_down(self, why: str) -> None:
        """Become a follower, which hands nothing over, and asks only members for their votes."""
        super().step_down(why)
        self.successor = None
        self.peers = [node for node in self.voters if node != self.node_id]

    # Nodes that are no members must not disturb the others (4.2.3).

    async def start_election(self) -> None:
        """Start an election, but only as a member."""
        if self.node_id in self.voters:
            await super().start_election()

    async def on_request_vote(self, request: RequestVote) -> None:
        """Ignore a node that has missed its own removal, even its term. A new member would have a newer log."""
        if request.src in self.voters or self.is_up_to_date(request):
            await super().on_request_vote(request)

    # Adding and removing (figure 4.1).

    async def repeat_until_answered(self, change: ConfChange) -> None:
        """Send a change to whoever leads. A later command about the same node replaces this one."""
        self.orders[change.subject] = change
        while self.orders.get(change.subject) is change:
            for node in self.placement["voter"]:
                await self.send(node, change)
            await self.sleep(self.options.retry_interval)

    async def on_conf_change_ok(self, answer: ConfChangeOk) -> None:
        """Stop repeating a change."""
        order = self.orders.get(answer.subject)
        if order and order.is_member == answer.is_member:
            del self.orders[answer.subject]

    async def on_conf_change(self, change: ConfChange) -> None:
        """As the leader, take the next step of a change. Its sender repeats it until all steps are done."""
        if self.state != LEADER or self.successor:
            return
        node = change.subject
        is_in_log = (node in self.voters) == change.is_member
        if not self.may_change_members():
            self.report(node, "no majority has stored it" if is_in_log else "an earlier entry was not committed")
        elif is_in_log:
            await self.finish(change, "it was a member already" if change.is_member else "it was not a member")
        elif self.voters == (node,):
            await self.finish(change, "it is the last member")
        elif node == self.node_id:
            self.report(node, "the leadership transfer failed")
            others = [voter for voter in self.voters if voter != node]
            self.random.shuffle(others)  # Among equals, another try should not choose the same dead node.
            await self.hand_over(max(others, key=self.match_index.__getitem__))
        elif change.is_member and not self.has_caught_up(node):
            self.report(node, "it did not catch up with the log")
            await self.begin_catch_up(node)
        else:
            await self.append_members(change)

    def may_change_members(self) -> bool:
        """Return whether the last change is committed, and an entry of this term too.

        Without the second rule, two leaders can each change the same members in another way, and the two results need
        not share a majority (D. Ongaro, "bug in single-server membership changes", raft-dev, 2015).
        """
        return self.commit_index >= max(self.members_index, self.noop_index)

    async def begin_catch_up(self, node: str) -> None:
        """Send a node the log before it votes, so that no commit has to wait for that (4.2.1)."""
        if node not in self.peers:
            self.peers = [*self.peers, node]
            self.next_index[node], self.match_index[node] = len(self.log) + 1, 0
            await self.send_entries(node, self.current_term)

    def has_caught_up(self, node: str) -> bool:
        """Return whether a node answers, and lacks no more entries than one message can bring it."""
        is_answering = node in self.peers and node in self.active_followers and self.match_index[node] > 0
        return is_answering and self.commit_index - self.match_index[node] <= self.options.batch

    async def append_members(self, change: ConfChange) -> None:
        """Append the new members, and answer once they are committed."""
        members = sorted(set(self.voters) ^ {change.subject})
        index, leadership = len(self.log) + 1, self.leadership
        self.append(index, Entry(self.current_term, replace(NOOP, value=members)))
        self.report(change.subject, "no majority has stored it")
        await self.replicate()
        while not leadership.is_over and self.commit_index < index:
            await self.sleep(self.options.heartbeat_interval)
        if not leadership.is_over:
            # A removed node learns of it only now. Had it stopped standing for election earlier, the longest log could
            # be its own, and then nobody could win.
            await self.send_entries(change.subject, leadership.term)
            await self.reply(change, ConfChangeOk(subject=change.subject, is_member=change.is_member))

    async def finish(self, change: ConfChange, why: str) -> None:
        """Answer a change that needs no entry."""
        self.report(change.subject, why)
        await self.reply(change, ConfChangeOk(subject=change.subject, is_member=change.is_member))

    def report(self, node: str, why: str) -> None:
        """Report what a change waits for, in case it never ends."""
        self.emit(ChangeStalled(subject=node, why=why))

    # Handing over the lead (3.10).

    async def campaign(self) -> None:
        """Ask the leader to hand over. If none is in reach, start an election."""
        term = self.current_term
        if self.node_id not in self.voters:
            self.emit(HandoverFailed(subject=self.node_id, why="is not a member"))
            return
        if self.state == LEADER or await self.ask_for_handover():
            return
        if self.current_term == term and self.node_id in self.voters:  # Either may have changed while we waited.
            await self.become_candidate()

    async def ask_for_handover(self) -> bool:
        """Return whether a leader has agreed to hand over. One that has missed two heartbeats is not even asked."""
        if self.leader is None or self.now() - (self.heard_leader_at or 0) > 2 * self.options.heartbeat_interval:
            return False
        try:
            await self.rpc(self.leader, TransferLeader(), self.options.retry_interval, TransferLeaderOk)
        except RpcError:
            return False
        return True

    async def on_transfer_leader(self, request: TransferLeader) -> None:
        """As the leader, agree to hand over to a member."""
        if self.state == LEADER and request.src in self.voters:
            self.spawn(self.hand_over, request.src)
            await self.reply(request, TransferLeaderOk())

    async def hand_over(self, node: str) -> None:
        """Take no more commands until the node has the log and leads. After an election timeout, go on leading."""
        if self.state != LEADER:
            return
        self.successor, leadership = node, self.leadership
        await self.send_entries(node, self.current_term)
        await self.sleep(self.options.election_timeout_min)
        if not leadership.is_over and self.successor == node:
            self.successor = None
            self.emit(HandoverFailed(subject=node, why="did not become leader in time"))

    async def on_submit(self, submit: Submit) -> None:
        """Ignore a command during a handover, or the successor would never have the whole log. Its store repeats it."""
        if self.successor is None:
            await super().on_submit(submit)

    async def on_appended(self, appended: Appended) -> None:
        """Count a follower's answer, and tell the successor when it has the whole log."""
        await super().on_appended(appended)
        if appended.src == self.successor and self.match_index[appended.src] == len(self.log):
            await self.send(appended.src, TimeoutNow(term=self.current_term))

    async def on_timeout_now(self, order: TimeoutNow) -> None:
        """Start an election in which the others vote although they hear a leader."""
        if order.term == self.current_term and self.node_id in self.voters:
            self.handover_term = order.term + 1
            await self.become_candidate()

    async def broadcast(self, body: Message) -> None:
        """Send a message to all other members, and mark the request for votes of a handover."""
        if isinstance(body, RequestVote) and body.term == self.handover_term:
            body = replace(body, leader_transfer=True)
        await super().broadcast(body)


def members_in(entry: Entry) -> list[str]:
    """Return the members that an entry names, or an empty list. To the store, such an entry is a no-op."""
    if entry.command.f == "noop" and entry.command.value:
        return list(entry.command.value)
    return []


RAFT_WITH_MEMBERS = dataclasses.replace(
    RAFT,
    roles=AlwaysResponding({**RAFT.roles, "voter": Member}),
    changes_members=True,
    operator_messages=("conf_change", "conf_change_ok", "transfer_leader", "transfer_leader_ok", "timeout_now"),
)
