"""Holds a step for as long as a healthy majority has no leader, or serves nothing.

A fault of a few seconds cannot tell a slow failover from none. A longer one would slow every run, so only a step that
looks bad gets longer. This module only waits, and the check `majority-available` judges what happened meanwhile.
"""

from chaosctl.analysis.facts.consensus.majorities import FAULT_ONSET_NS, ClusterState
from chaosctl.faults.row import FaultRow
from chaosctl.recording.records import Operation
from chaosctl.runner.subjects.deployment import Parts
from chaosctl.runner.workloads.workload import Invocation
from chaosctl.services.experiment.connections import failover_peers
from chaosctl.services.experiment.model import NO_WORKLOAD, ServiceExperiment
from chaosctl.support.text import abbreviate


class Majority:
    """The faults and the answers of a run so far. If the peers `elect`, their majority needs a leader too."""

    def __init__(self, parts: Parts[ServiceExperiment], *, elect: bool) -> None:
        self.peers = failover_peers(parts.experiment)
        self.has_missed_election = False
        """Whether a wait for a leader was in vain. One such wait is enough for a step."""
        self.has_missed_answer = False
        """Whether the others served nothing, after an earlier fault had taken one of them away."""
        self._parts = parts
        self._elect = elect
        self._active: dict[int, FaultRow] = {}
        self._served_ns: dict[str, int] = {}  # For each node, when the newest operation that it answered was sent.
        self._indispensable: set[frozenset[str]] = set()  # Without each of these groups, a wait was in vain.
        self._earlier_absent: set[str] = set()
        self._is_last_try = False
        parts.clients.on_outcome.append(self._saw_outcome)

    def begin_step(self, *, is_last_try: bool) -> None:
        """Forget what the previous step has missed."""
        self.has_missed_election = self.has_missed_answer = False
        self._is_last_try = is_last_try

    def saw_fault(self, row: FaultRow) -> None:
        if row.phase == "applied":
            self._active[row.occurrence] = row
        else:
            self._active.pop(row.occurrence, None)

    async def wait_for_leader(self) -> None:
        """Wait while a healthy majority has no leader. A node that is starting first gets its own time for that."""
        if not (self.peers and self._elect) or self.has_missed_election:
            return
        parts, members = self._parts, self._parts.members

        def lacks_leader() -> bool:
            return bool(
                self._state().leaderless_majority(members.cluster.leaders(), members.cluster.last_leader, self.peers)
            )

        timeout_ns = parts.recovery_timeout_ns
        parts.journal.activity.wait_for("the majority to elect a leader", timeout_ns)
        await parts.clock.wait_while(lambda: lacks_leader() and members.is_any_starting(), timeout_ns=timeout_ns)
        await parts.clock.wait_while(lacks_leader, timeout_ns=timeout_ns)
        self.has_missed_election = lacks_leader()

    async def wait_for_answer(self, waited_ns: int = 0) -> None:
        """Wait while a single fault keeps a minority away, and the others have served nothing since it began.

        The caller has already waited for `waited_ns`, which counts towards `recovery_timeout`.
        """
        parts = self._parts
        away = self._state().absent_minority()
        others = set(self.peers).intersection(parts.workload.nodes) - away
        is_asked = others and parts.experiment.workload.kind != NO_WORKLOAD
        if not (away and is_asked) or len(self._active) != 1 or away in self._indispensable:
            return
        (fault,) = self._active.values()

        def serves_nothing() -> bool:
            return all(self._served_ns.get(node, 0) < fault.time + FAULT_ONSET_NS for node in others)

        timeout_ns = max(0, parts.recovery_timeout_ns - waited_ns)
        parts.journal.activity.wait_for(f"a response without {abbreviate(sorted(away))}", timeout_ns)
        await parts.clock.wait_while(serves_nothing, timeout_ns=timeout_ns)
        if serves_nothing():
            self.has_missed_answer = not others.isdisjoint(self._earlier_absent)
            if self._is_last_try or not self.has_missed_answer:
                self._indispensable.add(away)
        self._earlier_absent |= away

    def _saw_outcome(self, _invocation: Invocation, node: str, sent_ns: int, row: Operation) -> None:
        if row.is_result:
            self._served_ns[node] = max(sent_ns, self._served_ns.get(node, 0))

    def _state(self) -> ClusterState:
        members = self._parts.members
        down = [name for name, member in members.by_name.items() if not member.is_live]
        return ClusterState(members.names, self.peers, self._active.values(), ended=(), down=down)
