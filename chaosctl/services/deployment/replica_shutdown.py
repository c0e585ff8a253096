"""Takes replicas down around a crash at a point, so that the crashed node has the only copy of the last writes.

Replicas repair what one of them has lost, and so would hide its bug. With `sole_copy`, they cannot:

    n1   |── down, and misses the writes ──|──── starts ────|
    n2   ────────── acknowledges ──────────|───── down ─────┼──── starts
    n3   ────────── acknowledges ──────────✗──── starts ────|
                                         point          clients read

n1 and n3 are a majority, which promises to have every acknowledged write. Only n3 can keep that promise.

The code calls n1 a *laggard*, because it misses the writes, and n2 a *witness*, because it has seen them.
"""

from chaosctl.faults.node_faults import Crash
from chaosctl.faults.plan import PlannedFault
from chaosctl.faults.schedule import Schedule
from chaosctl.node.pattern import majority as majority_size
from chaosctl.recording.event_types.runner import NotTried
from chaosctl.runner.prober import PARALLEL_PROBES
from chaosctl.runner.recovery import Recovery
from chaosctl.services.deployment.majority import Majority
from chaosctl.services.experiment.step import FaultStep
from chaosctl.support.units import END_OF_TIME, NS_PER_S

MAX_RETURN_NS = 10 * NS_PER_S
"""How long the new majority may take to start, and then to serve. Some systems do neither until all nodes have met."""


class SoleCopy:
    """The other replicas during one chain of crashes. If no crash has `sole_copy`, the methods do nothing."""

    def __init__(self, step: FaultStep, schedule: Schedule, recovery: Recovery, majority: Majority) -> None:
        self._step = step
        self._schedule = schedule
        self._recovery = recovery
        self._majority = majority
        self._clients = recovery.clients
        self._workload = recovery.workload
        self._members = recovery.members
        self._clock = recovery.clock
        self._journal = recovery.journal
        self._witnesses: list[str] = []
        self._laggards_down: PlannedFault | None = None
        self._witnesses_down: PlannedFault | None = None

    async def begin(self, nodes: list[str]) -> None:
        """Before a crash of `nodes`, take the laggards down, and wait until the other nodes serve."""
        laggards, self._witnesses = self._other_replicas(nodes)
        self._laggards_down = self._take_away(laggards, lag_name(self._step))
        if self._laggards_down:
            await self._majority.wait_for_leader()
            await self._majority.wait_for_answer()

    def saw_crash(self) -> None:
        """At the first crash, exchange the witnesses for the laggards."""
        if not self._laggards_down or self._witnesses_down:
            return
        # A node that starts without its peers may give up, which is no failure until the witnesses are back.
        self._members.may_fail_to_start_until_ns = END_OF_TIME
        self._witnesses_down = self._take_away(self._witnesses, f"{self._step.name}-with-sole-copy")
        self._schedule.end(self._laggards_down)

    async def end(self) -> None:
        """Read the data without the witnesses, and then start all nodes."""
        if self._laggards_down:  # They are still down if the node never reached its point.
            self._schedule.end(self._laggards_down)
        if self._witnesses_down:
            await self._read_from_other_majority()
            self._schedule.end(self._witnesses_down)
            self._members.may_fail_to_start_until_ns = self._clock.now_ns() + MAX_RETURN_NS

    def _other_replicas(self, nodes: list[str]) -> tuple[list[str], list[str]]:
        """Return the laggards and the witnesses for a crash of `nodes`. Both are empty without `sole_copy`.

        The leader becomes a witness if possible, because taking it down before the writes would cost an election.
        """
        if not any(isinstance(fault, Crash) and fault.sole_copy for fault in self._step.faults):
            return [], []
        peers = self._majority.peers
        leaders = self._members.cluster.leaders()
        if len(nodes) != 1 or nodes[0] not in peers:
            self._journal.event(NotTried, fault=f"sole_copy of {self._step.name}", why="its target is not one replica")
            return [], []
        others = [node for node in peers if node not in nodes]
        others.sort(key=lambda node: node in leaders)  # Leaders come last.
        count = len(peers) - majority_size(len(peers))
        return others[:count], others[count:]

    def _take_away(self, nodes: list[str], name: str) -> PlannedFault | None:
        return self._schedule.add(Crash(name=name, target=[*nodes])) if nodes else None

    async def _read_from_other_majority(self) -> None:
        """Read the data back as soon as the nodes serve, because those that return later could repair the loss."""
        tally = self._clients.tally
        self._journal.activity.wait_for("the other majority to serve requests", 2 * MAX_RETURN_NS)
        await self._clock.wait_while(self._members.is_any_starting, timeout_ns=MAX_RETURN_NS)
        await self._clients.finish_earlier_operations()
        enough = tally.answered + PARALLEL_PROBES
        await self._clock.wait_while(
            lambda: tally.answered < enough and not self._members.has_lost_node, timeout_ns=MAX_RETURN_NS
        )
        if tally.answered >= enough and self._workload.read_only:  # A lock has no reads, and must stay held.
            await self._recovery.read_back(self._clock.now_ns() + MAX_RETURN_NS)


def lag_name(step: FaultStep) -> str:
    """Return the name of the fault that keeps a minority down before a crash with the sole copy."""
    return f"lag-before-{step.name}"
