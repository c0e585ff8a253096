"""Hand-written mutants of `saga`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant


def _saga(
    name: str, step: str, line: str, replacement: str, schedule: str, check: str = "eventual-atomicity"
) -> Mutant:
    return Mutant("saga", name, (Edit(step, line, replacement),), check, f"saga/{schedule}")


SAGA = (
    _saga(
        "skips-first-compensation",
        "Orchestrator.compensate_steps",
        "for step in reversed(saga.steps[: saga.undo]):",
        "for step in reversed(saga.steps[1 : saga.undo]):",
        "refusals",
    ),
    _saga(
        "compensates-once",
        "Orchestrator.compensate_steps",
        "while not await self.is_compensated(gid, step):",
        "for _ in range(1 - await self.is_compensated(gid, step)):",
        "late-and-double",
    ),
    _saga(
        "timeout-counts-as-yes",
        "Orchestrator.execute",
        "await self.sleep(self.options.retry)",
        "return None",
        "late-and-double",
    ),
    _saga(
        "compensation-unnoted",
        "ResourceManager.on_compensate",
        'if fence in ("", EXECUTED):',
        'if fence == "":',
        "refusals",
        "single-effect",
    ),
    _saga(
        "acknowledges-first",
        "ResourceManager.on_execute",
        "await self.carry_out(request)",
        """
        await self.reply(request, Done())
        await self.carry_out(request)
        """,
        "refusals",
    ),
    Mutant(
        "saga",
        "non-atomic-step",
        (
            Edit(
                "ResourceManager.carry_out",
                "balance = await accounts.change(transaction, account, amount)",
                """
                async with self.database.transaction("half") as half:
                    balance = await accounts.change(half, account, amount)
                """,
            ),
        ),
        "local-conservation",
        "saga/order",
        ('disk.sync="5ms"',),
    ),
)
