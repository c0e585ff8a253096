"""Hand-written mutants of `quorum-register`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

QUORUM_REGISTER = (
    Mutant(
        "quorum-register",
        "no-writer-id",
        (
            Edit(
                "Replica.choose",
                "return (self.issued[key], self.node_id, self.starts), round_.request.value",
                'return (self.issued[key], "", 0), round_.request.value',
            ),
        ),
        "linearizable",
        "quorum-register/two-writers",
    ),
    Mutant(
        "quorum-register",
        "same-stamp-twice",
        (
            Edit(
                "Replica.choose",
                "self.issued[key] = max(highest[0][0], self.issued.get(key, 0)) + 1",
                "self.issued[key] = highest[0][0] + 1",
            ),
        ),
        "linearizable",
        "quorum-register/one-writer-twice",
    ),
    Mutant(
        "quorum-register",
        "stamp-reused-after-restart",
        (Edit("Replica.start", 'self.starts = self.store.get("boot", int, 0) + 1', "self.starts = 1"),),
        "linearizable",
        "quorum-register/writer-forgets",
    ),
    Mutant(
        "quorum-register",
        "round-reused-after-restart",
        (
            Edit(
                "Replica.begin",
                "number = self.starts * 1_000_000_000 + self.last_round",
                "number = self.last_round",
            ),
        ),
        "linearizable",
        "quorum-register/reply-from-before-restart",
    ),
    Mutant(
        "quorum-register",
        "overwrites-newer",
        (Edit("Replica.on_update", "if update.timestamp > self.copy(update.key)[0]:", "if True:"),),
        "linearizable",
        "quorum-register/old-update-late",
    ),
    Mutant(
        "quorum-register",
        "counts-answers",
        (
            Edit(
                "Replica.on_query_ok",
                "round_.answers[answer.src] = (answer.timestamp, answer.value)",
                'round_.answers[f"{answer.src} {len(round_.answers)}"] = (answer.timestamp, answer.value)',
            ),
        ),
        "linearizable",
        "quorum-register/left-behind",
    ),
    Mutant(
        "quorum-register",
        "counts-copies",
        (
            Edit(
                "Replica.on_update_ok",
                "round_.stored.add(stored.src)",
                'round_.stored.add(f"{stored.src} {len(round_.stored)}")',
            ),
        ),
        "linearizable",
        "quorum-register/write-stays-local",
    ),
    Mutant(
        "quorum-register",
        "half-quorum",
        (
            Edit(
                "Replica.quorum",
                "return configured or majority(self.options.n or len(self.nodes))",
                "return configured or len(self.nodes) // 2",
            ),
        ),
        "linearizable",
        "quorum-register/left-behind",
    ),
    Mutant(
        "quorum-register",
        "surely-failed",
        (Edit("Replica.repeat", "surely_not = round_.update is None", "surely_not = True"),),
        "linearizable",
        "quorum-register/write-stays-local",
    ),
    Mutant(
        "quorum-register",
        "no-writeback-of-agreed",
        (
            Edit(
                "Replica.begin_second_phase",
                "timestamp, value = self.choose(round_)",
                """
                timestamp, value = self.choose(round_)
                if isinstance(round_.request, Read) and {seen for seen, _ in round_.answers.values()} == {timestamp}:
                    del self.rounds[number]
                    await self.answer(round_, value)
                    return
                """,
            ),
        ),
        "linearizable",
        "quorum-register/shown-too-early",
    ),
)
