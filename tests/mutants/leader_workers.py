"""Hand-written mutants of the pattern `leader-workers`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

LEADER_WORKERS = (
    # One arbiter is a quorum.
    Mutant(
        pattern="leader-workers",
        name="self-promotes",
        edits=(
            Edit(
                "Supervisor.quorum",
                old='return 1 if self.options.standby == "none" else majority(len(self.placement["arbiter"]))',
                new="return 1",
            ),
        ),
        check="fencing",
        schedule="leader-workers/partition",
    ),
    # A result counts before the hot standby has it.
    Mutant(
        pattern="leader-workers",
        name="ack-early",
        edits=(
            Edit(
                "LeaderTerm.commit",
                old="acknowledged: set[str] = set()",
                new="""
                acknowledged: set[str] = set()
                if entries[0].run:
                    for standby in self.roster.standbys_to_wait_for(acknowledged):
                        self.role.spawn(lambda standby=standby: self.append(standby, entries))
                    return True
                """,
            ),
        ),
        check="no-lost-tasks-on-failover",
        schedule="leader-workers/slow-standby",
    ),
    # An old leader that restarts takes over from its successor.
    Mutant(
        pattern="leader-workers",
        name="fail-back",
        edits=(
            Edit(
                "Candidacy.was_replaced",
                old='return self.reason == "itself" and self.newest.leader not in ("", self.supervisor.node_id)',
                new="return False",
            ),
        ),
        check="no-automatic-failover",
        schedule="leader-workers/comes-back-unaware",
    ),
    # A cold standby serves without the reports of the workers.
    Mutant(
        pattern="leader-workers",
        name="cold-asks-nobody",
        edits=(
            Edit(
                "LeaderTerm.has_all_recalls",
                old='return len(self.recalled) == len(self.role.placement["worker"])',
                new="return True",
            ),
        ),
        check="no-lost-tasks-on-failover",
        schedule="leader-workers/cold-partition",
    ),
    # A crash during a failover makes the new leader skip the replay.
    Mutant(
        pattern="leader-workers",
        name="cold-replay-interrupted",
        edits=(
            Edit(
                "LeaderTerm.begin",
                old="is_incomplete = not self.table.is_complete",
                new='is_incomplete = is_switch and self.options.standby == "cold"',
            ),
        ),
        check="no-lost-tasks-on-failover",
        schedule="leader-workers/cold-crash-during-take-over",
    ),
    # Workers delete results that no checkpoint has yet.
    Mutant(
        pattern="leader-workers",
        name="cold-releases-early",
        edits=(
            Edit(
                "LeaderTerm.receive_result",
                old='safe_tasks = self.checkpointed if self.options.standby == "cold" else self.finished',
                new="safe_tasks = self.finished",
            ),
        ),
        check="no-lost-tasks-on-failover",
        schedule="leader-workers/cold-automatic",
    ),
    # A worker forgets the epoch in a restart.
    Mutant(
        pattern="leader-workers",
        name="epoch-in-memory",
        edits=(Edit("Worker.start", old="self.epoch, self.leader = obeyed", new='self.epoch, self.leader = 0, ""'),),
        check="worker-fencing",
        schedule="leader-workers/late-orders",
    ),
    # A task that finished while it waited for a new worker is opened again.
    Mutant(
        pattern="leader-workers",
        name="reassigns-finished-tasks",
        edits=(
            Edit(
                "LeaderTerm.assign",
                old="open_tasks = [task for task in tasks if task not in table or not table[task].is_done]",
                new="open_tasks = tasks",
            ),
        ),
        check="idempotency",
        schedule="leader-workers/late-results",
    ),
    # A hot standby takes over although the leader had dropped it.
    Mutant(
        pattern="leader-workers",
        name="stale-standby-leads",
        edits=(
            Edit(
                "Candidacy.may_succeed",
                old='return self.supervisor.options.standby != "hot" or is_up_to_date',
                new="return True",
            ),
        ),
        check="no-lost-tasks-on-failover",
        schedule="leader-workers/dropped-standby",
    ),
    # A leader stops waiting for a silent standby before the arbiters know.
    Mutant(
        pattern="leader-workers",
        name="drops-its-standby-alone",
        edits=(
            Edit(
                "Roster.standbys_to_wait_for",
                old="successors = {*self.view.in_sync, *self.target.in_sync, *self.sessions}",
                new="successors = {*self.sessions}",
            ),
        ),
        check="idempotency",
        schedule="leader-workers/cut-off-at-work",
    ),
    # An arbiter promises one epoch to two supervisors.
    Mutant(
        pattern="leader-workers",
        name="promises-twice",
        edits=(
            Edit(
                "Arbiter.may_promise",
                old="return epoch > self.promised.epoch or Promise(epoch, candidate) == self.promised",
                new="return epoch >= self.promised.epoch",
            ),
        ),
        check="election-safety",
        schedule="leader-workers/two-orders",
    ),
    # An arbiter forgets its promise in a restart.
    Mutant(
        pattern="leader-workers",
        name="promise-in-memory",
        edits=(
            Edit(
                "Arbiter.start",
                old='self.promised: Promise = self.store.get("promised", Promise, NO_PROMISE)',
                new="self.promised = NO_PROMISE",
            ),
        ),
        check="election-safety",
        schedule="leader-workers/two-orders",
    ),
    # A standby claims an epoch although the arbiters still hear the leader.
    Mutant(
        pattern="leader-workers",
        name="claims-without-quorum",
        edits=(
            Edit(
                "Candidacy.is_leader_wanted",
                old='if self.reason in {"detector", "election"}:',
                new="if False:",
            ),
        ),
        check="leader-changes",
        schedule="leader-workers/cut-from-standby",
    ),
    # Deadlines follow a clock that is set back.
    Mutant(
        pattern="leader-workers",
        name="clock-runs-backwards",
        edits=(
            Edit(
                "Supervisor.start",
                old="self.clock = ForwardClock(self)",
                new="""
                self.clock = ForwardClock(self)
                self.clock.now = lambda started_at=self.now(): self.now() - started_at
                """,
            ),
        ),
        check="no-task-lost",
        schedule="leader-workers/clock-set-back",
    ),
    # Three of five nodes are a majority, but the leader wants four.
    Mutant(
        pattern="leader-workers",
        name="needs-more-than-a-majority",
        edits=(
            Edit(
                "Supervisor.quorum",
                old='return 1 if self.options.standby == "none" else majority(len(self.placement["arbiter"]))',
                new='return 1 if self.options.standby == "none" else majority(len(self.placement["arbiter"])) + 1',
            ),
        ),
        check="availability",
        schedule="leader-workers/partition",
    ),
)
