"""A small pattern with one source of nondeterminism per variant."""

from itertools import count

from chaosctl.node.pattern import Pattern
from chaosctl.node.role import Role
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk

_RUN_COUNTER = count()
NAMES = [f"name-{number}" for number in range(40)]


class Deterministic(Role):
    """Answers, and leaks nothing."""

    async def on_who_leads(self, request: WhoLeads) -> None:
        self.emit("asked", what=self.leak())
        await self.reply(request, WhoLeadsOk(leader="n1", term=1))

    def leak(self) -> object:
        return self.random.random()


class OrdersASet(Deterministic):
    """Depends on the order of a set of strings, which PYTHONHASHSEED decides."""

    def leak(self) -> object:
        return list(set(NAMES))


class DrawsFromASet(Deterministic):
    """Draws random values in the order of a set."""

    def leak(self) -> object:
        for name in set(NAMES):
            self.random.getrandbits(1 + NAMES.index(name))
        return None


class LeaksAddress(Deterministic):
    """Leaks the memory address of an object."""

    def leak(self) -> object:
        return id(self)


class CountsRuns(Deterministic):
    """Keeps state between runs in one process."""

    def leak(self) -> object:
        return next(_RUN_COUNTER)


LEAKY = Pattern(
    name="leaky",
    summary="Not a function of its seed",
    roles={"answerer": Deterministic},
    workloads=("leadership",),
    checks=("well-formed-responses",),
    broken={
        "set": OrdersASet,
        "draws": DrawsFromASet,
        "address": LeaksAddress,
        "runs": CountsRuns,
    },
)
