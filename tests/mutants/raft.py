"""Hand-written mutants of the pattern `raft`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

RAFT = (
    # A voter does not compare logs.
    Mutant(
        pattern="raft",
        name="no-log-check",
        edits=(
            Edit(
                "Voter.is_up_to_date",
                old="return (request.last_log_term, request.last_log_index) >= self.last_log",
                new="return True",
            ),
        ),
        check="leader-completeness",
        schedule="raft/lagging-node-campaigns",
    ),
    # The longer log counts as newer, whatever its last term.
    Mutant(
        pattern="raft",
        name="length-check",
        edits=(
            Edit(
                "Voter.is_up_to_date",
                old="return (request.last_log_term, request.last_log_index) >= self.last_log",
                new="return request.last_log_index >= self.last_log[1]",
            ),
        ),
        check="leader-completeness",
        schedule="raft/longer-and-older",
    ),
    # A late AppendEntries deletes the entries that came after it.
    Mutant(
        pattern="raft",
        name="truncate-always",
        edits=(
            Edit(
                "Replica.replace_conflicts",
                old="for index, entry in enumerate(entries, prev_log_index + 1):",
                new="""
                self.log = self.log[:prev_log_index]
                for index, entry in enumerate(entries, prev_log_index + 1):
                """,
            ),
        ),
        check="leader-completeness",
        schedule="raft/late-entries",
    ),
    # A follower does not compare the term of the previous entry.
    Mutant(
        pattern="raft",
        name="no-consistency-check",
        edits=(
            Edit(
                "Replica.has_entry",
                old="return index <= len(self.log) and self.term_at(index) == term",
                new="return index <= len(self.log)",
            ),
        ),
        check="log-matching",
        schedule="raft/old-term-suffix",
    ),
    # A store answers reads from its own copy, without asking the leader.
    Mutant(
        pattern="raft",
        name="local-reads",
        edits=(
            Edit(
                "ReadIndexStore.on_read",
                old="await self.ask_leader(read, ReadIndex(client=client, number=number))",
                new="await self.reply(read, ReadOk(value=self.machine.data.get(read.key)))",
            ),
        ),
        check="linearizable",
        schedule="raft/leader-cut-off",
    ),
    # A new leader serves reads before its no-op is committed.
    Mutant(
        pattern="raft",
        name="no-noop-read",
        edits=(
            Edit(
                "Replica.on_read_index",
                old="read_index = max(self.commit_index, self.noop_index)",
                new="read_index = self.commit_index",
            ),
        ),
        check="linearizable",
        schedule="raft/read-at-once",
    ),
    # A leader checks the term of an acknowledgement, answers reads, and only then counts it, perhaps terms later.
    Mutant(
        pattern="raft",
        name="stale-ack",
        edits=(
            Edit("Replica.on_appended", old="await self.answer_reads()", new="pass"),
            Edit(
                "Replica.on_appended",
                old="node = appended.src",
                new="""
                await self.answer_reads()
                node = appended.src
                """,
            ),
        ),
        check="leader-completeness",
        schedule="raft/stalled-ack",
    ),
)

RAFT_CONTROLS = (
    # A leader's `next_index` begins behind its own log, and every message has the entry after `prev_log_index`. So
    # what is beyond the last verified entry of a follower was truncated by the message that found where the two agree.
    Mutant(
        pattern="raft",
        name="commit-over",
        edits=(
            Edit(
                "Replica.on_append_entries",
                old="await self.commit(min(append.leader_commit, last_new_index))",
                new="await self.commit(min(append.leader_commit, len(self.log)))",
            ),
        ),
    ),
)
"""Changes that look wrong and are harmless: no safety check may fail them."""
