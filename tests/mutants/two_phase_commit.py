"""Hand-written mutants of the pattern `two-phase-commit`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

TWO_PHASE_COMMIT = (
    # The client hears of the commit before the record is on disk.
    Mutant(
        pattern="two-phase-commit",
        name="acks-before-decision",
        edits=(
            Edit(
                "TransactionManager.commit",
                old="transaction.state = State.DECIDING",
                new="""
                transaction.state = State.DECIDING
                if transaction.request is not None:
                    await self.reply(transaction.request, accounts.success_reply(transaction.request))
                """,
            ),
        ),
        check="response-matches-outcome",
        schedule="two-phase-commit/before-the-decision",
    ),
    # A participant that asks before the decision is told to abort.
    Mutant(
        pattern="two-phase-commit",
        name="aborts-while-deciding",
        edits=(
            Edit(
                "TransactionManager.on_inquire",
                old="outcome = Outcome.COMMIT if transaction.state == State.COMMITTED else Outcome.WAIT",
                new="outcome = Outcome.COMMIT if transaction.state == State.COMMITTED else Outcome.ABORT",
            ),
        ),
        check="response-matches-outcome",
        schedule="two-phase-commit/slow-decision",
    ),
    # The commit record is deleted after the first confirmation.
    Mutant(
        pattern="two-phase-commit",
        name="forgets-early",
        edits=(
            Edit(
                "TransactionManager.on_committed",
                old="transaction.missing.discard(committed.src)",
                new="transaction.missing.clear()",
            ),
        ),
        check="atomic-commit",
        schedule="two-phase-commit/one-not-told",
    ),
    # A duplicated vote counts twice.
    Mutant(
        pattern="two-phase-commit",
        name="vote-counter",
        edits=(
            Edit(
                "TransactionManager.on_vote",
                old="transaction.missing.discard(vote.src)",
                new="transaction.missing.pop()",
            ),
        ),
        check="atomic-commit",
        schedule="two-phase-commit/yes-doubled",
    ),
    # A restart uses the same transaction IDs again.
    Mutant(
        pattern="two-phase-commit",
        name="gid-again",
        edits=(
            Edit(
                "TransactionManager.start",
                old='self.starts: int = self.store.get("starts", int, 0) + 1',
                new="self.starts: int = 1",
            ),
        ),
        check="response-matches-outcome",
        schedule="two-phase-commit/manager-back",
    ),
    # A participant votes yes before it is prepared.
    Mutant(
        pattern="two-phase-commit",
        name="votes-first",
        edits=(
            Edit(
                "ResourceManager.change_and_prepare",
                old="await self.wait_for_prepare(update)",
                new="""
                await self.wait_for_prepare(update)
                await self.reply(update, Vote(gid=update.gid, yes=True))
                """,
            ),
        ),
        check="atomic-commit",
        schedule="two-phase-commit/vote-crash",
    ),
    # A late copy of the work is prepared again after the commit.
    Mutant(
        pattern="two-phase-commit",
        name="prepares-again",
        edits=(
            Edit(
                "TransactionManager.on_update_ok",
                old="await self.reply(response, Rollback(gid=response.gid))",
                new="await self.reply(response, Prepare(gid=response.gid))",
            ),
        ),
        check="atomic-commit",
        schedule="two-phase-commit/prepare-again-late",
    ),
    # A participant reads a balance without locking it.
    Mutant(
        pattern="two-phase-commit",
        name="reads-unlocked",
        edits=(
            Edit(
                "ResourceManager.change_and_prepare",
                old="await accounts.add_to_balance(transaction, account, change)",
                new="""
                row = f"account/{account}"
                await transaction.put(row, (await transaction.scan(row, int))[row] + change)
                """,
            ),
        ),
        check="conservation",
        schedule="two-phase-commit/prepare-doubled",
    ),
    # A participant does not check that the balance covers a withdrawal.
    Mutant(
        pattern="two-phase-commit",
        name="overdraws",
        edits=(
            Edit(
                "ResourceManager.change_and_prepare",
                old="await accounts.add_to_balance(transaction, account, change)",
                new="""
                row = f"account/{account}"
                await transaction.put(row, await transaction.get(row, int, 0) + change)
                """,
            ),
        ),
        check="no-overdraft",
        schedule="two-phase-commit/insufficient-balance",
    ),
    # A participant in doubt aborts on its own.
    Mutant(
        pattern="two-phase-commit",
        name="heur-abort",
        edits=(
            Edit(
                "ResourceManager.inquire",
                old="self.emit(Inquired(gid=gid))",
                new="""
                await self.carry_out(gid, Outcome.ABORT)
                return
                """,
            ),
        ),
        check="response-matches-outcome",
        schedule="two-phase-commit/slow-decision",
    ),
    # A participant that is told to wait aborts.
    Mutant(
        pattern="two-phase-commit",
        name="wait-is-no",
        edits=(Edit("ResourceManager.inquire", old="if decision.outcome == Outcome.WAIT:", new="if False:"),),
        check="response-matches-outcome",
        schedule="two-phase-commit/slow-decision",
    ),
    # A participant confirms a commit before it is on disk.
    Mutant(
        pattern="two-phase-commit",
        name="acks-first",
        edits=(
            Edit(
                "ResourceManager.on_commit",
                old="await self.carry_out(commit.gid, Outcome.COMMIT)",
                new="self.spawn(self.carry_out, commit.gid, Outcome.COMMIT)",
            ),
        ),
        check="atomic-commit",
        schedule="two-phase-commit/committed-crash",
    ),
    # A repeated Commit is confirmed while the first one still waits for the disk.
    Mutant(
        pattern="two-phase-commit",
        name="acks-anothers-commit",
        edits=(
            Edit(
                "ResourceManager.on_commit",
                old="await self.carry_out(commit.gid, Outcome.COMMIT)",
                new="""
                if commit.gid in self.database.prepared():
                    await self.carry_out(commit.gid, Outcome.COMMIT)
                """,
            ),
        ),
        check="atomic-commit",
        schedule="two-phase-commit/committed-while-syncing",
    ),
    # One read-only vote ends the voting.
    Mutant(
        pattern="two-phase-commit",
        name="reader-for-all",
        edits=(
            Edit(
                "TransactionManager.on_vote",
                old="transaction.missing.discard(vote.src)",
                new="""
                transaction.missing.discard(vote.src)
                if vote.read_only:
                    transaction.missing.clear()
                """,
            ),
        ),
        check="atomic-commit",
        schedule="two-phase-commit/reader-first",
    ),
    # A participant that reads and writes votes as if it only read.
    Mutant(
        pattern="two-phase-commit",
        name="reads-and-forgets",
        edits=(Edit("ResourceManager.on_update", old="if update.effects:", new="if not update.min_balances:"),),
        check="atomic-commit",
        schedule="two-phase-commit/reader-writes-too",
    ),
    # An audit reads half of the balances earlier than the rest.
    Mutant(
        pattern="two-phase-commit",
        name="non-atomic-audit",
        edits=(
            Edit(
                "ResourceManager.on_audit",
                old="await self.reply(audit, AuditOk(balances=await accounts.read_balances(self.database)))",
                new="""
                earlier = await accounts.read_balances(self.database)
                await self.sleep(0.005)
                later = await accounts.read_balances(self.database)
                half = sorted(earlier)[: len(earlier) // 2]
                await self.reply(audit, AuditOk(balances=later | {account: earlier[account] for account in half}))
                """,
            ),
        ),
        check="no-fractured-reads-per-node",
        schedule="two-phase-commit/no-fault",
        # A commit must fall between the two halves.
        overrides=("workload.rate=300", "duration='1s'"),
    ),
)
