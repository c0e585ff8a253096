"""Hand-written mutants of `two-phase-commit`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

TWO_PHASE_COMMIT = (
    Mutant(
        "two-phase-commit",
        "acks-before-decision",
        (
            Edit(
                "TransactionManager.commit",
                "transaction.state = DECIDING",
                """
                transaction.state = DECIDING
                if transaction.request is not None:
                    await self.reply(transaction.request, accounts.done(transaction.request))
                """,
            ),
        ),
        "ack-truth",
        "two-phase-commit/before-the-decision",
    ),
    Mutant(
        "two-phase-commit",
        "aborts-while-deciding",
        (
            Edit(
                "TransactionManager.on_inquire",
                "await self.reply(inquire, Decision(outcome=COMMIT if transaction.state == COMMITTED else WAIT))",
                "await self.reply(inquire, Decision(outcome=COMMIT if transaction.state == COMMITTED else ABORT))",
            ),
        ),
        "ack-truth",
        "two-phase-commit/slow-decision",
    ),
    Mutant(
        "two-phase-commit",
        "forgets-early",
        (
            Edit(
                "TransactionManager.on_committed",
                "transaction.missing.discard(committed.src)",
                "transaction.missing.clear()",
            ),
        ),
        "atomic-commit",
        "two-phase-commit/one-not-told",
    ),
    Mutant(
        "two-phase-commit",
        "vote-counter",
        (Edit("TransactionManager.on_vote", "transaction.missing.discard(vote.src)", "transaction.missing.pop()"),),
        "atomic-commit",
        "two-phase-commit/yes-doubled",
    ),
    Mutant(
        "two-phase-commit",
        "gid-again",
        (
            Edit(
                "TransactionManager.start",
                'self.starts: int = self.store.get("starts", int, 0) + 1',
                "self.starts: int = 1",
            ),
        ),
        "ack-truth",
        "two-phase-commit/manager-back",
    ),
    Mutant(
        "two-phase-commit",
        "votes-first",
        (
            Edit(
                "ResourceManager.on_prepare",
                "await self.prepare(prepare)",
                "self.spawn(partial(self.prepare, prepare))",
            ),
        ),
        "atomic-commit",
        "two-phase-commit/vote-crash",
    ),
    Mutant(
        "two-phase-commit",
        "prepares-again",
        (
            Edit(
                "ResourceManager.on_prepare",
                "is_known = prepare.gid in self.database.prepared() or await self.is_in_ledger(prepare.gid)",
                "is_known = prepare.gid in self.database.prepared()",
            ),
        ),
        "atomic-commit",
        "two-phase-commit/prepare-again-late",
    ),
    Mutant(
        "two-phase-commit",
        "reads-unlocked",
        (
            Edit(
                "ResourceManager.prepare",
                "await accounts.change(transaction, account, change)",
                """
                row = f"account/{account}"
                await transaction.put(row, (await transaction.scan(row, int))[row] + change)
                """,
            ),
        ),
        "conservation",
        "two-phase-commit/prepare-doubled",
    ),
    Mutant(
        "two-phase-commit",
        "overdraws",
        (
            Edit(
                "ResourceManager.prepare",
                "await accounts.change(transaction, account, change)",
                """
                row = f"account/{account}"
                await transaction.put(row, await transaction.get(row, int, 0) + change)
                """,
            ),
        ),
        "no-overdraft",
        "two-phase-commit/insufficient-balance",
    ),
    Mutant(
        "two-phase-commit",
        "heur-abort",
        (
            Edit(
                "ResourceManager.resolve",
                "self.emit(Asked(gid=gid))",
                """
                await self.carry_out(gid, ABORT)
                return
                """,
            ),
        ),
        "ack-truth",
        "two-phase-commit/slow-decision",
    ),
    Mutant(
        "two-phase-commit",
        "wait-is-no",
        (Edit("ResourceManager.resolve", "if decision.outcome == WAIT:", "if False:"),),
        "ack-truth",
        "two-phase-commit/slow-decision",
    ),
    Mutant(
        "two-phase-commit",
        "acks-first",
        (
            Edit(
                "ResourceManager.on_commit",
                "await self.carry_out(commit.gid, COMMIT)",
                "self.spawn(partial(self.carry_out, commit.gid, COMMIT))",
            ),
        ),
        "atomic-commit",
        "two-phase-commit/committed-crash",
    ),
    Mutant(
        "two-phase-commit",
        "acks-anothers-commit",
        (
            Edit(
                "ResourceManager.on_commit",
                "await self.carry_out(commit.gid, COMMIT)",
                """
                if commit.gid in self.database.prepared():
                    await self.carry_out(commit.gid, COMMIT)
                """,
            ),
        ),
        "atomic-commit",
        "two-phase-commit/committed-while-syncing",
    ),
    Mutant(
        "two-phase-commit",
        "reader-for-all",
        (
            Edit(
                "TransactionManager.on_vote",
                "transaction.missing.discard(vote.src)",
                """
                transaction.missing.discard(vote.src)
                if vote.read_only:
                    transaction.missing.clear()
                """,
            ),
        ),
        "atomic-commit",
        "two-phase-commit/reader-first",
    ),
    Mutant(
        "two-phase-commit",
        "reads-and-forgets",
        (Edit("ResourceManager.on_prepare", "if not prepare.effects:", "if prepare.covers:"),),
        "atomic-commit",
        "two-phase-commit/reader-writes-too",
    ),
    Mutant(
        "two-phase-commit",
        "non-atomic-audit",
        (
            Edit(
                "ResourceManager.on_audit",
                "await self.reply(audit, AuditOk(balances=await accounts.balances(self.database)))",
                """
                earlier = await accounts.balances(self.database)
                await self.sleep(0.005)
                later = await accounts.balances(self.database)
                half = sorted(earlier)[: len(earlier) // 2]
                await self.reply(audit, AuditOk(balances=later | {account: earlier[account] for account in half}))
                """,
            ),
        ),
        "local-conservation",
        "two-phase-commit/no-fault",
        ("workload.rate=300", "duration='1s'"),  # A commit must fall between the two halves.
    ),
)
