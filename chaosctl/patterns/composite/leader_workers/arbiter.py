"""The arbiter of the pattern `leader-workers`: a majority of arbiters decides which supervisor leads.

Two supervisors with a heartbeat between them cannot tell a crash from a partition. A majority of all nodes can decide
nevertheless: any two majorities share a node, and a node that has promised an epoch (a leader's term) obeys no older
one.

What the arbiters agree on is a *view*: the leader of an epoch, and the standbys that are up to date. They do so with
Paxos, where `NewEpoch` is phase 1 and `SetView` is phase 2. An arbiter also forwards clients' requests to the leader.

L. Lamport, D. Malkhi, L. Zhou, "Vertical Paxos and Primary-Backup Replication" (2009).
"""

from typing import NamedTuple

from chaosctl.node.messages import ErrorCode, Message, RpcError
from chaosctl.node.requests import on_behalf_of
from chaosctl.node.role import MessageT, Role
from chaosctl.patterns.composite.leader_workers.protocol import (
    AckEpoch,
    Audit,
    AuditOk,
    ForwardAudit,
    ForwardSubmit,
    GetView,
    GetViewOk,
    LeaderWorkersOptions,
    NewEpoch,
    SetView,
    SetViewOk,
    StaleEpoch,
    Submit,
    SubmitOk,
    View,
)
from chaosctl.patterns.elections.suspicion import Suspicion


class Promise(NamedTuple):
    """The highest epoch that an arbiter has promised, and the only supervisor that may lead it."""

    epoch: int
    leader: str


NO_PROMISE = Promise(epoch=0, leader="")


class Arbiter(Role[LeaderWorkersOptions]):
    """Decides with the others who leads, and forwards clients to the leader. Every node is one."""

    async def start(self) -> None:
        """Restart with the promise and the view that were synced."""
        self.promised: Promise = self.store.get("promised", Promise, NO_PROMISE)
        self.view: View = self.store.get("view", View, View())
        self.suspicion = Suspicion(self)

    async def on_get_view(self, request: GetView) -> None:
        """Tell a supervisor who leads, and whether that leader's heartbeats have stopped. This promises nothing."""
        is_suspected = self.suspicion.is_suspected()
        await self.reply(request, GetViewOk(attempt=request.attempt, view=self.view, is_suspected=is_suspected))

    async def on_new_epoch(self, request: NewEpoch) -> None:
        """Promise an epoch to one supervisor, unless it is promised to another one or is over."""
        if not self.may_promise(request.epoch, request.src):
            await self.reply(request, StaleEpoch(epoch=self.promised.epoch))
            return
        self.promise(request.epoch, request.src)
        view = self.view  # Read before the sync: no older leader can change it any more.
        await self.store.sync("promise")
        await self.reply(request, AckEpoch(epoch=request.epoch, view=view))

    def may_promise(self, epoch: int, candidate: str) -> bool:
        """Return whether the epoch is higher than all promised ones, or was promised to this candidate before."""
        return epoch > self.promised.epoch or Promise(epoch, candidate) == self.promised

    def promise(self, epoch: int, leader: str) -> None:
        """Obey no older epoch from now on. The caller syncs this before it answers."""
        self.promised = Promise(epoch, leader)
        self.store.put("promised", self.promised)

    async def on_set_view(self, request: SetView) -> None:
        """Count the leader's heartbeat, and save its view if that is newer. Refuse the leader of an older epoch."""
        if request.view.epoch < self.promised.epoch:
            await self.reply(request, StaleEpoch(epoch=self.promised.epoch))
            return
        if request.src != self.view.leader:
            self.suspicion = Suspicion(self)  # The timing of the old leader's heartbeats says nothing about this one.
        self.suspicion.hear(None)  # Without a name, so that no event reports this suspicion.
        if request.view.sort_key > self.view.sort_key:
            self.promise(request.view.epoch, request.src)
            self.view = request.view
            self.store.put("view", self.view)
        await self.store.sync("view")
        await self.reply(request, SetViewOk(epoch=request.view.epoch, version=request.view.version))

    async def on_submit(self, submit: Submit) -> None:
        """Forward a client's task to the leader, and return the leader's answer."""
        forwarded = on_behalf_of(ForwardSubmit(task=submit.task), submit)
        await self.reply(submit, await self.forward(forwarded, SubmitOk))

    async def on_audit(self, audit: Audit) -> None:
        """Forward a client's audit to the leader."""
        await self.reply(audit, await self.forward(ForwardAudit(), AuditOk))

    async def forward(self, request: Message, reply_type: type[MessageT]) -> MessageT:
        """Ask the leader. If it refuses or does not answer, so does this node."""
        if not self.view.leader:
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "no leader yet")
        return await self.rpc(self.view.leader, request, self.timer("request_timeout"), reply_type)
