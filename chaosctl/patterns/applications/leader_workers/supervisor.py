"""The supervisor of the pattern `leader-workers`: the role that leads, or stands by to take over.

A standby joins the leader and gets its table of tasks: every change at once (hot), or a checkpoint from time to time
(cold). It tries to lead when it hears no leader, or when an operator orders it. For this it must win a new epoch from a
majority of the arbiters (`Candidacy`). A hot standby must also be up to date.

An *epoch* is the term of one leader. The *arbiters* are the nodes that vote on who leads. They store a *view*, which
names the leader and the standbys that are up to date. A *session* lasts from when a standby joins until the leader
drops it for being silent.

`Supervisor` holds the state that lasts across epochs, and does the work of a standby. While it leads, it hands its
messages to a `LeaderTerm`, whose `Replication` keeps the standbys up to date.
"""

import math
from collections import Counter
from collections.abc import Sized
from itertools import chain, islice
from typing import NamedTuple

from chaosctl.node.clock import ForwardClock
from chaosctl.node.messages import Error, ErrorCode, RpcError
from chaosctl.node.pattern import majority
from chaosctl.node.role import Role
from chaosctl.patterns.applications.leader_workers.messages import (
    Accept,
    Append,
    AppendOk,
    Ask,
    Assign,
    Assigned,
    AuditOk,
    Beat,
    Checkpoint,
    CheckpointOk,
    Claim,
    Claimed,
    Deposed,
    Done,
    Entry,
    Fence,
    Finished,
    Followed,
    HeldTask,
    InStep,
    Join,
    Joined,
    Lead,
    LeadsEpoch,
    Loading,
    Order,
    Promoted,
    Reason,
    Recall,
    Recalled,
    Recovered,
    Release,
    Review,
    Serving,
    SteppedDown,
    SubmitOk,
    TaskAccepted,
    Told,
    View,
)
from chaosctl.patterns.applications.leader_workers.options import LeaderWorkersOptions
from chaosctl.patterns.applications.leader_workers.roster import Roster
from chaosctl.patterns.elections.failure_detector import Suspicion


class CopyVersion(NamedTuple):
    """Which table a standby has installed. A higher version is newer."""

    epoch: int = 0
    session: int = 0
    checkpoint: int = 0

    def is_of_session(self, epoch: int, session: int) -> bool:
        """Return whether the table was installed in this session with the leader of this epoch."""
        return self.epoch == epoch and self.session == session


class Supervisor(Role[LeaderWorkersOptions]):
    """A node that may lead. `leader_term` is None while it stands by."""

    async def start(self) -> None:
        """Restart with the table that was synced. The last leader tries to lead again, the others stand by."""
        self.supervisors = self.placement["supervisor"]
        self.workers = self.placement["worker"]
        self.arbiters = self.placement["arbiter"]

        # On disk.
        self.entries: dict[int, Entry] = {entry.task: entry for entry in self.store.scan("task/", Entry).values()}
        self.epoch: int = self.store.get("epoch", int, 0)
        self.copy_version: CopyVersion = self.store.get("joined", CopyVersion, CopyVersion())
        is_first_leader = self.node_id == self.supervisors[0] and self.options.switch != "election"
        self.has_led: bool = self.store.get("has-led", bool, is_first_leader)  # It was the last leader.
        # False from when a cold standby takes over until it has added the workers' tasks to its old checkpoint.
        self.is_replayed: bool = self.store.get("is-replayed", bool, True)

        # Only a cold standby must `load` before it leads. For the last leader, that time is part of its downtime.
        self.is_loaded = self.has_led or self.options.standby != "cold"
        self.leader_term: LeaderTerm | None = None
        self.candidacy: Candidacy | None = None
        self.is_ordered = False  # An operator has ordered this node to lead.
        self.is_joining = False
        self.survey_count = 0
        self.clock = ForwardClock(self)
        self.suspicion = Suspicion(self)
        self.spawn(self.stand_by)

    def quorum(self) -> int:
        """Return how many arbiters decide: a majority. Without a standby, no other node can lead, and one is enough."""
        return 1 if self.options.standby == "none" else majority(len(self.arbiters))

    # Standing by.

    async def stand_by(self) -> None:
        """Try to lead when there is a reason."""
        while True:
            # The pause varies, so that several standbys do not try at the same moment.
            await self.sleep(self.options.heartbeat * self.random.uniform(0.75, 1.25))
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
        self.emit(Loading(tasks=len(self.entries)))
        await self.sleep(self.options.start_cost + len(self.entries) / self.options.load_rate)
        self.is_loaded = True

    def reason_to_lead(self) -> Reason | None:
        """Return why this node should try to lead, if it should."""
        if self.has_led:
            return "itself"
        if self.is_ordered:
            return "operator"
        if not self.suspicion.is_suspected() or not self.may_switch():
            return None
        return "election" if self.options.switch == "election" else "detector"

    def may_switch(self) -> bool:
        """Return whether this node may take over from a silent leader without an operator's order."""
        return self.options.standby != "none" and self.options.switch != "manual"

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:  # noqa: ARG002 (takes none)
        """Obey an operator: `promote` makes a standby lead."""
        if command == "promote" and self.options.standby != "none":
            self.is_ordered = self.leader_term is None

    async def ask_to_lead(self, reason: Reason) -> None:
        """Try to win a new epoch, and lead it."""
        if reason == "election":  # All supervisors may try. Random pauses make it likely that one is alone.
            await self.sleep(self.random.uniform(0, self.options.suspect))
            if self.reason_to_lead() != reason:
                return
        self.survey_count += 1
        candidacy = Candidacy(self, reason, self.survey_count)
        self.candidacy = candidacy
        newest = await candidacy.win()
        self.candidacy = None
        if newest is not None:
            self.leader_term = LeaderTerm(self, candidacy.epoch)
            self.is_ordered = False
            await self.leader_term.begin(newest, reason)

    def may_follow(self, newest: View, reason: Reason) -> bool:
        """Return whether this node may succeed the leader of the newest view.

        A former leader that restarts (reason "itself") may go on only if nobody else has led since. If somebody has,
        this method also clears `has_led`, so that the node becomes a standby and stops trying.

        A hot standby may take over only if the view lists it as up to date. Otherwise its table may lack tasks that
        clients were told of. Before the first leader, there is no table to lack.
        """
        if reason == "itself" and newest.leader not in ("", self.node_id):
            self.save_has_led(has_led=False)  # Another node has led since. This one does not take over from it.
            return False
        return self.options.standby != "hot" or not newest.leader or self.node_id in newest.in_sync

    async def on_told(self, report: Told) -> None:
        """Count the answer of an arbiter."""
        if self.candidacy is not None:
            self.candidacy.count(report)

    async def on_claimed(self, claimed: Claimed) -> None:
        """Count the promise of an arbiter."""
        if self.candidacy is not None:
            self.candidacy.count(claimed)

    async def on_deposed(self, deposed: Deposed) -> None:
        """Learn of a higher epoch."""
        self.adopt_epoch(deposed.epoch)

    def adopt_epoch(self, epoch: int) -> None:
        """Enter a higher epoch. This node then leads no older one."""
        if epoch > self.epoch:
            self.epoch = epoch
            self.store.put("epoch", epoch)
            self.step_down("newer-epoch")

    def step_down(self, why: str) -> None:
        """Stop leading, and tell waiting clients."""
        leader_term = self.leader_term
        if leader_term is not None:
            self.leader_term = None
            self.suspicion = Suspicion(self)
            self.emit(SteppedDown(epoch=leader_term.epoch, why=why))
            self.spawn(leader_term.end)

    async def on_beat(self, beat: Beat) -> None:
        """Follow the leader of the newest epoch: confirm it, or join it."""
        if beat.epoch < self.epoch:
            return
        self.adopt_epoch(beat.epoch)
        self.suspicion.hear(beat.src)
        if self.copy_version.is_of_session(beat.epoch, beat.session):
            await self.store.sync("in-step")
            await self.reply(beat, InStep(epoch=beat.epoch, session=beat.session))
        elif not self.is_joining:
            self.is_joining = True
            await self.join(beat.src, beat.epoch)
            self.is_joining = False

    async def join(self, leader: str, epoch: int) -> None:
        """Send the leader the table here, and replace it with the leader's."""
        try:
            request = Join(epoch=epoch, entries=list(self.entries.values()))
            joined = await self.rpc(leader, request, self.options.request_timeout, Joined)
        except RpcError:
            return  # It tries again at the next heartbeat.
        if epoch == self.epoch and self.leader_term is None:
            await self.install(joined.entries, CopyVersion(epoch, joined.session))

    async def install(self, entries: list[Entry], version: CopyVersion) -> None:
        """Replace the table, and return when this is on disk."""
        for task in self.entries:
            self.store.delete(f"task/{task}")
        self.entries = {}
        for entry in entries:
            self.save_entry(entry)
        self.is_loaded = self.options.standby != "cold"
        self.copy_version = version
        self.store.put("joined", version)
        self.save_has_led(has_led=False)
        await self.store.sync("install")

    async def on_append(self, append: Append) -> None:
        """Save changes of the leader's table, if this standby has installed the table that began their session."""
        if append.epoch < self.epoch or not self.copy_version.is_of_session(append.epoch, append.session):
            raise RpcError(ErrorCode.ABORT, "not in this session")
        for entry in append.entries:
            local = self.entries.get(entry.task)
            if local is None or entry.sort_key >= local.sort_key:  # Appends may overtake each other.
                self.save_entry(entry)
        await self.store.sync("append")
        await self.reply(append, AppendOk())

    async def on_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the table with a newer checkpoint."""
        version = CopyVersion(checkpoint.epoch, checkpoint.session, checkpoint.number)
        is_own_session = self.copy_version.is_of_session(checkpoint.epoch, checkpoint.session)
        if checkpoint.epoch < self.epoch or not is_own_session or version <= self.copy_version:
            raise RpcError(ErrorCode.ABORT, "not in this session")
        await self.install(checkpoint.entries, version)
        await self.reply(checkpoint, CheckpointOk())

    def save_has_led(self, *, has_led: bool) -> None:
        """Save whether this node was the last leader, as far as it knows. This is on disk with the next sync."""
        self.has_led = has_led
        self.store.put("has-led", has_led)

    def save_is_replayed(self, *, is_replayed: bool) -> None:
        """Save whether the table has what the workers had when this node took over. On disk with the next sync."""
        self.is_replayed = is_replayed
        self.store.put("is-replayed", is_replayed)

    def save_entry(self, entry: Entry) -> None:
        """Save an entry, on disk with the next sync."""
        self.entries[entry.task] = entry
        self.store.put(f"task/{entry.task}", entry)

    # Leading.

    def serving_term(self) -> "LeaderTerm":
        """Return the state of the leader; raises RpcError if this node does not lead, or cannot be sure of it."""
        leader_term = self.leader_term
        assert leader_term is None or leader_term.epoch == self.epoch, "a supervisor leads only its newest epoch"
        if leader_term is None or not leader_term.is_serving or not leader_term.is_backed():
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "this supervisor does not lead")
        return leader_term

    def counts_as_result(self, entry: Entry, held: HeldTask) -> bool:
        """Return whether a run counts: the task is open, and this is its latest assignment."""
        return not entry.run and held.fence == entry.fence

    async def on_followed(self, followed: Followed) -> None:
        """Count an arbiter that has the view."""
        if self.leader_term is not None and followed.epoch == self.leader_term.epoch:
            self.leader_term.count_arbiter(followed)

    async def on_recalled(self, recalled: Recalled) -> None:
        """Remember what a worker had when this epoch began."""
        if self.leader_term is not None and recalled.epoch == self.leader_term.epoch:
            self.leader_term.recalled.setdefault(recalled.src, recalled.held)  # The first answer counts.

    async def on_in_step(self, answer: InStep) -> None:
        """Count a standby that has saved what it got."""
        if self.leader_term is not None and answer.epoch == self.leader_term.epoch:
            self.leader_term.roster.mark_in_step(answer.src, answer.session, self.clock.now())

    async def on_join(self, join: Join) -> None:
        """Let a standby join."""
        leader_term = self.serving_term()
        if join.epoch != leader_term.epoch:
            raise RpcError(ErrorCode.ABORT, "another epoch")
        await leader_term.replication.admit(join)

    async def on_accept(self, accept: Accept) -> None:
        """Accept a client's task."""
        await self.serving_term().accept(accept)

    async def on_review(self, review: Review) -> None:
        """Answer a client's audit."""
        await self.serving_term().review(review)

    async def on_done(self, done: Done) -> None:
        """Receive a worker's result."""
        if self.leader_term is not None and self.leader_term.is_serving:
            await self.leader_term.receive_result(done)


# How a supervisor becomes leader.
#
# A candidate needs two rounds of messages, each answered by a majority:
#
# 1. The survey (`Ask`, `Told`): who leads, and do you suspect it too? This promises nothing. So a standby that merely
#    cannot hear the leader gives up here, without disturbing it.
# 2. The claim (`Claim`, `Claimed`): promise me the next epoch. From then on, these arbiters refuse every older leader.
#
# Both answers carry the arbiter's view, which says who led last and which standbys are up to date.


POLLS_PER_RETRY = 5
"""How often a candidate looks for new answers within the time `retry`."""


class Candidacy:
    """One attempt of a supervisor to lead. `survey` numbers the attempts."""

    def __init__(self, supervisor: Supervisor, reason: Reason, survey: int) -> None:
        self.supervisor = supervisor
        self.reason = reason
        self.survey = survey
        self.epoch = 0  # Chosen after the survey.
        self.reports: dict[str, Told] = {}  # By arbiter.
        self.promises: dict[str, Claimed] = {}  # By arbiter.

    async def win(self) -> View | None:
        """Return the newest view before the epoch that this node has won, or None if it has not won."""
        supervisor = self.supervisor
        for arbiter in supervisor.arbiters:
            await supervisor.send(arbiter, Ask(survey=self.survey))
        await self.wait_for_majority(self.reports)
        if not self.may_claim():
            return None

        epoch = max(supervisor.epoch, *(report.view.epoch for report in self.reports.values())) + 1
        self.epoch = epoch
        supervisor.epoch = epoch
        supervisor.store.put("epoch", epoch)
        await supervisor.store.sync("claim")  # After a crash, this standby must not join an older leader.
        for arbiter in supervisor.arbiters:
            await supervisor.send(arbiter, Claim(epoch=epoch))
        await self.wait_for_majority(self.promises)
        if len(self.promises) < supervisor.quorum() or supervisor.epoch != self.epoch:
            return None

        newest = max((promise.view for promise in self.promises.values()), key=lambda view: view.sort_key)
        return newest if supervisor.may_follow(newest, self.reason) else None

    async def wait_for_majority(self, answers: Sized) -> None:
        """Wait until a majority of the arbiters has answered, or until a silent leader would be suspected."""
        supervisor = self.supervisor
        deadline = supervisor.clock.now() + supervisor.options.suspect
        while len(answers) < supervisor.quorum() and supervisor.clock.now() < deadline:
            await supervisor.sleep(supervisor.options.retry / POLLS_PER_RETRY)

    def may_claim(self) -> bool:
        """Return whether a majority has answered, and nothing speaks against a new leader."""
        supervisor = self.supervisor
        if len(self.reports) < supervisor.quorum():
            return False
        suspecting = sum(1 for report in self.reports.values() if report.is_suspected)
        if self.reason in {"detector", "election"} and suspecting < supervisor.quorum():
            return False  # Others hear the leader: only this node does not.
        newest = max((report.view for report in self.reports.values()), key=lambda view: view.sort_key)
        return supervisor.may_follow(newest, self.reason)

    def count(self, answer: Told | Claimed) -> None:
        """Count the answer of an arbiter if it belongs to this attempt."""
        if isinstance(answer, Told) and answer.survey == self.survey:
            self.reports[answer.src] = answer
        elif isinstance(answer, Claimed) and answer.epoch == self.epoch:
            self.promises[answer.src] = answer


# What a supervisor does while it leads.
#
# A new leader first tells the arbiters its view. If it was a cold standby, it then completes its old checkpoint with
# the tasks that the workers hold. After that, it serves clients. A task passes these methods:
#
#     accept -> hand_out (choose a worker) -> assign -> receive_result -> credit (count the run, answer the client)
#
# A task that misses its deadline goes back to `hand_out`, and gets a higher fence: the late run then no longer counts.


LATE_PENALTY_S = 1.0
"""Seconds for which a worker that was late gets no task, unless it finishes one."""

POLLS_PER_HEARTBEAT = 4
"""How often a new leader looks whether it is ready, within the time `heartbeat`."""


class RunningTask(NamedTuple):
    """An assigned task whose result is due."""

    deadline: float
    worker: str


class LeaderTerm:
    """The state of a supervisor while it leads one epoch: it assigns tasks, and counts what is done.

    A task may run more than once, but only one run counts: the first one that is reported for the latest assignment. It
    counts when it is in the table on disk and, with a hot standby, on the disks of all standbys in step.
    """

    def __init__(self, supervisor: Supervisor, epoch: int) -> None:
        self.supervisor = supervisor
        self.options = supervisor.options
        self.epoch = epoch
        self.roster = Roster(View(epoch, version=0, leader=supervisor.node_id, in_sync=(supervisor.node_id,)))
        self.replication = Replication(self)
        self.standbys = [node for node in supervisor.supervisors if node != supervisor.node_id]
        self.is_serving = False
        self.is_handing_out = False
        self.recalled: dict[str, list[HeldTask]] = {}  # What each worker held when this epoch began.
        self.waiting: dict[int, list[Accept]] = {}  # Unanswered requests, by task.
        self.pending: dict[int, None] = {}  # Tasks to assign, as an ordered set.
        self.running: dict[int, RunningTask] = {}  # By task.
        self.late_at: dict[str, float] = {}  # When each worker last missed a deadline.
        self.credited: set[int] = set()  # Tasks whose result is durable.
        self.checkpointed: set[int] = set()  # Tasks whose result is in every cold standby's checkpoint.

    @property
    def is_over(self) -> bool:
        """Return whether this supervisor does not lead any more, or leads another epoch."""
        return self.supervisor.leader_term is not self

    # Taking over.

    async def begin(self, newest: View, reason: Reason) -> None:
        """Wait until the arbiters know this leader, complete the table, then accept requests."""
        supervisor = self.supervisor
        is_cold = self.options.standby == "cold"
        supervisor.save_has_led(has_led=True)
        is_switch = newest.leader not in ("", supervisor.node_id)
        if is_switch and is_cold:
            supervisor.save_is_replayed(is_replayed=False)
        await supervisor.store.sync("take-over")

        # A crash may have interrupted an earlier take-over of this node.
        is_incomplete = not supervisor.is_replayed
        supervisor.emit(LeadsEpoch(epoch=self.epoch, by=reason))
        supervisor.spawn(self.send_heartbeats)
        await self.wait_until_ready(needs_recalls=is_incomplete)
        if self.is_over:
            return

        if is_incomplete:
            await self.replay()
        # An open task stays with the worker that had it. If no result comes in time, `reassign_late` moves it.
        for entry in supervisor.entries.values():
            if entry.run:
                self.credited.add(entry.task)
            else:
                self.start_timeout(entry.task, entry.worker)
        self.is_serving = True
        if is_switch:
            supervisor.emit(Promoted(epoch=self.epoch, by=reason))
        supervisor.emit(Serving(epoch=self.epoch, tasks=len(supervisor.entries), done=len(self.credited)))
        if is_cold:
            supervisor.spawn(self.replication.ship_checkpoints)

    async def wait_until_ready(self, *, needs_recalls: bool) -> None:
        """Wait until the arbiters have this leader's view and, if needed, all workers have reported, or it is over."""
        while not self.is_over:
            if self.roster.is_settled and (not needs_recalls or self.has_all_recalls()):
                return
            await self.supervisor.sleep(self.options.heartbeat / POLLS_PER_HEARTBEAT)

    def has_all_recalls(self) -> bool:
        """Return whether every worker has reported what it has. A checkpoint is complete only with that."""
        return len(self.recalled) == len(self.supervisor.workers)

    async def replay(self) -> None:
        """Add to a checkpoint what the workers have. Only the latest assignment of each task counts."""
        latest: dict[int, Entry] = {}
        for worker, all_held in sorted(self.recalled.items()):
            for held in all_held:
                if held.task not in latest or held.fence > latest[held.task].fence:
                    latest[held.task] = Entry(held.task, held.fence, worker, held.run)

        for entry in latest.values():
            local = self.supervisor.entries.get(entry.task)
            # A result in the checkpoint already counts, and stays. An open task takes the worker's state, unless that
            # belongs to an older assignment. With equal fences, the worker may have finished it since the checkpoint.
            if local is None or (not local.run and entry.fence >= local.fence):
                self.supervisor.emit(Recovered(epoch=self.epoch, task=entry.task, run=entry.run))
                self.supervisor.save_entry(entry)
        self.supervisor.save_is_replayed(is_replayed=True)
        await self.supervisor.store.sync("replay")

    # Staying the leader.

    async def send_heartbeats(self) -> None:
        """Tell all nodes who leads. Drop silent standbys, and assign late tasks again."""
        supervisor = self.supervisor
        roster = self.roster
        while not self.is_over:
            for arbiter in supervisor.arbiters:
                await supervisor.send(arbiter, Lead(view=roster.target))
            for standby in self.standbys:
                await supervisor.send(standby, Beat(epoch=self.epoch, session=roster.sessions.get(standby, 0)))
            for worker in supervisor.workers:
                if worker not in self.recalled:
                    await supervisor.send(worker, Recall(epoch=self.epoch))

            roster.drop_silent(supervisor.clock.now() - self.options.suspect)
            if self.options.standby == "hot":
                roster.update_target()
            if self.is_serving:
                await self.reassign_late()
            await supervisor.sleep(self.options.heartbeat)

    def count_arbiter(self, followed: Followed) -> None:
        """Count an arbiter that has the view."""
        self.roster.record_arbiter(followed.src, (followed.epoch, followed.version), self.supervisor.clock.now())
        self.roster.settle_view(self.supervisor.quorum())

    def is_backed(self) -> bool:
        """Return whether a majority of the arbiters has answered lately. Else there may be another leader."""
        return self.roster.is_backed(self.supervisor.clock.now() - self.options.suspect, self.supervisor.quorum())

    async def end(self) -> None:
        """Tell waiting clients that the outcome of their tasks is unknown."""
        unanswered = list(chain.from_iterable(self.waiting.values()))  # A copy: `waiting` may change while we reply.
        for request in unanswered:
            await self.supervisor.reply(request, Error(code=ErrorCode.CRASH, text="deposed"))

    # Tasks.

    async def accept(self, accept: Accept) -> None:
        """Accept a task, and answer when it is done. If the task came before, the client waits with the others."""
        if accept.task in self.credited:
            await self.supervisor.reply(accept, SubmitOk(run=self.supervisor.entries[accept.task].run))
            return
        self.waiting.setdefault(accept.task, []).append(accept)
        if accept.task not in self.supervisor.entries:
            await self.hand_out(accept.task)

    async def hand_out(self, task: int) -> None:
        """Queue a task, and assign all queued tasks, one batch after the other. Each batch takes `assign_cost`.

        Only one call runs the loop at a time. A call that comes meanwhile just adds its task to the queue.
        """
        self.pending[task] = None
        if self.is_handing_out:
            return
        self.is_handing_out = True
        while self.pending and not self.is_over:
            if self.options.assign_cost:
                await self.supervisor.sleep(self.options.assign_cost)
            tasks = list(islice(self.pending, self.options.batch))
            worker = self.choose_worker()
            for batched in tasks:
                del self.pending[batched]
                self.start_timeout(batched, worker)
            self.supervisor.spawn(self.assign, tasks, worker)
        self.is_handing_out = False

    def start_timeout(self, task: int, worker: str) -> None:
        """Start the timeout of a task. It is long enough for one worker to do all assigned tasks.

        A fixed timeout would fail under load. With 30 tasks of 10 ms at one worker, the last waits 300 ms, and would
        miss a timeout of 150 ms. The leader would assign it again, and the first result would no longer count. That
        adds work, so the backlog would never end.
        """
        timeout = max(self.options.task_timeout, len(self.running) * self.options.work)
        self.running[task] = RunningTask(self.supervisor.clock.now() + timeout, worker)

    def choose_worker(self) -> str:
        """Return the worker with the fewest tasks. Prefer workers that were not late just now."""
        supervisor = self.supervisor
        penalty_start = supervisor.clock.now() - LATE_PENALTY_S
        timely = [worker for worker in supervisor.workers if self.late_at.get(worker, -math.inf) <= penalty_start]
        load = Counter(running.worker for running in self.running.values())
        candidates = timely or supervisor.workers
        return min(candidates, key=lambda worker: (load[worker], supervisor.random.random()))  # Ties are random.

    async def assign(self, tasks: list[int], worker: str) -> None:
        """Save the assignment of these tasks, then send it to the worker. Skip tasks that were done meanwhile."""
        supervisor = self.supervisor
        table = supervisor.entries
        new_tasks = [task for task in tasks if task not in table]
        open_tasks = [task for task in tasks if task not in table or not table[task].run]
        entries = [Entry(task, self.next_fence(task), worker) for task in open_tasks]
        if not entries or not await self.replication.commit(entries):
            return

        for task in new_tasks:
            supervisor.emit(TaskAccepted(epoch=self.epoch, task=task))
        # An entry that is no longer in the table went to another worker during the commit.
        orders = [Order(entry.task, entry.fence) for entry in entries if table[entry.task] is entry]
        for order in orders:
            supervisor.emit(Assigned(epoch=self.epoch, task=order.task, worker=worker))
        await supervisor.send(worker, Assign(epoch=self.epoch, orders=orders))

    def next_fence(self, task: int) -> Fence:
        """Return a fence that is higher than all earlier ones of this task."""
        entry = self.supervisor.entries.get(task)
        if entry is None or entry.fence.epoch != self.epoch:
            return Fence(self.epoch, 1)
        return Fence(self.epoch, entry.fence.number + 1)

    async def reassign_late(self) -> None:
        """Assign late tasks to other workers."""
        now = self.supervisor.clock.now()
        late = {task: worker for task, (deadline, worker) in self.running.items() if deadline < now}
        for task, worker in late.items():
            del self.running[task]
            self.late_at[worker] = now
            self.supervisor.spawn(self.hand_out, task)

    async def receive_result(self, done: Done) -> None:
        """Count a worker's result if it is for the latest assignment. Release it once no takeover can lose it."""
        held = done.held
        entry = self.supervisor.entries.get(held.task)
        if entry is not None and self.supervisor.counts_as_result(entry, held):
            self.late_at.pop(done.src, None)
            await self.credit(Entry(held.task, held.fence, done.src, held.run))
        # A cold standby recovers from the workers what its checkpoint lacks. So a worker must keep its result until a
        # checkpoint has it. In the other designs, a credited result is already on every disk that matters.
        safe_tasks = self.checkpointed if self.options.standby == "cold" else self.credited
        if held.task in safe_tasks:
            await self.supervisor.send(done.src, Release(task=held.task))

    async def credit(self, entry: Entry) -> None:
        """Count this run of a task, and answer the clients that wait for it."""
        self.running.pop(entry.task, None)
        if await self.replication.commit([entry]):
            self.credited.add(entry.task)
            self.supervisor.emit(Finished(epoch=self.epoch, task=entry.task, run=entry.run))
            for request in self.waiting.pop(entry.task, []):
                await self.supervisor.reply(request, SubmitOk(run=entry.run))

    async def review(self, review: Review) -> None:
        """Return the run that counts for each task."""
        runs = {str(task): self.supervisor.entries[task].run for task in sorted(self.credited)}
        await self.supervisor.reply(review, AuditOk(runs=runs))


# How the leader copies its table to the standbys.
#
# A standby first joins, and gets the whole table. What follows depends on the option `standby`:
#
# - "hot": `commit` sends every change, and waits until each standby that may take over has it on disk.
# - "cold": `commit` waits only for the leader's disk, and `ship_checkpoints` sends the whole table from time to time.
#   Workers keep their results until a checkpoint has them, so that a takeover loses none.


APPENDS_PER_RETRY = 4
"""How often the leader repeats a refused `Append` within the time `retry`. Clients wait meanwhile."""


class Replication:
    """Copies the leader's table to the standbys: each change at once (hot), or all of it from time to time (cold)."""

    def __init__(self, leader_term: LeaderTerm) -> None:
        self.leader_term = leader_term
        self.roster = leader_term.roster
        self.supervisor = leader_term.supervisor
        self.options = leader_term.options

    async def commit(self, entries: list[Entry]) -> bool:
        """Change the table, wait until the change is durable, and return whether this node still leads.

        The loop asks the roster again after each pass. A silent standby blocks the commit until the arbiters have saved
        a view without it. The result is False if this node has stopped leading meanwhile.
        """
        for entry in entries:
            self.supervisor.save_entry(entry)
        await self.supervisor.store.sync("commit")
        acknowledged: set[str] = set()
        while self.options.standby == "hot" and not self.leader_term.is_over:
            behind = self.roster.standbys_to_wait_for(acknowledged)
            if not behind:
                break
            for standby in behind:
                if await self.append(standby, entries):
                    acknowledged.add(standby)
        return not self.leader_term.is_over

    async def append(self, standby: str, entries: list[Entry]) -> bool:
        """Send a change to a standby. Return whether it is on its disk."""
        session = self.roster.sessions.get(standby, 0)
        append = Append(epoch=self.leader_term.epoch, session=session, entries=entries)
        try:
            await self.supervisor.rpc(standby, append, self.options.suspect, AppendOk)
        except RpcError:
            # Pause before `commit` tries again. The standby will finish joining, or the leader will drop it.
            await self.supervisor.sleep(self.options.retry / APPENDS_PER_RETRY)
            return False
        return True

    async def admit(self, join: Join) -> None:
        """Add to this table what a joining supervisor has and this one lacks, then send it the whole table."""
        for remote in join.entries:
            local = self.supervisor.entries.get(remote.task)
            if remote.run and (local is None or not local.run):
                await self.leader_term.credit(remote)
            elif local is None:
                await self.leader_term.hand_out(remote.task)

        session = self.roster.begin_session(join.src, self.supervisor.clock.now())
        entries = list(self.supervisor.entries.values())
        await self.supervisor.store.sync("join")  # A standby must not have what a crash here would undo.
        await self.supervisor.reply(join, Joined(session=session, entries=entries))

    async def ship_checkpoints(self) -> None:
        """Send checkpoints to all standbys. When all have one, workers may delete the results that are in it."""
        number = 0
        while not self.leader_term.is_over:
            await self.supervisor.sleep(self.options.checkpoint)
            number += 1
            entries = list(self.supervisor.entries.values())
            credited = set(self.leader_term.credited)  # A copy: later results are not in this checkpoint.
            await self.supervisor.store.sync("checkpoint")
            shipped = [await self.send_checkpoint(standby, number, entries) for standby in self.leader_term.standbys]
            if all(shipped):
                self.leader_term.checkpointed |= credited

    async def send_checkpoint(self, standby: str, number: int, entries: list[Entry]) -> bool:
        """Send a checkpoint to a standby. Return whether it is on its disk."""
        session = self.roster.sessions.get(standby, 0)
        checkpoint = Checkpoint(epoch=self.leader_term.epoch, session=session, number=number, entries=entries)
        try:
            await self.supervisor.rpc(standby, checkpoint, self.options.request_timeout, CheckpointOk)
        except RpcError:
            return False
        self.roster.standby_heard_at[standby] = self.supervisor.clock.now()
        return True
