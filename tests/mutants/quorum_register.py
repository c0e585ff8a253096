"""Hand-written mutants of the pattern `quorum-register`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

QUORUM_REGISTER = (
    # Timestamps lack the writer, so two writes can share one.
    Mutant(
        pattern="quorum-register",
        name="no-writer-id",
        edits=(
            Edit(
                "Replica.choose_copy",
                old="return Copy(Timestamp(counter, self.node_id, self.starts), round_.request.value)",
                new='return Copy(Timestamp(counter, "", 0), round_.request.value)',
            ),
        ),
        check="linearizable",
        schedule="quorum-register/two-writers",
    ),
    # Two concurrent writes through one node get the same timestamp.
    Mutant(
        pattern="quorum-register",
        name="same-stamp-twice",
        edits=(
            Edit(
                "Replica.choose_copy",
                old="counter = max(newest.timestamp.counter, self.last_counter.get(key, 0)) + 1",
                new="counter = newest.timestamp.counter + 1",
            ),
        ),
        check="linearizable",
        schedule="quorum-register/one-writer-twice",
    ),
    # A node does not count its restarts, so it can repeat a timestamp.
    Mutant(
        pattern="quorum-register",
        name="stamp-reused-after-restart",
        edits=(Edit("Replica.start", old='self.starts = self.store.get("boot", int, 0) + 1', new="self.starts = 1"),),
        check="linearizable",
        schedule="quorum-register/writer-forgets",
    ),
    # Answers from before a restart count for a new operation.
    Mutant(
        pattern="quorum-register",
        name="round-reused-after-restart",
        edits=(
            Edit(
                "Replica.begin",
                old="number = self.starts * ROUNDS_PER_START + self.last_round",
                new="number = self.last_round",
            ),
        ),
        check="linearizable",
        schedule="quorum-register/reply-from-before-restart",
    ),
    # A late update overwrites a newer value.
    Mutant(
        pattern="quorum-register",
        name="overwrites-newer",
        edits=(
            Edit(
                "Replica.on_update", old="if update.timestamp > self.local_copy(update.key).timestamp:", new="if True:"
            ),
        ),
        check="linearizable",
        schedule="quorum-register/old-update-late",
    ),
    # A duplicated answer to a query counts twice.
    Mutant(
        pattern="quorum-register",
        name="counts-answers",
        edits=(
            Edit(
                "Replica.on_query_ok",
                old="round_.answers[answer.src] = Copy(answer.timestamp, answer.value)",
                new='round_.answers[f"{answer.src} {len(round_.answers)}"] = Copy(answer.timestamp, answer.value)',
            ),
        ),
        check="linearizable",
        schedule="quorum-register/left-behind",
    ),
    # A duplicated answer to an update counts twice.
    Mutant(
        pattern="quorum-register",
        name="counts-copies",
        edits=(
            Edit(
                "Replica.on_update_ok",
                old="round_.stored_at.add(stored.src)",
                new='round_.stored_at.add(f"{stored.src} {len(round_.stored_at)}")',
            ),
        ),
        check="linearizable",
        schedule="quorum-register/write-stays-local",
    ),
    # Half of the replicas is a quorum.
    Mutant(
        pattern="quorum-register",
        name="half-quorum",
        edits=(
            Edit(
                "Replica.quorum",
                old="return configured or majority(len(self.nodes))",
                new="return configured or len(self.nodes) // 2",
            ),
        ),
        check="linearizable",
        schedule="quorum-register/left-behind",
    ),
    # A write that timed out in the second phase is reported as failed.
    Mutant(
        pattern="quorum-register",
        name="surely-failed",
        edits=(Edit("Replica.retransmit", old="had_no_effect = round_.update is None", new="had_no_effect = True"),),
        check="linearizable",
        schedule="quorum-register/write-stays-local",
    ),
    # A read skips the second phase if all copies agree, although they may not be on disk.
    Mutant(
        pattern="quorum-register",
        name="no-writeback-of-agreed",
        edits=(
            Edit(
                "Replica.begin_second_phase",
                old="timestamp, value = self.choose_copy(round_)",
                new="""
                timestamp, value = self.choose_copy(round_)
                if isinstance(round_.request, Read) and {seen for seen, _ in round_.answers.values()} == {timestamp}:
                    del self.rounds[round_.number]
                    await self.answer(round_, value)
                    return
                """,
            ),
        ),
        check="linearizable",
        schedule="quorum-register/shown-too-early",
    ),
)
