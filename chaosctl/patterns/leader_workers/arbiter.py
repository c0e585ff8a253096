"""The arbiter of `leader-workers`: a majority of arbiters decides which supervisor leads."""

from typing import TypeVar

from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.requests import for_client
from chaosctl.node.role import Role
from chaosctl.patterns.failure_detector import Suspicion
from chaosctl.patterns.leader_workers.messages import (
    Accept,
    Ask,
    Audit,
    AuditOk,
    Claim,
    Claimed,
    Deposed,
    Followed,
    Lead,
    Review,
    Submit,
    SubmitOk,
    Told,
    View,
)
from chaosctl.patterns.leader_workers.options import LeaderWorkersOptions

M = TypeVar("M", bound=Message)


class Arbiter(Role[LeaderWorkersOptions]):
    """Decides with the others who leads, and forwards clients to the leader. Every node is one.

    Two supervisors with a heartbeat between them cannot tell a crash from a partition. A majority of all nodes can
    decide nevertheless: any two majorities share a node, and a node that has promised an epoch obeys no older one. This
    is Paxos over views (L. Lamport, D. Malkhi, L. Zhou, "Vertical Paxos and Primary-Backup Replication", 2009): `Claim`
    is phase 1, and `Lead` is phase 2.
    """

    async def start(self) -> None:
        """Restart with the promise and the view that were synced."""
        self.promised: tuple[int, str] = self.store.get("promised", tuple[int, str], (0, ""))
        self.view: View = self.store.get("view", View, View())
        self.suspicion = Suspicion(self)

    async def on_ask(self, ask: Ask) -> None:
        """Tell a supervisor who leads. This promises nothing."""
        suspects = self.suspicion.is_raised()
        await self.reply(ask, Told(survey=ask.survey, view=self.view, is_suspected=suspects))

    async def on_claim(self, claim: Claim) -> None:
        """Promise an epoch to one supervisor, unless it is promised to another one or is over."""
        if not self.may_promise(claim.epoch, claim.src):
            await self.reply(claim, Deposed(epoch=self.promised[0]))
            return
        self.promise(claim.epoch, claim.src)
        view = self.view  # Read before the sync: no older leader can change it any more.
        await self.store.sync("promise")
        await self.reply(claim, Claimed(epoch=claim.epoch, view=view))

    def may_promise(self, epoch: int, candidate: str) -> bool:
        """Return whether the epoch is higher than all promised ones, or was promised to this candidate before."""
        return epoch > self.promised[0] or (epoch, candidate) == self.promised

    def promise(self, epoch: int, leader: str) -> None:
        """Obey no older epoch from now on. The caller syncs this before it answers."""
        self.promised = (epoch, leader)
        self.store.put("promised", self.promised)

    async def on_lead(self, lead: Lead) -> None:
        """Save a newer view. The leader of an older epoch learns that it is over."""
        if lead.view.epoch < self.promised[0]:
            await self.reply(lead, Deposed(epoch=self.promised[0]))
            return
        if lead.src != self.view.leader:
            self.suspicion = Suspicion(self)
        self.suspicion.hear("")  # Without a name, so that no event reports this suspicion.
        if lead.view.place > self.view.place:
            self.promise(lead.view.epoch, lead.src)
            self.view = lead.view
            self.store.put("view", self.view)
        await self.store.sync("view")
        await self.reply(lead, Followed(epoch=lead.view.epoch, version=lead.view.version))

    async def on_submit(self, submit: Submit) -> None:
        """Forward a client's task to the leader, and return the leader's answer."""
        accept = for_client(Accept(task=submit.task), submit)
        await self.reply(submit, await self.pass_on(accept, SubmitOk))

    async def on_audit(self, audit: Audit) -> None:
        """Forward a client's audit to the leader."""
        await self.reply(audit, await self.pass_on(Review(), AuditOk))

    async def pass_on(self, request: Message, answer: type[M]) -> M:
        """Ask the leader. If it refuses or does not answer, so does this node."""
        if not self.view.leader:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "nobody leads yet")
        return await self.rpc(self.view.leader, request, self.options.request_timeout, answer)
