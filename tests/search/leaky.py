"""A small pattern with one source of nondeterminism per variant, and the job that traces it."""

from itertools import count

from chaosctl.node.pattern import Pattern
from chaosctl.node.role import Role
from chaosctl.patterns import PATTERNS
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk
from chaosctl.search.determinism import trace_run
from chaosctl.search.seed_job import SeedJob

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

    violates = "nothing"

    def leak(self) -> object:
        return list(set(NAMES))


class DrawsFromASet(Deterministic):
    """Draws a number of random values that depends on the order of a set."""

    violates = "nothing"

    def leak(self) -> object:
        for name in set(NAMES):
            self.random.random()
            if name == NAMES[0]:
                break
        return None


class LeaksAddress(Deterministic):
    """Leaks the memory address of an object."""

    violates = "nothing"

    def leak(self) -> object:
        return id(self)


class CountsRuns(Deterministic):
    """Keeps state between runs in one process."""

    violates = "nothing"

    def leak(self) -> object:
        return next(_RUN_COUNTER)


LEAKY = Pattern(
    name="leaky",
    summary="Not a function of its seed",
    roles={"answerer": Deterministic},
    workloads=("leadership",),
    checks=(),
    broken={
        "set": OrdersASet,
        "draws": DrawsFromASet,
        "address": LeaksAddress,
        "runs": CountsRuns,
    },
)


def trace_leaky_run(job: SeedJob) -> bytes:
    """Trace a run, in a worker process. Only that process registers the pattern, so other tests never see it."""
    PATTERNS["leaky"] = "tests.search.leaky:LEAKY"
    return trace_run(job)
