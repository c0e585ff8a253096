"""Leadership as clients see it: who leads, and work that only the leader may do.

This is the same for every election here. A client asks a node who leads, and the answer is confirmed by a majority
after the question came. Or a client sends work to an executor, which asks the elector on its node, and does the work at
a resource. The leader's term is the fencing token: the resource refuses a token that is lower than one it has seen.

To ask who leads before each write is not enough. The executor may be stopped between the answer and the write, or the
write may be late. Only the resource can notice this. So its order is right with any number of leaders, any clock and
any delay.

M. Burrows, "The Chubby lock service" (2006), section 2.4; M. Kleppmann, "How to do distributed locking" (2016).
"""

from collections.abc import Callable
from typing import Protocol

from msgspec import UNSET, UnsetType

from chaosctl.events import Event
from chaosctl.node.messages import ErrorCode, Message, Request, RpcError
from chaosctl.node.requests import for_client, is_new
from chaosctl.node.role import Role

# What every election reports.


class ElectionStarted(Event):
    """A node started an election, because it heard no leader."""

    term: int


class BecameLeader(Event):
    """A node began to lead this term."""

    term: int
    votes: list[str] | UnsetType = UNSET
    """The nodes whose votes it counted."""
    at_most: float | UnsetType = UNSET
    """For a lease: the seconds after which it ends, by any clock that is within the limits."""


class SteppedDown(Event):
    """A leader knows that it leads no longer."""

    term: int
    why: str


class LeaderSeen(Event):
    """A node follows the leader of this term."""

    term: int
    leader: str


# Who leads.


class WhoLeads(Message):
    """A client asks who leads. `forwarded`: another node has passed the question on, so it is not passed on again."""

    forwarded: bool = False


class WhoLeadsOk(Message):
    """The leader, as a majority confirmed it after the question came."""

    leader: str
    term: int


MAX_WAITING_CLIENTS = 1_000
"""Maximum number of clients that wait for a round of heartbeats. More are refused."""


class Rounds:
    """The rounds of heartbeats of one leader in one term, and the clients that wait for them.

    A leader answers a client after a majority has answered a round that began after the question came (Diego Ongaro,
    "Consensus: Bridging Theory and Practice", 2014, section 6.4).
    """

    def __init__(self, leader: str) -> None:
        self.leader = leader
        self.last = self.confirmed = 0
        self.answered: dict[str, int] = {}
        self.waiting: list[tuple[int, Message]] = []

    def begin(self) -> int:
        """Begin a round, and return its number."""
        self.last += 1
        return self.last

    def answer(self, member: str, number: int) -> None:
        """Count a member's answer to a round. It confirms all earlier rounds too."""
        self.answered[member] = max(number, self.answered.get(member, 0))

    def backers(self, number: int) -> set[str]:
        """Return the members that have answered this round or a later one, and the leader itself."""
        return {self.leader} | {member for member, answered in self.answered.items() if answered >= number}

    def confirm(self, is_enough: Callable[[set[str]], bool]) -> bool:
        """Confirm the latest round that enough members have answered. Return whether this is a new one."""
        newer = (number for number in {*self.answered.values(), self.last} if number > self.confirmed)
        latest = max((number for number in newer if is_enough(self.backers(number))), default=0)
        self.confirmed = max(self.confirmed, latest)
        return latest > 0

    def ask(self, request: Message) -> bool:
        """Let a client wait for the next round. Return False if too many wait already."""
        if len(self.waiting) >= MAX_WAITING_CLIENTS:
            return False
        self.waiting.append((self.last + 1, request))
        return True

    def take_due(self) -> list[Message]:
        """Remove and return the requests whose round is confirmed."""
        due = [request for number, request in self.waiting if number <= self.confirmed]
        self.waiting = self.waiting[len(due) :]  # Ordered by round.
        return due

    def take_all(self) -> list[Message]:
        """Remove and return all requests that wait."""
        waiting, self.waiting = self.waiting, []
        return [request for _, request in waiting]


# Work that only the leader may do.


class Work(Request):
    """A client asks for work. `forwarded`: another node has passed it on, so it is not passed on again."""

    forwarded: bool = False


class WorkOk(Message):
    """The work is done. `position`: its place in the order of the resource."""

    holder: str
    token: int
    position: int


class Write(Request):
    """The leader's executor does the work at the resource, with its token."""

    token: int


class Written(Message):
    """The work is on disk. `position`: its place in the order of the resource."""

    position: int


class Fenced(Event):
    """The resource refused the token of an old leader."""

    token: int
    holder: str
    highest: int


class WorkWritten(Event, tag="written"):
    """The resource did a leader's work."""

    token: int
    holder: str
    position: int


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
            confirmed = await self.rpc(self.node_id, WhoLeads(forwarded=True), self.options.request_timeout, WhoLeadsOk)
        except RpcError as refusal:
            await self.pass_on(work, refusal.leader or "")
            return
        write = for_client(Write(token=confirmed.term), work)
        written = await self.rpc(self.placement["resource"][0], write, self.options.request_timeout, Written)
        await self.reply(work, WorkOk(holder=self.node_id, token=confirmed.term, position=written.position))

    async def pass_on(self, work: Work, leader: str) -> None:
        """Pass the work on to the leader's executor, once. If it fails or does not answer, so does the request."""
        if leader in ("", self.node_id) or work.forwarded:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "this node does not lead", leader=leader or None)
        done = await self.rpc(leader, for_client(Work(forwarded=True), work), self.options.request_timeout, WorkOk)
        await self.reply(work, WorkOk(holder=done.holder, token=done.token, position=done.position))


class Resource(Role):
    """Does the work, and refuses the tokens of old leaders. On disk: the highest token, and the last position."""

    async def start(self) -> None:
        """Restart with what was synced."""
        self.highest, self.position = self.store.get("done", tuple[int, int], (0, 0))

    async def on_write(self, write: Write) -> None:
        """Do the work unless a later leader was here. It is on disk before the answer."""
        if self.is_fenced(write.token):
            self.emit(Fenced(token=write.token, holder=write.src, highest=self.highest))
            raise RpcError(ErrorCode.PRECONDITION_FAILED, f"token {write.token}, and {self.highest} was here")
        if not is_new(self.store, write):
            return  # The client's request came twice, perhaps to two leaders.
        self.highest = max(self.highest, write.token)
        self.position = self.position + 1
        position = self.position
        self.store.put("done", (self.highest, position))
        self.emit(WorkWritten(token=write.token, holder=write.src, position=position), durable=True)
        await self.store.sync("write")
        await self.reply(write, Written(position=position))

    def is_fenced(self, token: int) -> bool:
        """Return whether a later leader was here."""
        return token < int(self.highest)


class NoFence(Resource):
    """The resource accepts every fencing token. Late writes of an old leader are accepted."""

    violates = "one-effective-leader"

    def is_fenced(self, token: int) -> bool:  # noqa: ARG002 (the bug)
        return False
