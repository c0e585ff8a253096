"""The tables and keys that only the experiment file of a pattern has.

The nodes of a pattern are written against chaosctl's own library. So chaosctl can model their disks (`[disk]`) and
their processors (`[cpu]`), and can model-check them (`[verify]`).
"""

from typing import Any, Literal

from pydantic import Field

from chaosctl.experiment.model import ExpectTable, Experiment, Placement, SystemTable
from chaosctl.experiment.table import TableModel, TableWithOptions
from chaosctl.experiment.values import Duration
from chaosctl.node.pattern import Pattern


class PatternSystem(SystemTable, TableWithOptions):
    """The pattern to test. Its options go into `[system.options]`."""

    pattern: str
    """The protocol to test: the name of a built-in pattern, or a Python file with your own."""
    broken: str | None = None
    """Runs a variant of the pattern with a deliberate bug, so that you can see a check find it. `""` selects the
    correct pattern."""
    roles: dict[str, list[str]] = {}
    """The nodes on which each role of the pattern runs, or their number, as in `{ worker = 3 }`. `nodes` then follows
    from these numbers. Default: chosen by the pattern."""

    @property
    def subject(self) -> str:
        return self.pattern

    @property
    def broken_variant(self) -> str:
        return self.broken or ""

    def shown_options(self) -> dict[str, Any]:
        return self.written_options()

    def placement(self, pattern: Pattern | None = None) -> Placement:
        assert pattern is not None, "the caller has loaded the pattern that this table names"
        nodes = self.node_names()
        nodes_by_role = {role: tuple(hosts) for role, hosts in pattern.place(nodes, self.roles).items()}
        return Placement(nodes_by_role, nodes_by_role[pattern.serving_role] if pattern.serving_role else tuple(nodes))


class DiskTable(TableModel):
    """The disks of the nodes."""

    sync: Duration = 0.0
    """The latency of each fsync. Even on real processes, a node only waits for this time, and makes no system call."""


class CpuTable(TableModel):
    """The processors of simulated nodes. Without this table, computing takes no time, so no rate is too high."""

    message: Duration
    """How long a node needs to receive a message, and again to send one. A node works on one message at a time."""
    queue: int = Field(1000, ge=1, le=100_000)
    """How many received messages a node can hold, including the one that it works on. Further messages are dropped."""


MAX_VERIFY_BOUND = 100


class VerifyTable(TableModel):
    """How many timers, crashes, duplicates and slow syncs `chaosctl verify` allows in one run, on all nodes together.

    A pass needs at least one of these four bounds. The others are then 0, and the search must finish them. If the table
    names none, they grow until `--time` is over, beside the swarm, and the verdict is `fail` or `unknown`. Loss, delay
    and reordering of messages have no bound, except that `network.ordered` rules out reordering.
    """

    timers: int | None = Field(None, ge=0, le=MAX_VERIFY_BOUND)
    """How many sleeps and timeouts may expire. A timer that leaves its node unchanged, as a resend may, is not
    counted."""
    crashes: int | None = Field(None, ge=0, le=MAX_VERIFY_BOUND)
    """How many times a node may crash, even in the middle of an fsync. It restarts with what it had fsynced."""
    duplicates: int | None = Field(None, ge=0, le=MAX_VERIFY_BOUND)
    """How many duplicate messages may be delivered. A duplicate is not counted if the node only responds again, or
    has restarted since the first."""
    slow_syncs: int | None = Field(None, ge=0, le=MAX_VERIFY_BOUND)
    """How many fsyncs may take so long that messages and timers are handled meanwhile. All others finish at once."""
    operations: int | None = Field(None, ge=0)
    """How many operations clients send, in any order. They come from the start of `workload.script`, or from the
    workload if the file has no script. Default: the whole script. Without one, at most 3: two writes and a read,
    or 4 for registers, with a second read."""
    lost: list[str] = []
    """Types of messages that never reach another node, such as heartbeats. This makes the search smaller."""
    reductions: bool = True
    """Whether the search uses state-space reductions. Turning them off is much slower, but gives a
    number of states that you can compare with other model checkers."""


class PatternExpect(ExpectTable):
    """The expected result of a pattern."""

    runtimes: list[Literal["processes", "simulation"]] = ["processes", "simulation"]
    """Where the experiment can run. If you exclude a runtime, say why in `reason`."""
    reason: str = ""
    """Why `runtimes` excludes a runtime. The error for that runtime shows this text."""


class PatternExperiment(Experiment):
    """A file with `system.pattern`."""

    subject_name = "pattern"
    noun = "a pattern"
    has_own_defaults = False

    system: PatternSystem
    expect: PatternExpect = PatternExpect.model_construct()
    disk: DiskTable = DiskTable.model_construct()
    """Speed of disks."""
    cpu: CpuTable | None = None
    """Speed of processors. Only a simulation can have this table."""
    verify: VerifyTable | None = None
    """The bounds of `chaosctl verify`. Other commands ignore them."""
