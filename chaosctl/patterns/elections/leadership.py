"""What all election patterns share: their events, the question who leads, and work that only the leader may do.

Clients observe an election in two ways. They ask a node who leads (`WhoLeads`), and get an answer that a majority
confirmed after the question came. Or they request work, which passes three roles:

    client --Work--> executor --Write(token)--> resource
                        |
                    WhoLeads: the elector, which is the pattern's own role on the same node

To ask who leads before each write is not enough: the executor may be paused between the answer and the write, or the
write may be late. Only the resource can notice this. So each write carries the leader's term as a fencing token, and
the resource refuses a token that is lower than one it has seen. This is safe with any clock and any delay.

A *term* is the number of one leader's time in office, and later leaders have higher terms. For example, the leader of
term 4 is paused, and the leader of term 5 writes. When the old leader's write arrives with token 4, it is refused.

M. Burrows, "The Chubby lock service" (2006), section 2.4; M. Kleppmann, "How to do distributed locking" (2016).
"""

from collections.abc import Callable
from typing import Protocol

from msgspec import UNSET, UnsetType

from chaosctl.node.event import Event
from chaosctl.node.messages import ErrorCode, Message, Request, RpcError
from chaosctl.node.requests import claim_request, on_behalf_of
from chaosctl.node.role import Role

# What every election reports.


class ElectionStarted(Event):
    """A node started an election, because it heard no leader."""

    term: int

    caption = "starts an election"


class BecameLeader(Event):
    """A node began to lead this term."""

    term: int
    votes: list[str] | UnsetType = UNSET
    """The nodes whose votes it counted."""
    at_most: float | UnsetType = UNSET
    """For a lease: the seconds after which it ends, by any clock that is within the limits."""

    caption = "leads term {term}"


class SteppedDown(Event):
    """A leader knows that it leads no longer."""

    term: int
    why: str

    caption = "steps down"


class LeaderSeen(Event):
    """A node follows the leader of this term."""

    term: int
    leader: str

    caption = "follows {leader}"


# Who leads.


class WhoLeads(Message):
    """A client asks who leads. `forwarded`: another node has passed the question on, so it is not passed on again."""

    forwarded: bool = False

    caption = "who leads"


class WhoLeadsOk(Message):
    """The leader, as a majority confirmed it after the question came."""

    leader: str
    term: int

    caption = "who leads ok, {leader}"


MAX_WAITING_CLIENTS = 1_000
"""Maximum number of clients that wait for a round of heartbeats. More are refused."""


class HeartbeatRounds:
    """The rounds of heartbeats of one leader in one term, and the clients that wait for them.

    A leader answers a client after a majority has answered a round that began after the question came (Diego Ongaro,
    "Consensus: Bridging Theory and Practice", 2014, section 6.4). Rounds are numbered from 1.
    """

    def __init__(self, leader: str) -> None:
        self.leader = leader
        self.current = 0  # The last round that has begun.
        self.confirmed = 0  # The last round that enough members have answered.
        self.last_answered: dict[str, int] = {}  # By member.
        self.waiting: list[tuple[int, Message]] = []  # Each request with the round that it waits for, oldest first.

    @property
    def is_idle(self) -> bool:
        """Whether every round that has begun is confirmed."""
        return self.confirmed == self.current

    def begin(self) -> int:
        """Begin a round, and return its number."""
        self.current += 1
        return self.current

    def record_answer(self, member: str, number: int) -> None:
        """Count a member's answer to a round. It stands for all earlier rounds too."""
        self.last_answered[member] = max(number, self.last_answered.get(member, 0))

    def backers(self, number: int) -> set[str]:
        """Return the members that have answered this round or a later one, and the leader itself."""
        return {self.leader} | {member for member, answered in self.last_answered.items() if answered >= number}

    def confirm(self, is_quorum: Callable[[set[str]], bool]) -> bool:
        """Confirm the latest round that a quorum has answered. Return whether this is a new one."""
        # The backers change only at a round that is some member's latest answer, so no other round needs a test. The
        # exception is the current round: a leader that is a quorum on its own confirms it without any answer.
        candidates = {self.current, *self.last_answered.values()}
        for number in sorted(candidates, reverse=True):
            if number > self.confirmed and is_quorum(self.backers(number)):
                self.confirmed = number
                return True
        return False

    def add_waiter(self, request: Message) -> bool:
        """Let a client wait for the next round. Return False if too many wait already.

        The current round is not enough. Members may have answered it before the question came, and elected another
        leader since.
        """
        if len(self.waiting) >= MAX_WAITING_CLIENTS:
            return False
        self.waiting.append((self.current + 1, request))
        return True

    def pop_confirmed_requests(self) -> list[Message]:
        """Remove and return the requests whose round is confirmed."""
        requests = [request for number, request in self.waiting if number <= self.confirmed]
        del self.waiting[: len(requests)]  # The list is ordered by round, so these are at its front.
        return requests

    def pop_all_requests(self) -> list[Message]:
        """Remove and return all requests that wait."""
        requests = [request for _, request in self.waiting]
        self.waiting.clear()
        return requests


# Work that only the leader may do.


class Work(Request):
    """A client asks for work. `forwarded`: another node has passed it on, so it is not passed on again."""

    forwarded: bool = False

    caption = "work"


class WorkOk(Message):
    """The work is done, by the leader `holder` under this token. `position`: its place in the resource's order."""

    holder: str
    token: int
    position: int

    caption = "work ok"


class Write(Request):
    """The leader's executor does the work at the resource, with its token."""

    token: int

    caption = "write, token {token}"


class Written(Message):
    """The work is on disk. `position`: its place in the order of the resource."""

    position: int

    caption = "written"


class Fenced(Event):
    """The resource refused the token of an old leader."""

    token: int
    holder: str
    highest: int

    caption = "refuses token {token}, has seen {highest}"


class WorkWritten(Event, tag="written"):
    """The resource did a leader's work."""

    token: int
    holder: str
    position: int

    caption = "accepts token {token}"


class ExecutorOptions(Protocol):
    """The option that an executor needs from the pattern that hosts it."""

    @property
    def request_timeout(self) -> float:
        """Seconds to wait for the elector, the resource or another executor."""


class Executor(Role[ExecutorOptions]):
    """Does clients' work if the elector on its node leads. Else it passes the work on to the leader's node."""

    async def on_work(self, work: Work) -> None:
        """Ask the elector on this node. If it leads, do the work at the resource."""
        try:
            # With `forwarded`, an elector that does not lead refuses, and does not pass the question on to the leader.
            confirmed = await self.rpc(self.node_id, WhoLeads(forwarded=True), self.options.request_timeout, WhoLeadsOk)
        except RpcError as refusal:
            await self.forward(work, refusal.leader)
            return
        write = on_behalf_of(Write(token=confirmed.term), work)
        written = await self.rpc(self.placement["resource"][0], write, self.options.request_timeout, Written)
        await self.reply(work, WorkOk(holder=self.node_id, token=confirmed.term, position=written.position))

    async def forward(self, work: Work, leader: str | None) -> None:
        """Pass the work on to the leader's executor, once. If it fails or does not answer, so does the request."""
        if leader is None or leader == self.node_id or work.forwarded:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "this node does not lead", leader=leader)
        answer = await self.rpc(leader, on_behalf_of(Work(forwarded=True), work), self.options.request_timeout, WorkOk)
        await self.reply(work, WorkOk(holder=answer.holder, token=answer.token, position=answer.position))


class Resource(Role):
    """Does the work, and refuses the tokens of old leaders. On disk: the highest token, and the last position."""

    async def start(self) -> None:
        """Restart with what was synced."""
        saved: tuple[int, int] = self.store.get("done", tuple[int, int], (0, 0))
        self.highest_token, self.position = saved

    async def on_write(self, write: Write) -> None:
        """Do the work unless a later leader was here. It is on disk before the answer."""
        if self.is_fenced(write.token):
            self.emit(Fenced(token=write.token, holder=write.src, highest=self.highest_token))
            raise RpcError(ErrorCode.PRECONDITION_FAILED, f"token {write.token}, and {self.highest_token} was here")
        if not claim_request(self.store, write):
            return  # The client's request came twice, perhaps to two leaders.
        self.highest_token = max(self.highest_token, write.token)
        self.position += 1
        position = self.position  # Read before the sync: other writes run while we wait for the disk.
        self.store.put("done", (self.highest_token, position))
        self.emit(WorkWritten(token=write.token, holder=write.src, position=position), durable=True)
        await self.store.sync("write")
        await self.reply(write, Written(position=position))

    def is_fenced(self, token: int) -> bool:
        """Return whether a later leader was here."""
        return token < self.highest_token


class NoFence(Resource):
    """The resource accepts every fencing token. Late writes of an old leader are accepted."""

    violates = "one-effective-leader"

    def is_fenced(self, token: int) -> bool:  # noqa: ARG002 (the bug)
        return False
