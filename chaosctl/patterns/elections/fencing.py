"""Fencing tokens: a resource does the work of the newest leader, and refuses that of an old one.

Every election pattern can host the two roles of this module. A client's work takes this way:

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

from typing import Protocol

from chaosctl.node.event import Event
from chaosctl.node.messages import ErrorCode, Message, Request, RpcError
from chaosctl.node.requests import claim_request, on_behalf_of
from chaosctl.node.role import Role
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk

# Messages and events.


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

    caption = "rejects token {token}, has seen {highest}"
    is_milestone = True


class WorkWritten(Event, tag="written"):
    """The resource did a leader's work."""

    token: int
    holder: str
    position: int

    caption = "accepts token {token}"
    cells = {"last token": "{token} of {holder}"}


# The roles.


class ExecutorOptions(Protocol):
    """The option that an executor needs from the pattern that hosts it."""

    @property
    def request_timeout(self) -> float:
        """Seconds to wait for the elector, the resource or another executor."""


class Executor(Role[ExecutorOptions]):
    """Does clients' work if the elector on its node leads. Else it passes the work on to the leader's node."""

    async def on_work(self, work: Work) -> None:
        """Ask the elector on this node. If it leads, do the work at the resource."""
        # With `forwarded`, an elector that does not lead refuses, and does not pass the question on to the leader.
        question = WhoLeads(forwarded=True)
        try:
            confirmed = await self.rpc(self.node_id, question, self.timer("request_timeout"), WhoLeadsOk)
        except RpcError as refusal:
            await self.forward(work, refusal)
            return
        write = on_behalf_of(Write(token=confirmed.term), work)
        written = await self.rpc(self.placement["resource"][0], write, self.timer("request_timeout"), Written)
        await self.reply(work, WorkOk(holder=self.node_id, token=confirmed.term, position=written.position))

    async def forward(self, work: Work, refusal: RpcError) -> None:
        """Pass the work on to the leader's executor, once. If it fails or does not answer, so does the request."""
        leader = refusal.leader
        if leader is None or leader == self.node_id or work.forwarded:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "not the leader", leader, timer=refusal.timer)
        answer = await self.rpc(leader, on_behalf_of(Work(forwarded=True), work), self.timer("request_timeout"), WorkOk)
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
            raise RpcError(
                ErrorCode.PRECONDITION_FAILED, f"stale token {write.token}, the highest is {self.highest_token}"
            )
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


# The broken variant that all election patterns share.


class NoFencing(Resource):
    """The resource accepts every fencing token. Late writes of a stale leader are accepted."""

    violates = "fencing"

    def is_fenced(self, token: int) -> bool:  # noqa: ARG002 (the bug)
        return False
