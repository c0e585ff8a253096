"""Hand-written mutants of the pattern `tcc`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

TCC = (
    # A repeated Try reserves again.
    Mutant(
        pattern="tcc",
        name="tries-again",
        edits=(
            Edit(
                "FencedSteps.on_try",
                old="if fence in (None, Fence.CANCELLED):",
                new="if fence in (None, Fence.TRIED, Fence.CANCELLED):",
            ),
        ),
        check="no-dangling-reservations",
        schedule="tcc/late-and-double",
    ),
    # A Cancel without a Try leaves no fence, so a late Try succeeds.
    Mutant(
        pattern="tcc",
        name="empty-rollback-unnoted",
        edits=(Edit("FencedSteps.on_cancel", old="if fence != Fence.CANCELLED:", new="if fence == Fence.TRIED:"),),
        check="no-in-doubt-transactions",
        schedule="tcc/late-and-double",
    ),
    # A repeated Cancel releases again.
    Mutant(
        pattern="tcc",
        name="cancels-again",
        edits=(
            Edit(
                "FencedSteps.on_cancel",
                old="if fence == Fence.TRIED:",
                new="if fence in (Fence.TRIED, Fence.CANCELLED):",
            ),
        ),
        check="no-dangling-reservations",
        schedule="tcc/late-and-double",
    ),
    # A Try checks the balance, but reserves nothing.
    Mutant(
        pattern="tcc",
        name="reserves-nothing",
        edits=(
            Edit(
                "Reservations.try_", old="total_reserved = reserved - min(change, 0)", new="total_reserved = reserved"
            ),
        ),
        check="no-dangling-reservations",
        schedule="tcc/short-of-money",
    ),
    # A Confirm or Cancel also releases what other transactions have reserved on the account.
    Mutant(
        pattern="tcc",
        name="releases-everything",
        edits=(
            Edit(
                "Reservations.release",
                old='await transaction.put(f"reserved/{account}", reserved + min(change, 0))',
                new='await transaction.put(f"reserved/{account}", 0 if change < 0 else reserved)',
            ),
        ),
        check="no-dangling-reservations",
        schedule="tcc/overlapping-withdrawals",
    ),
    # Any reservation blocks the whole account.
    Mutant(
        pattern="tcc",
        name="refuses-while-reserved",
        edits=(
            Edit(
                "Reservations.try_", old="if balance < total_reserved:", new="if reserved or balance < total_reserved:"
            ),
        ),
        check="no-spurious-aborts",
        schedule="tcc/no-fault",
    ),
    # A restart confirms the transactions that had no decision.
    Mutant(
        pattern="tcc",
        name="confirms-the-undecided",
        edits=(
            Edit(
                "Coordinator.start",
                old="self.write_log(gid, Phase.CANCELLING, log.participants)",
                new="self.write_log(gid, Phase.CONFIRMING, log.participants)",
            ),
        ),
        check="atomic-commit",
        schedule="tcc/crashes",
        overrides=("workload.rate=150", "workload.clients=12"),
    ),
    # The decision is not repeated.
    Mutant(
        pattern="tcc",
        name="tells-once",
        edits=(Edit("Coordinator.finish", old="while missing:", new="for _ in range(1):"),),
        check="no-in-doubt-transactions",
        schedule="tcc/late-and-double",
    ),
    # An audit leaves out the money that is reserved.
    Mutant(
        pattern="tcc",
        name="audits-available-balance",
        edits=(
            Edit(
                "Participant.on_audit",
                old="await self.reply(audit, AuditOk(balances=await accounts.read_balances(self.database)))",
                new="""
                balances = await accounts.read_balances(self.database)
                async with self.database.transaction("frozen") as transaction:
                    frozen = await transaction.scan("reserved/", int)
                free = {name: balance - frozen.get(f"reserved/{name}", 0) for name, balance in balances.items()}
                await self.reply(audit, AuditOk(balances=free))
                """,
            ),
        ),
        check="no-fractured-reads-per-node",
        schedule="tcc/no-fault",
    ),
)
