"""The supervisor of the pattern `leader-workers`: the role that leads, or stands by to take over.

A standby joins the leader and gets its table of tasks: every change at once (hot), or a checkpoint from time to time
(cold). It tries to lead when it hears no leader, or when an operator orders it. For this it must win a new epoch from a
majority of the arbiters (`Candidacy`). A hot standby must also be up to date.

An *epoch* is the term of one leader. The *arbiters* are the nodes that vote on who leads. They store a *view*, which
names the leader and the standbys that are up to date. A *session* lasts from when a standby joins until the leader
drops it for being silent.

`Supervisor` holds the state that lasts across epochs, and does the work of a standby. While it leads, it hands its
messages to a `LeaderTerm` (leader.py).
"""

from collections.abc import Sized
from typing import Any

from chaosctl.node.clock import ForwardClock
from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.node.pattern import majority
from chaosctl.node.role import Role
from chaosctl.node.shapes import Countdown, Log
from chaosctl.node.variables import only_in_play
from chaosctl.patterns.composite.leader_workers.leader import LeaderTerm
from chaosctl.patterns.composite.leader_workers.protocol import (
    AckEpoch,
    Append,
    AppendOk,
    Checkpoint,
    CheckpointOk,
    Done,
    Entry,
    ForwardAudit,
    ForwardSubmit,
    GetView,
    GetViewOk,
    Heartbeat,
    HeartbeatAck,
    Join,
    JoinOk,
    LeaderWorkersOptions,
    Loading,
    NewEpoch,
    Reason,
    ReconcileOk,
    SetViewOk,
    StaleEpoch,
    View,
)
from chaosctl.patterns.composite.leader_workers.table import CopyVersion, TaskTable
from chaosctl.patterns.elections.leadership import CommandRejected
from chaosctl.patterns.elections.suspicion import Suspicion

LOADED_TASKS_PER_S = 10_000
"""How fast a cold standby reads its checkpoint, once it has started."""


class Supervisor(Role[LeaderWorkersOptions]):
    """A node that may lead. `leader_term` is None while it stands by."""

    async def start(self) -> None:
        """Restart with the table that was synced. The last leader tries to lead again, the others stand by."""
        self.table = self.read_table()
        self.epoch: int = self.store.get("epoch", int, 0)
        is_first_leader = self.node_id == self.placement["supervisor"][0] and self.options.failover != "election"
        self.has_led: bool = self.store.get("has-led", bool, is_first_leader)  # It was the last leader.

        # Only a cold standby must `load` before it leads. For the last leader, that time is part of its downtime.
        self.is_loaded = self.has_led or self.options.standby != "cold"
        self.leader_term: LeaderTerm | None = None
        self.candidacy: Candidacy | None = None
        self.is_ordered = False  # An operator has ordered this node to lead.
        self.is_joining = False
        self.attempt_count = 0
        self.clock = ForwardClock(self)
        self.suspicion = Suspicion(self)
        self.spawn(self.stand_by)

    @only_in_play
    def variables(self) -> dict[str, Any]:
        is_standby = self.leader_term is None and not self.has_led
        done = {task for task, entry in self.table.entries.items() if entry.is_done}
        return {
            "standby": f"{self.options.standby}, {self.options.failover} failover" if is_standby else None,
            "tasks": Log(
                "task/", Entry, lambda it: "done" if it.is_done else it.worker, lambda it: it.fence.epoch, done
            ),
            "leader timeout": Countdown(
                self.suspicion.detector.fresh_until if is_standby and self.may_switch() else None
            ),
            "cold start": Countdown(self.load),
            "next checkpoint": Countdown(LeaderTerm.ship_checkpoints),
        }

    def read_table(self) -> TaskTable:
        """Return the table as it is on disk."""
        return TaskTable(self.store)

    def quorum(self) -> int:
        """Return how many arbiters decide: a majority. Without a standby, no other node can lead, and one is enough."""
        return 1 if self.options.standby == "none" else majority(len(self.placement["arbiter"]))

    # Standing by: keeping a copy of the leader's table.

    async def on_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Follow the leader of the newest epoch: confirm it, or join it."""
        if heartbeat.epoch < self.epoch:
            return
        self.adopt_epoch(heartbeat.epoch)
        self.suspicion.hear(heartbeat.src)
        if self.table.version.is_of_session(heartbeat.epoch, heartbeat.session):
            await self.store.sync("heartbeat_ack")
            await self.reply(heartbeat, HeartbeatAck(epoch=heartbeat.epoch, session=heartbeat.session))
        elif not self.is_joining:
            self.is_joining = True
            await self.join(heartbeat.src, heartbeat.epoch)
            self.is_joining = False

    async def join(self, leader: str, epoch: int) -> None:
        """Send the leader the table here, and replace it with the leader's."""
        try:
            request = Join(epoch=epoch, entries=list(self.table.entries.values()))
            joined = await self.rpc(leader, request, self.options.copy_timeout, JoinOk)
        except RpcError:
            return  # It tries again at the next heartbeat.
        if epoch == self.epoch and self.leader_term is None:
            await self.install(joined.entries, CopyVersion(epoch, joined.session))

    async def install(self, entries: list[Entry], version: CopyVersion) -> None:
        """Replace the table, and return when this is on disk."""
        self.table.replace(entries, version)
        self.is_loaded = self.options.standby != "cold"
        self.save_has_led(has_led=False)
        await self.store.sync("install")

    async def on_append(self, append: Append) -> None:
        """Save changes of the leader's table, if this standby has installed the table that began their session."""
        if append.epoch < self.epoch or not self.table.version.is_of_session(append.epoch, append.session):
            raise RpcError(ErrorCode.ABORT, "not in this session")
        for entry in append.entries:
            local = self.table.entries.get(entry.task)
            if local is None or entry.sort_key >= local.sort_key:  # Appends may overtake each other.
                self.table.save(entry)
        await self.store.sync("append")
        await self.reply(append, AppendOk())

    async def on_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the table with a newer checkpoint."""
        version = CopyVersion(checkpoint.epoch, checkpoint.session, checkpoint.number)
        is_own_session = self.table.version.is_of_session(checkpoint.epoch, checkpoint.session)
        if checkpoint.epoch < self.epoch or not is_own_session or version <= self.table.version:
            raise RpcError(ErrorCode.ABORT, "not in this session")
        await self.install(checkpoint.entries, version)
        await self.reply(checkpoint, CheckpointOk())

    # Taking over, and stepping down.

    async def stand_by(self) -> None:
        """Try to lead when there is a reason."""
        while True:
            # The pause varies, so that several standbys do not try at the same moment.
            await self.sleep(self.options.heartbeat_interval * self.random.uniform(0.75, 1.25))
            if self.leader_term is not None:
                continue
            reason = self.reason_to_lead()
            if reason is None:
                continue
            if not self.is_loaded:
                await self.load()
            if self.reason_to_lead() == reason:  # The leader may have come back meanwhile.
                await self.ask_to_lead(reason)

    async def load(self) -> None:
        """Take the time that a cold standby needs to start its service, and to read its checkpoint."""
        self.emit(Loading(tasks=len(self.table.entries)))
        await self.sleep(self.options.startup_time + len(self.table.entries) / LOADED_TASKS_PER_S)
        self.is_loaded = True

    def reason_to_lead(self) -> Reason | None:
        """Return why this node should try to lead, if it should."""
        if self.has_led:
            return "itself"
        if self.is_ordered:
            return "operator"
        if not self.suspicion.is_suspected() or not self.may_switch():
            return None
        return "election" if self.options.failover == "election" else "detector"

    def may_switch(self) -> bool:
        """Return whether this node may take over from a silent leader without an operator's order."""
        return self.options.standby != "none" and self.options.failover != "manual"

    operator_commands = {"promote": {}}
    handover_commands = ("promote",)

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:  # noqa: ARG002 (takes none)
        """Obey an operator: `promote` makes a standby lead."""
        if self.options.standby == "none":
            self.emit(CommandRejected(command=command, why='the option standby is "none"'))
        else:
            self.is_ordered = self.leader_term is None

    async def ask_to_lead(self, reason: Reason) -> None:
        """Try to win a new epoch, and lead it."""
        if reason == "election":  # All supervisors may try. Random pauses make it likely that one is alone.
            await self.sleep(self.random.uniform(0, self.options.failure_timeout))
            if self.reason_to_lead() != reason:
                return
        self.attempt_count += 1
        candidacy = Candidacy(self, reason, self.attempt_count)
        self.candidacy = candidacy
        has_won = await candidacy.win()
        self.candidacy = None
        if has_won:
            self.is_ordered = False
            self.save_has_led(has_led=True)
            self.leader_term = LeaderTerm(self, self.table, self.clock, epoch=candidacy.epoch, quorum=self.quorum())
            await self.leader_term.begin(candidacy.newest, reason)
        elif candidacy.was_replaced():
            self.save_has_led(has_led=False)  # So it stops trying, and becomes a standby.

    def save_has_led(self, *, has_led: bool) -> None:
        """Save whether this node was the last leader, as far as it knows. This is on disk with the next sync."""
        self.has_led = has_led
        self.store.put("has-led", has_led)

    async def on_get_view_ok(self, report: GetViewOk) -> None:
        """Count the answer of an arbiter, unless it belongs to an earlier attempt."""
        if self.candidacy is not None and report.attempt == self.candidacy.attempt:
            self.candidacy.reports[report.src] = report

    async def on_ack_epoch(self, ack: AckEpoch) -> None:
        """Count the promise of an arbiter, unless it belongs to an earlier attempt."""
        if self.candidacy is not None and ack.epoch == self.candidacy.epoch:
            self.candidacy.promises[ack.src] = ack

    async def on_stale_epoch(self, rejection: StaleEpoch) -> None:
        """Learn of a higher epoch."""
        self.adopt_epoch(rejection.epoch)

    def adopt_epoch(self, epoch: int) -> None:
        """Enter a higher epoch. This node then leads no older one."""
        if epoch > self.epoch:
            self.epoch = epoch
            self.store.put("epoch", epoch)
            self.step_down("newer-epoch")

    def step_down(self, why: str) -> None:
        """Stop leading, and tell waiting clients."""
        if self.leader_term is not None:
            self.leader_term.end(why)
            self.leader_term = None
            self.suspicion = Suspicion(self)

    # Leading.

    def serving_term(self) -> LeaderTerm:
        """Return the state of the leader; raises RpcError if this node does not lead, or cannot be sure of it."""
        leader_term = self.leader_term
        assert leader_term is None or leader_term.epoch == self.epoch, "a supervisor leads only its newest epoch"
        if leader_term is None or not leader_term.is_serving or not leader_term.is_backed():
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "not the leader")
        return leader_term

    async def on_set_view_ok(self, ack: SetViewOk) -> None:
        """Count an arbiter that has the view."""
        if self.leader_term is not None and ack.epoch == self.leader_term.epoch:
            self.leader_term.roster.record_arbiter(ack.src, (ack.epoch, ack.version), self.clock.now())

    async def on_reconcile_ok(self, response: ReconcileOk) -> None:
        """Remember what a worker had when this epoch began."""
        if self.leader_term is not None and response.epoch == self.leader_term.epoch:
            self.leader_term.recalled.setdefault(response.src, response.tasks)  # The first answer counts.

    async def on_heartbeat_ack(self, answer: HeartbeatAck) -> None:
        """Count a standby that has saved what it got."""
        if self.leader_term is not None and answer.epoch == self.leader_term.epoch:
            self.leader_term.roster.mark_caught_up(answer.src, answer.session, self.clock.now())

    async def on_join(self, join: Join) -> None:
        """Let a standby join."""
        leader_term = self.serving_term()
        if join.epoch != leader_term.epoch:
            raise RpcError(ErrorCode.ABORT, "another epoch")
        await leader_term.admit(join)

    async def on_forward_submit(self, submit: ForwardSubmit) -> None:
        """Accept a client's task."""
        await self.serving_term().accept(submit)

    async def on_forward_audit(self, audit: ForwardAudit) -> None:
        """Answer a client's audit."""
        await self.serving_term().review(audit)

    async def on_done(self, done: Done) -> None:
        """Receive a worker's result."""
        if self.leader_term is not None and self.leader_term.is_serving:
            await self.leader_term.receive_result(done)


POLLS_PER_RETRY = 10
"""How often a candidate looks for new answers within the time `retry_interval`."""


class Candidacy:
    """One attempt of a supervisor to lead. `attempt` numbers the attempts. A majority must answer two rounds.

    1. The survey (`GetView`, `GetViewOk`): who leads, and do you suspect it too? This promises nothing. So a
       standby that merely cannot hear the leader gives up here, without disturbing it.
    2. The claim (`NewEpoch`, `AckEpoch`): promise me the next epoch. These arbiters then refuse every older leader.
    """

    def __init__(self, supervisor: Supervisor, reason: Reason, attempt: int) -> None:
        self.supervisor = supervisor
        self.reason = reason
        self.attempt = attempt
        self.epoch = 0  # Chosen after the survey.
        self.newest = View()  # The newest view that the arbiters have reported.
        self.reports: dict[str, GetViewOk] = {}  # By arbiter.
        self.promises: dict[str, AckEpoch] = {}  # By arbiter.

    async def win(self) -> bool:
        """Run both rounds, and return whether this node may lead `epoch`."""
        supervisor = self.supervisor
        for arbiter in supervisor.placement["arbiter"]:
            await supervisor.send(arbiter, GetView(attempt=self.attempt))
        await self.wait_for_majority(self.reports)
        if not self.is_leader_wanted():
            return False
        self.newest = max((report.view for report in self.reports.values()), key=lambda view: view.sort_key)
        if not self.may_succeed():
            return False

        epoch = max(supervisor.epoch, *(report.view.epoch for report in self.reports.values())) + 1
        self.epoch = epoch
        supervisor.adopt_epoch(epoch)
        await supervisor.store.sync("claim")  # After a crash, this standby must not join an older leader.
        for arbiter in supervisor.placement["arbiter"]:
            await supervisor.send(arbiter, NewEpoch(epoch=epoch))
        await self.wait_for_majority(self.promises)
        if len(self.promises) < supervisor.quorum() or supervisor.epoch != self.epoch:
            return False
        self.newest = max((promise.view for promise in self.promises.values()), key=lambda view: view.sort_key)
        return self.may_succeed()

    async def wait_for_majority(self, answers: Sized) -> None:
        """Wait until a majority of the arbiters has answered, or until a silent leader would be suspected."""
        supervisor = self.supervisor
        deadline = supervisor.clock.now() + supervisor.options.failure_timeout
        while len(answers) < supervisor.quorum() and supervisor.clock.now() < deadline:
            await supervisor.sleep(supervisor.options.retry_interval / POLLS_PER_RETRY)

    def is_leader_wanted(self) -> bool:
        """Return whether a majority has answered the survey and, if silence is the reason, misses the leader too."""
        if self.reason in {"detector", "election"}:
            return sum(report.is_suspected for report in self.reports.values()) >= self.supervisor.quorum()
        return len(self.reports) >= self.supervisor.quorum()

    def may_succeed(self) -> bool:
        """Return whether this node may succeed the leader of the newest view.

        A hot standby may only if that view lists it as up to date. Otherwise its table may lack tasks that clients were
        told of. Before the first leader, there is no table to lack.
        """
        if self.was_replaced():
            return False
        is_up_to_date = not self.newest.leader or self.supervisor.node_id in self.newest.in_sync
        return self.supervisor.options.standby != "hot" or is_up_to_date

    def was_replaced(self) -> bool:
        """Return whether this node is a former leader that restarts (reason "itself"), and another has led since."""
        return self.reason == "itself" and self.newest.leader not in ("", self.supervisor.node_id)
