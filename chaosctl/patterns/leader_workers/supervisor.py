"""The supervisor: leads, or stands by to take over.

A standby joins the leader, and gets its table: every change at once (hot), or a copy from time to time (cold). It tries
to lead when it hears no leader, or when an operator orders it. For this it needs a new epoch, which a majority of the
arbiters must promise to it (arbiter.py). A hot standby also needs the leader's whole table: the newest view says which
standbys have it.
"""

from collections import Counter
from collections.abc import Sized
from dataclasses import dataclass, field
from functools import partial

from chaosctl.node.messages import Error, ErrorCode, RpcError
from chaosctl.node.pattern import majority
from chaosctl.node.role import Role
from chaosctl.patterns.clock import ForwardClock
from chaosctl.patterns.failure_detector import Suspicion
from chaosctl.patterns.leader_workers.messages import (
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
    Held,
    InStep,
    Join,
    Joined,
    Lead,
    LeadsEpoch,
    Order,
    Promoted,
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
from chaosctl.patterns.leader_workers.options import LeaderWorkersOptions

CopyVersion = tuple[int, int, int]
"""Epoch, session and checkpoint number of the table that a standby has installed."""


class Supervisor(Role[LeaderWorkersOptions]):
    """A node that may lead. `leader_term` is None while it stands by."""

    async def start(self) -> None:
        """Restart with the table that was synced. The last leader tries to lead again, the others stand by."""
        self.supervisors = self.placement["supervisor"]
        self.workers = self.placement["worker"]
        self.arbiters = self.placement["arbiter"]
        self.entries: dict[int, Entry] = {entry.task: entry for entry in self.store.scan("task/", Entry).values()}
        self.epoch = self.store.get("epoch", int, 0)
        self.joined: CopyVersion = self.store.get("joined", CopyVersion, (0, 0, 0))
        is_first = self.node_id == self.supervisors[0] and self.options.switch != "election"
        self.has_led: bool = self.store.get("has-led", bool, is_first)
        self.is_replayed: bool = self.store.get("is-replayed", bool, True)
        # The start of the last leader is part of the time for which it was down.
        self.is_loaded = self.has_led or self.options.standby != "cold"
        self.leader_term: LeaderTerm | None = None
        self.candidacy: Candidacy | None = None
        self.is_ordered = False
        self.is_joining = False
        self.surveys = 0
        self.clock = ForwardClock(self)
        self.suspicion = Suspicion(self)
        self.spawn(self.stand_by)

    def needed(self) -> int:
        """Return how many arbiters decide: a majority. Without a standby, no other node can lead, and one is enough."""
        return 1 if self.options.standby == "none" else majority(len(self.arbiters))

    # Standing by.

    async def stand_by(self) -> None:
        """Try to lead when there is a reason."""
        while True:
            await self.sleep(self.options.heartbeat * self.random.uniform(0.75, 1.25))
            if self.leader_term is None and (by := self.reason()):
                if not self.is_loaded:
                    await self.load()
                if self.reason() == by:  # The leader may have come back meanwhile.
                    await self.ask_to_lead(by)

    async def load(self) -> None:
        """Take the time that a cold standby needs to start its service, and to read its checkpoint."""
        await self.sleep(self.options.start_cost + len(self.entries) / self.options.load_rate)
        self.is_loaded = True

    def reason(self) -> str:
        """Return the reason why this node should lead, or ""."""
        if self.has_led:
            return "itself"
        if self.is_ordered:
            return "operator"
        if not self.suspicion.is_raised() or not self.may_switch():
            return ""
        return "election" if self.options.switch == "election" else "detector"

    def may_switch(self) -> bool:
        """Return whether a silent leader is a reason."""
        return self.options.standby != "none" and self.options.switch != "manual"

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:  # noqa: ARG002 (takes none)
        """Obey an operator: `promote` makes a standby lead."""
        if command == "promote" and self.options.standby != "none":
            self.is_ordered = self.leader_term is None

    async def ask_to_lead(self, by: str) -> None:
        """Try to win a new epoch, and lead it."""
        if by == "election":  # All supervisors may try. Random pauses make it likely that one is alone.
            await self.sleep(self.random.uniform(0, self.options.suspect))
            if self.reason() != by:
                return
        self.surveys += 1
        self.candidacy = candidacy = Candidacy(self, by, self.surveys)
        newest = await candidacy.win()
        self.candidacy = None
        if newest is not None:
            self.leader_term = LeaderTerm(self, candidacy.epoch)
            self.is_ordered = False
            await self.leader_term.begin(newest, by)

    def may_follow(self, newest: View, by: str) -> bool:
        """Return whether this node may lead after the newest view."""
        if by == "itself" and newest.leader not in ("", self.node_id):
            self.note_led(has_led=False)  # Another node has led since. This one does not take over from it.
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
        if (leader_term := self.leader_term) is not None:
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
        if self.joined[:2] == (beat.epoch, beat.session):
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
            await self.install(joined.entries, (epoch, joined.session, 0))

    async def install(self, entries: list[Entry], joined: CopyVersion) -> None:
        """Replace the table, and return when this is on disk."""
        for task in self.entries:
            self.store.delete(f"task/{task}")
        self.entries = {}
        for entry in entries:
            self.keep(entry)
        self.is_loaded = self.options.standby != "cold"
        self.joined = joined
        self.store.put("joined", joined)
        self.note_led(has_led=False)
        await self.store.sync("install")

    async def on_append(self, append: Append) -> None:
        """Save changes of the leader's table, if all earlier ones are here."""
        if append.epoch < self.epoch or self.joined[:2] != (append.epoch, append.session):
            raise RpcError(ErrorCode.ABORT, "not in this session")
        for entry in append.entries:
            mine = self.entries.get(entry.task)
            if mine is None or entry.place >= mine.place:  # Appends may overtake each other.
                self.keep(entry)
        await self.store.sync("append")
        await self.reply(append, AppendOk())

    async def on_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the table with a newer checkpoint."""
        place = (checkpoint.epoch, checkpoint.session, checkpoint.number)
        if checkpoint.epoch < self.epoch or place[:2] != self.joined[:2] or place <= self.joined:
            raise RpcError(ErrorCode.ABORT, "not in this session")
        await self.install(checkpoint.entries, place)
        await self.reply(checkpoint, CheckpointOk())

    def note_led(self, *, has_led: bool) -> None:
        """Save whether this node was the last leader, as far as it knows. This is on disk with the next sync."""
        self.has_led = has_led
        self.store.put("has-led", has_led)

    def note_replayed(self, *, is_replayed: bool) -> None:
        """Save whether the table has what the workers had when this node took over. On disk with the next sync."""
        self.is_replayed = is_replayed
        self.store.put("is-replayed", is_replayed)

    def keep(self, entry: Entry) -> None:
        """Save an entry, on disk with the next sync."""
        self.entries[entry.task] = entry
        self.store.put(f"task/{entry.task}", entry)

    # Leading.

    def serving(self) -> "LeaderTerm":
        """Return the state of the leader; raises RpcError if this node does not lead, or cannot be sure of it."""
        leader_term = self.leader_term
        assert leader_term is None or leader_term.epoch == self.epoch, "a supervisor leads only its newest epoch"
        if leader_term is None or not leader_term.is_serving or not leader_term.is_backed():
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "this supervisor does not lead")
        return leader_term

    def is_due(self, entry: Entry, held: Held) -> bool:
        """Return whether a run counts: the task is open, and this is its latest assignment."""
        return not entry.run and held.fence == entry.fence

    async def on_followed(self, followed: Followed) -> None:
        """Count an arbiter that has the view."""
        if self.leader_term is not None and followed.epoch == self.leader_term.epoch:
            self.leader_term.follow(followed)

    async def on_recalled(self, recalled: Recalled) -> None:
        """Remember what a worker had when this epoch began."""
        if self.leader_term is not None and recalled.epoch == self.leader_term.epoch:
            self.leader_term.recalled.setdefault(recalled.src, recalled.held)

    async def on_in_step(self, answer: InStep) -> None:
        """Count a standby that has saved what it got."""
        if self.leader_term is not None and answer.epoch == self.leader_term.epoch:
            self.leader_term.roster.confirm(answer.src, answer.session, self.clock.now())

    async def on_join(self, join: Join) -> None:
        """Let a standby join."""
        leader_term = self.serving()
        if join.epoch != leader_term.epoch:
            raise RpcError(ErrorCode.ABORT, "another epoch")
        await leader_term.replication.admit(join)

    async def on_accept(self, accept: Accept) -> None:
        """Accept a client's task."""
        await self.serving().accept(accept)

    async def on_review(self, review: Review) -> None:
        """Answer a client's audit."""
        await self.serving().review(review)

    async def on_done(self, done: Done) -> None:
        """Receive a worker's result."""
        if self.leader_term is not None and self.leader_term.is_serving:
            await self.leader_term.take(done)


# How a supervisor becomes leader.


class Candidacy:
    """An attempt to lead. A supervisor first asks the arbiters, which promises nothing, then claims a new epoch.

    `by` is the reason: "itself" (it led last), "operator", "detector" or "election".
    """

    def __init__(self, supervisor: Supervisor, by: str, survey: int) -> None:
        self.supervisor = supervisor
        self.by = by
        self.survey = survey
        self.epoch = 0
        self.reports: dict[str, Told] = {}
        self.claimed: dict[str, Claimed] = {}

    async def win(self) -> View | None:
        """Return the newest view before the epoch that this node has won, or None if it has not won."""
        supervisor = self.supervisor
        for arbiter in supervisor.arbiters:
            await supervisor.send(arbiter, Ask(survey=self.survey))
        await self.wait_for_majority(self.reports)
        if not self.may_claim():
            return None
        epoch = max(supervisor.epoch, *(report.view.epoch for report in self.reports.values())) + 1
        self.epoch = supervisor.epoch = epoch
        supervisor.store.put("epoch", epoch)
        await supervisor.store.sync("claim")  # After a crash, this standby must not join an older leader.
        for arbiter in supervisor.arbiters:
            await supervisor.send(arbiter, Claim(epoch=epoch))
        await self.wait_for_majority(self.claimed)
        if len(self.claimed) < supervisor.needed() or supervisor.epoch != self.epoch:
            return None
        newest = max((claimed.view for claimed in self.claimed.values()), key=lambda view: view.place)
        return newest if supervisor.may_follow(newest, self.by) else None

    async def wait_for_majority(self, answers: Sized) -> None:
        """Wait until a majority of the arbiters has answered, or until a silent leader would be suspected."""
        supervisor = self.supervisor
        deadline = supervisor.clock.now() + supervisor.options.suspect
        while len(answers) < supervisor.needed() and supervisor.clock.now() < deadline:
            await supervisor.sleep(supervisor.options.retry / 5)

    def may_claim(self) -> bool:
        """Return whether a majority has answered, and nothing speaks against a new leader."""
        supervisor = self.supervisor
        if len(self.reports) < supervisor.needed():
            return False
        suspecting = sum(1 for report in self.reports.values() if report.is_suspected)
        if self.by in {"detector", "election"} and suspecting < supervisor.needed():
            return False  # Others hear the leader: only this node does not.
        newest = max((report.view for report in self.reports.values()), key=lambda view: view.place)
        return supervisor.may_follow(newest, self.by)

    def count(self, answer: Told | Claimed) -> None:
        """Count the answer of an arbiter if it belongs to this attempt."""
        if isinstance(answer, Told) and answer.survey == self.survey:
            self.reports[answer.src] = answer
        elif isinstance(answer, Claimed) and answer.epoch == self.epoch:
            self.claimed[answer.src] = answer


# What a supervisor does while it leads.


LATE_PENALTY_S = 1.0
"""Seconds for which a worker that was late gets no task, unless it finishes one."""


class LeaderTerm:
    """The state of a supervisor while it leads one epoch: it assigns tasks, and counts what is done.

    A task may run more than once, but only one run counts: the first one that is reported for the latest assignment. It
    counts when it is in the table on disk and, with a hot standby, on the disks of all standbys in step.
    """

    def __init__(self, supervisor: Supervisor, epoch: int) -> None:
        self.supervisor = supervisor
        self.options = supervisor.options
        self.epoch = epoch
        self.roster = Roster(View(epoch, 0, supervisor.node_id, (supervisor.node_id,)))
        self.replication = Replication(self)
        self.others = [node for node in supervisor.supervisors if node != supervisor.node_id]
        self.is_serving = self.is_handing_out = False
        self.recalled: dict[str, list[Held]] = {}  # What each worker held when this epoch began.
        self.waiting: dict[int, list[Accept]] = {}  # Unanswered requests, by task.
        self.pending: dict[int, None] = {}  # Tasks to assign, as an ordered set.
        self.due: dict[int, tuple[float, str]] = {}  # Deadline and worker of each running task.
        self.late_at: dict[str, float] = {}  # When each worker last missed a deadline.
        self.credited: set[int] = set()  # Tasks whose result is durable.
        self.covered: set[int] = set()  # Tasks whose result is in every cold standby's checkpoint.

    @property
    def is_over(self) -> bool:
        """Return whether this supervisor does not lead any more, or leads another epoch."""
        return self.supervisor.leader_term is not self

    async def begin(self, newest: View, by: str) -> None:
        """Wait until the arbiters know this leader, complete the table, then accept requests."""
        supervisor = self.supervisor
        is_cold = self.options.standby == "cold"
        supervisor.note_led(has_led=True)
        is_switch = newest.leader not in ("", supervisor.node_id)
        if is_switch and is_cold:
            supervisor.note_replayed(is_replayed=False)
        await supervisor.store.sync("take-over")
        # A crash may have interrupted an earlier take-over of this node.
        is_incomplete = not supervisor.is_replayed
        supervisor.emit(LeadsEpoch(epoch=self.epoch, by=by))
        supervisor.spawn(self.send_heartbeats)
        while not self.is_over and not (self.roster.is_settled and (not is_incomplete or self.knows_all())):
            await supervisor.sleep(self.options.heartbeat / 4)
        if self.is_over:
            return
        if is_incomplete:
            await self.replay()
        for entry in supervisor.entries.values():
            if entry.run:
                self.credited.add(entry.task)
            else:
                self.expect(entry.task, entry.worker)
        self.is_serving = True
        if is_switch:
            supervisor.emit(Promoted(epoch=self.epoch, by=by))
        supervisor.emit(Serving(epoch=self.epoch, tasks=len(supervisor.entries), done=len(self.credited)))
        if is_cold:
            supervisor.spawn(self.replication.ship)

    def knows_all(self) -> bool:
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
            mine = self.supervisor.entries.get(entry.task)
            if mine is None or (not mine.run and entry.fence >= mine.fence):
                self.supervisor.emit(Recovered(epoch=self.epoch, task=entry.task, run=entry.run))
                self.supervisor.keep(entry)
        self.supervisor.note_replayed(is_replayed=True)
        await self.supervisor.store.sync("replay")

    async def send_heartbeats(self) -> None:
        """Tell all nodes who leads. Drop silent standbys, and assign late tasks again."""
        supervisor = self.supervisor
        roster = self.roster
        while not self.is_over:
            for arbiter in supervisor.arbiters:
                await supervisor.send(arbiter, Lead(view=roster.target))
            for other in self.others:
                await supervisor.send(other, Beat(epoch=self.epoch, session=roster.sessions.get(other, 0)))
            for worker in supervisor.workers:
                if worker not in self.recalled:
                    await supervisor.send(worker, Recall(epoch=self.epoch))
            roster.drop_silent(supervisor.clock.now() - self.options.suspect)
            if self.options.standby == "hot":
                roster.revise()
            if self.is_serving:
                await self.reassign_late()
            await supervisor.sleep(self.options.heartbeat)

    def follow(self, followed: Followed) -> None:
        """Count an arbiter that has the view."""
        self.roster.follow(followed.src, (followed.epoch, followed.version), self.supervisor.clock.now())
        self.roster.establish(self.supervisor.needed())

    def is_backed(self) -> bool:
        """Return whether a majority of the arbiters has answered lately. Else there may be another leader."""
        return self.roster.is_backed(self.supervisor.clock.now() - self.options.suspect, self.supervisor.needed())

    async def end(self) -> None:
        """Tell waiting clients that the outcome of their tasks is unknown."""
        for request in [request for requests in self.waiting.values() for request in requests]:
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
        """Assign pending tasks, one batch after the other. Each batch takes `assign_cost`."""
        self.pending[task] = None
        if self.is_handing_out:
            return
        self.is_handing_out = True
        while self.pending and not self.is_over:
            if self.options.assign_cost:
                await self.supervisor.sleep(self.options.assign_cost)
            tasks = list(self.pending)[: self.options.batch]
            worker = self.choose_worker()
            for batched in tasks:
                del self.pending[batched]
                self.expect(batched, worker)
            self.supervisor.spawn(partial(self.assign, tasks, worker))
        self.is_handing_out = False

    def expect(self, task: int, worker: str) -> None:
        """Start the timeout of a task. It is long enough for one worker to do all assigned tasks.

        With a fixed timeout, a backlog never ends: each task is assigned again while it waits, so no result counts.
        """
        timeout = max(self.options.task_timeout, len(self.due) * self.options.work)
        self.due[task] = (self.supervisor.clock.now() + timeout, worker)

    def choose_worker(self) -> str:
        """Return the worker with the fewest tasks. Prefer workers that were not late just now."""
        supervisor = self.supervisor
        since = self.supervisor.clock.now() - LATE_PENALTY_S
        timely = [worker for worker in supervisor.workers if self.late_at.get(worker, since) <= since]
        load = Counter(worker for _, worker in self.due.values())
        return min(timely or supervisor.workers, key=lambda worker: (load[worker], supervisor.random.random()))

    async def assign(self, tasks: list[int], worker: str) -> None:
        """Assign tasks to a worker, without those that were done meanwhile."""
        supervisor = self.supervisor
        known = self.supervisor.entries
        new = [task for task in tasks if task not in known]
        still_open = [task for task in tasks if task in new or not known[task].run]
        entries = [Entry(task, self.next_fence(task), worker) for task in still_open]
        if not entries or not await self.replication.commit(entries):
            return
        for task in still_open:
            if task in new:
                supervisor.emit(TaskAccepted(epoch=self.epoch, task=task))
        orders = [Order(entry.task, entry.fence) for entry in entries if known[entry.task] is entry]
        for order in orders:  # Others went to another worker while this waited.
            supervisor.emit(Assigned(epoch=self.epoch, task=order.task, worker=worker))
        await supervisor.send(worker, Assign(epoch=self.epoch, orders=orders))

    def next_fence(self, task: int) -> Fence:
        """Return a fence that is higher than all earlier ones of this task."""
        old = self.supervisor.entries.get(task)
        epoch, number = old.fence if old else (0, 0)
        return (epoch, number + 1) if epoch == self.epoch else (self.epoch, 1)

    async def reassign_late(self) -> None:
        """Assign late tasks to other workers."""
        now = self.supervisor.clock.now()
        late = {task: worker for task, (deadline, worker) in self.due.items() if deadline < now}
        for task, worker in late.items():
            del self.due[task]
            self.late_at[worker] = now
            self.supervisor.spawn(partial(self.hand_out, task))

    async def take(self, done: Done) -> None:
        """Count a worker's result if it is for the latest assignment. Release it if it is safe here."""
        held = done.held
        entry = self.supervisor.entries.get(held.task)
        if entry is not None and self.supervisor.is_due(entry, held):
            self.late_at.pop(done.src, None)
            await self.credit(Entry(held.task, held.fence, done.src, held.run))
        if held.task in (self.covered if self.options.standby == "cold" else self.credited):
            await self.supervisor.send(done.src, Release(task=held.task))

    async def credit(self, entry: Entry) -> None:
        """Count this run of a task, and answer the clients that wait for it."""
        self.due.pop(entry.task, None)
        if await self.replication.commit([entry]):
            self.credited.add(entry.task)
            self.supervisor.emit(Finished(epoch=self.epoch, task=entry.task, run=entry.run))
            for request in self.waiting.pop(entry.task, []):
                await self.supervisor.reply(request, SubmitOk(run=entry.run))

    async def review(self, review: Review) -> None:
        """Return the run that counts for each task."""
        runs = {str(task): self.supervisor.entries[task].run for task in sorted(self.credited)}
        await self.supervisor.reply(review, AuditOk(runs=runs))


# Copies of the table.


class Replication:
    """Copies the leader's table to the standbys: each change at once (hot), or all of it from time to time (cold)."""

    def __init__(self, leader_term: LeaderTerm) -> None:
        self.leader_term = leader_term
        self.roster = leader_term.roster
        self.supervisor = leader_term.supervisor
        self.options = leader_term.options

    async def commit(self, entries: list[Entry]) -> bool:
        """Change the table. Return whether this node still leads when no crash can undo the change."""
        for entry in entries:
            self.supervisor.keep(entry)
        await self.supervisor.store.sync("commit")
        acknowledged: set[str] = set()
        while self.options.standby == "hot" and not self.leader_term.is_over:
            behind = self.roster.behind(acknowledged)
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
            await self.supervisor.sleep(self.options.retry / 4)  # It may still join, or will be dropped.
            return False
        return True

    async def admit(self, join: Join) -> None:
        """Add to this table what a joining supervisor has and this one lacks, then send it the whole table."""
        for theirs in join.entries:
            mine = self.supervisor.entries.get(theirs.task)
            if theirs.run and (mine is None or not mine.run):
                await self.leader_term.credit(theirs)
            elif mine is None:
                await self.leader_term.hand_out(theirs.task)
        session = self.roster.admit(join.src, self.supervisor.clock.now())
        entries = list(self.supervisor.entries.values())
        await self.supervisor.store.sync("join")  # A standby must not have what a crash here would undo.
        await self.supervisor.reply(join, Joined(session=session, entries=entries))

    async def ship(self) -> None:
        """Send checkpoints to all standbys. When all have one, workers may delete the results that are in it."""
        number = 0
        while not self.leader_term.is_over:
            await self.supervisor.sleep(self.options.checkpoint)
            number += 1
            entries = list(self.supervisor.entries.values())
            credited = set(self.leader_term.credited)
            await self.supervisor.store.sync("checkpoint")
            shipped = [await self.ship_to(standby, number, entries) for standby in self.leader_term.others]
            if all(shipped):
                self.leader_term.covered |= credited

    async def ship_to(self, standby: str, number: int, entries: list[Entry]) -> bool:
        """Send a checkpoint to a standby. Return whether it is on its disk."""
        session = self.roster.sessions.get(standby, 0)
        checkpoint = Checkpoint(epoch=self.leader_term.epoch, session=session, number=number, entries=entries)
        try:
            await self.supervisor.rpc(standby, checkpoint, self.options.request_timeout, CheckpointOk)
        except RpcError:
            return False
        self.roster.heard_at[standby] = self.supervisor.clock.now()
        return True


# What a leader knows of the other nodes.


@dataclass
class Roster:
    """The nodes that follow a leader: arbiters that have its view, and standbys that have its table.

    `target` is the view that the leader asks the arbiters to save. `view` is the last one that enough of them have on
    disk. A standby has a session, which begins when it joins. Standbys that are `in_step` have saved what the leader
    sent them in it.
    """

    target: View
    view: View = field(default_factory=View)
    followed: dict[str, Fence] = field(default_factory=dict)
    followed_at: dict[str, float] = field(default_factory=dict)
    sessions: dict[str, int] = field(default_factory=dict)
    heard_at: dict[str, float] = field(default_factory=dict)
    in_step: set[str] = field(default_factory=set)
    last_session: int = 0

    def follow(self, arbiter: str, place: Fence, now: float) -> None:
        """Remember which view an arbiter has on disk."""
        self.followed[arbiter] = max(place, self.followed.get(arbiter, (0, 0)))
        self.followed_at[arbiter] = now

    def establish(self, needed: int) -> None:
        """Use the target as the view once enough arbiters have it."""
        if sum(1 for place in self.followed.values() if place >= self.target.place) >= needed:
            self.view = self.target

    @property
    def is_settled(self) -> bool:
        """Return whether enough arbiters have the target."""
        return self.view == self.target

    def is_backed(self, since: float, needed: int) -> bool:
        """Return whether enough arbiters have answered since this time."""
        return sum(1 for heard in self.followed_at.values() if heard >= since) >= needed

    def admit(self, standby: str, now: float) -> int:
        """Begin a session with a standby, and return its number. From now on the standby gets every change."""
        self.last_session += 1
        self.sessions[standby] = self.last_session
        self.in_step.discard(standby)
        self.heard_at[standby] = now
        return self.last_session

    def confirm(self, standby: str, session: int, now: float) -> None:
        """Count a standby as in step, if it has saved what it got in its present session."""
        if self.sessions.get(standby) == session:
            self.in_step.add(standby)
            self.heard_at[standby] = now

    def drop_silent(self, since: float) -> None:
        """End the sessions of standbys that have not answered since this time."""
        for standby in [standby for standby in self.sessions if self.heard_at[standby] < since]:
            del self.sessions[standby]
            self.in_step.discard(standby)

    def revise(self) -> None:
        """Begin a view that names the standbys in step. There is one change of the view at a time."""
        target = self.target
        in_sync = (target.leader, *sorted(self.in_step))
        if self.is_settled and in_sync != tuple(target.in_sync):
            self.target = View(target.epoch, target.version + 1, target.leader, in_sync)

    def behind(self, acknowledged: set[str]) -> list[str]:
        """Return the standbys that must still save an entry: all that may take over, in the view or in the target."""
        owed = {*self.view.in_sync, *self.target.in_sync, *self.sessions}
        return sorted(owed - acknowledged - {self.target.leader})
