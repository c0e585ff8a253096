"""Hand-written mutants of the pattern `saga`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

SAGA = (
    # The first step is never compensated.
    Mutant(
        pattern="saga",
        name="skips-first-compensation",
        edits=(
            Edit(
                "Orchestrator.compensate_steps",
                old="for step in reversed(saga.steps[: saga.undo]):",
                new="for step in reversed(saga.steps[1 : saga.undo]):",
            ),
        ),
        check="eventual-atomicity",
        schedule="saga/compensation",
    ),
    # A compensation without an answer is not repeated.
    Mutant(
        pattern="saga",
        name="compensates-once",
        edits=(
            Edit(
                "Orchestrator.compensate_steps",
                old="while not await self.try_to_compensate(gid, step, backoff):",
                new="for _ in range(1 - await self.try_to_compensate(gid, step, backoff)):",
            ),
        ),
        check="eventual-atomicity",
        schedule="saga/late-and-double",
    ),
    # A step without an answer counts as executed.
    Mutant(
        pattern="saga",
        name="timeout-counts-as-yes",
        edits=(Edit("Orchestrator.execute", old="last_error = error", new="return None"),),
        check="eventual-atomicity",
        schedule="saga/late-and-double",
    ),
    # A compensation leaves the fence as it is, so a duplicate undoes the step again.
    Mutant(
        pattern="saga",
        name="compensation-unnoted",
        edits=(Edit("Participant.on_compensate", old="if fence in (None, Fence.EXECUTED):", new="if fence is None:"),),
        check="idempotency",
        schedule="saga/compensation",
    ),
    # A participant confirms a step before it executes it.
    Mutant(
        pattern="saga",
        name="ack-before-fsync",
        edits=(
            Edit(
                "Participant.on_execute",
                old="await self.carry_out(request)",
                new="""
                await self.reply(request, Done())
                await self.carry_out(request)
                """,
            ),
        ),
        check="eventual-atomicity",
        schedule="saga/compensation",
    ),
    # Each balance of a step changes in a transaction of its own.
    Mutant(
        pattern="saga",
        name="non-atomic-step",
        edits=(
            Edit(
                "Participant.carry_out",
                old="balance = await accounts.add_to_balance(transaction, account, amount)",
                new="""
                async with self.database.transaction("half") as half:
                    balance = await accounts.add_to_balance(half, account, amount)
                """,
            ),
        ),
        check="no-fractured-reads-per-node",
        schedule="saga/order",
        overrides=('disk.sync="5ms"',),
    ),
)
