"""Hand-written mutants of `raft`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

RAFT = (
    Mutant(
        "raft",
        "no-log-check",
        (Edit("Voter.is_up_to_date", "return last_log >= self.last_log", "return True"),),
        "leader-completeness",
        "raft/lagging-node-campaigns",
    ),
    Mutant(
        "raft",
        "length-check",
        (
            Edit(
                "Voter.is_up_to_date",
                "return last_log >= self.last_log",
                "return last_log[1] >= self.last_log[1]",
            ),
        ),
        "leader-completeness",
        "raft/longer-and-older",
    ),
    Mutant(
        "raft",
        "truncate-always",
        (
            Edit(
                "Replica.replace_conflicts",
                "for index, entry in enumerate(entries, prev_log_index + 1):",
                """
                self.log = self.log[:prev_log_index]
                for index, entry in enumerate(entries, prev_log_index + 1):
                """,
            ),
        ),
        "leader-completeness",
        "raft/late-entries",
    ),
    Mutant(
        "raft",
        "no-consistency-check",
        (
            Edit(
                "Replica.has_entry",
                "return index <= len(self.log) and self.term_at(index) == term",
                "return index <= len(self.log)",
            ),
        ),
        "log-matching",
        "raft/old-term-suffix",
    ),
    Mutant(
        "raft",
        "no-dedup",
        (
            Edit(
                "Replica.is_under_way",
                "return any(entry.command == command for entry in self.log[self.commit_index :])",
                "return False",
            ),
            Edit(
                "Machine.apply",
                'if command.f != "noop" and not self.is_done(command.client, command.number):',
                'if command.f != "noop":',
            ),
        ),
        "linearizable",
        "raft/submitted-twice",
    ),
    Mutant(
        "raft",
        "local-reads",
        (
            Edit(
                "ReadIndexStore.on_read",
                "await self.ask_leader(read, AskSlot(client=read.src, number=read.msg_id or 0))",
                "await self.reply(read, ReadOk(value=self.machine.data.get(read.key)))",
            ),
        ),
        "linearizable",
        "raft/leader-cut-off",
    ),
    Mutant(
        "raft",
        "no-noop-read",
        (
            Edit(
                "Replica.answer_reads",
                "confirmed, index = self.leadership.rounds.confirmed, max(self.commit_index, self.first_index)",
                "confirmed, index = self.leadership.rounds.confirmed, self.commit_index",
            ),
        ),
        "linearizable",
        "raft/read-at-once",
    ),
)

RAFT_CONTROLS = (
    # A leader's `next_index` begins behind its own log, and every message has the entry after `prev_log`. So what is
    # beyond the last verified entry of a follower was truncated by the message that found where the two agree.
    Mutant(
        "raft",
        "commit-over",
        (
            Edit(
                "Replica.on_append_entries",
                "await self.commit(min(append.leader_commit, last_new_index))",
                "await self.commit(min(append.leader_commit, len(self.log)))",
            ),
        ),
    ),
)
