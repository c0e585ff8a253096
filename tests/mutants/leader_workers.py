"""Hand-written mutants of `leader-workers`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

LEADER_WORKERS = (
    Mutant(
        "leader-workers",
        "self-promotes",
        (
            Edit(
                "Supervisor.needed",
                'return 1 if self.options.standby == "none" else majority(len(self.arbiters))',
                "return 1",
            ),
        ),
        "one-leader-serves",
        "leader-workers/partition",
    ),
    Mutant(
        "leader-workers",
        "ack-early",
        (
            Edit(
                "Replication.commit",
                "acknowledged: set[str] = set()",
                """
                acknowledged: set[str] = set()
                if entries[0].run:
                    for standby in self.roster.behind(acknowledged):
                        self.supervisor.spawn(lambda standby=standby: self.append(standby, entries))
                    return True
                """,
            ),
        ),
        "recovery-point",
        "leader-workers/slow-standby",
    ),
    Mutant(
        "leader-workers",
        "fail-back",
        (
            Edit(
                "Supervisor.may_follow",
                'if by == "itself" and newest.leader not in ("", self.node_id):',
                "if False:",
            ),
        ),
        "manual-means-manual",
        "leader-workers/comes-back-unaware",
    ),
    Mutant(
        "leader-workers",
        "cold-asks-nobody",
        (
            Edit(
                "LeaderTerm.knows_all",
                "return len(self.recalled) == len(self.supervisor.workers)",
                "return True",
            ),
        ),
        "recovery-point",
        "leader-workers/cold-partition",
    ),
    Mutant(
        "leader-workers",
        "cold-replay-interrupted",
        (
            Edit(
                "LeaderTerm.begin",
                "is_incomplete = not supervisor.is_replayed",
                "is_incomplete = is_switch and is_cold",
            ),
        ),
        "recovery-point",
        "leader-workers/cold-crash-during-take-over",
    ),
    Mutant(
        "leader-workers",
        "cold-releases-early",
        (
            Edit(
                "LeaderTerm.take",
                'if held.task in (self.covered if self.options.standby == "cold" else self.credited):',
                "if held.task in self.credited:",
            ),
        ),
        "recovery-point",
        "leader-workers/cold-automatic",
    ),
    Mutant(
        "leader-workers",
        "epoch-in-memory",
        (Edit("Worker.start", "self.epoch, self.leader = obeyed", 'self.epoch, self.leader = 0, ""'),),
        "obedience",
        "leader-workers/late-orders",
    ),
    Mutant(
        "leader-workers",
        "reassigns-finished-tasks",
        (
            Edit(
                "LeaderTerm.assign",
                "still_open = [task for task in tasks if task in new or not known[task].run]",
                "still_open = tasks",
            ),
        ),
        "one-effect-a-task",
        "leader-workers/late-results",
    ),
    Mutant(
        "leader-workers",
        "stale-standby-leads",
        (
            Edit(
                "Supervisor.may_follow",
                'return self.options.standby != "hot" or not newest.leader or self.node_id in newest.in_sync',
                "return True",
            ),
        ),
        "recovery-point",
        "leader-workers/dropped-standby",
    ),
    Mutant(
        "leader-workers",
        "drops-its-standby-alone",
        (
            Edit(
                "Roster.behind",
                "owed = {*self.view.in_sync, *self.target.in_sync, *self.sessions}",
                "owed = {*self.sessions}",
            ),
        ),
        "one-effect-a-task",
        "leader-workers/cut-off-at-work",
    ),
    Mutant(
        "leader-workers",
        "promises-twice",
        (
            Edit(
                "Arbiter.may_promise",
                "return epoch > self.promised[0] or (epoch, candidate) == self.promised",
                "return epoch >= self.promised[0]",
            ),
        ),
        "election-safety",
        "leader-workers/two-orders",
    ),
    Mutant(
        "leader-workers",
        "promise-in-memory",
        (
            Edit(
                "Arbiter.start",
                'self.promised: tuple[int, str] = self.store.get("promised", tuple[int, str], (0, ""))',
                'self.promised = (0, "")',
            ),
        ),
        "election-safety",
        "leader-workers/two-orders",
    ),
    Mutant(
        "leader-workers",
        "claims-without-quorum",
        (
            Edit(
                "Candidacy.may_claim",
                'if self.by in {"detector", "election"} and suspecting < supervisor.needed():',
                "if False:",
            ),
        ),
        "elections",
        "leader-workers/cut-from-standby",
    ),
    Mutant(
        "leader-workers",
        "clock-runs-backwards",
        (
            Edit(
                "ForwardClock.now",
                "self._elapsed += max(now - self._last_reading, 0.0)",
                "self._elapsed += now - self._last_reading",
            ),
        ),
        "no-task-lost",
        "leader-workers/clock-set-back",
    ),
    Mutant(  # Three of five nodes are a majority.
        "leader-workers",
        "needs-more-than-a-majority",
        (
            Edit(
                "Supervisor.needed",
                'return 1 if self.options.standby == "none" else majority(len(self.arbiters))',
                'return 1 if self.options.standby == "none" else majority(len(self.arbiters)) + 1',
            ),
        ),
        "availability",
        "leader-workers/partition",
    ),
)
