"""Holds an isolation or a crash until the other nodes have failed over, if nobody tells chaosctl which node leads.

Real clusters wait 5 to 30 s before they fail over, and the faults of the default plan last 2.5 s. Without a `leader`
request, only the clients show that a failover is still to come: some requests fail through all the other nodes. These
may be only the writes, or only the keys of one shard, so we keep track of each kind of operation and each key.

This module only waits. A service need not fail over at all, so no check reads whether a wait was in vain.
"""

from typing import NamedTuple

from chaosctl.analysis.facts.consensus.majorities import FAULT_ONSET_NS
from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.targets import target_names
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.partition import Partition
from chaosctl.recording.event_types.runner import FailoverAwaited
from chaosctl.recording.records import Operation
from chaosctl.runner.recovery import MIN_REPORTED_WAIT_NS
from chaosctl.runner.subjects.deployment import Parts
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.workload import Invocation, Key
from chaosctl.services.deployment.step_fitting import must_be_noticed
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.support.text import abbreviate
from chaosctl.support.units import to_ns


class _Request(NamedTuple):
    """A kind of operation on one key, or on any key if `key` is None."""

    kind: str
    key: Key | None


class FailoverWait:
    """Call `watch` just before a fault begins, and `wait` when its planned length has passed."""

    def __init__(self, parts: Parts[ServiceExperiment], *, knows_leader: bool) -> None:
        experiment = parts.experiment
        self._parts = parts
        has_time_limit = bool(experiment.generated.time_limit)  # One wait could use up the time of such a random run.
        self._is_off = knows_leader or has_time_limit or "no-failover" in experiment.expect.promises
        self._working_kinds: set[str] = set()  # A kind that has never succeeded is not worth a wait.
        self._in_vain: set[tuple[str, frozenset[str]]] = set()  # As (kind of fault, the nodes that it took away).
        self._slow_replicas: list[str] = []  # Those of a service for which an isolation had to go on.
        self._has_held_crash = False

        # The fault that is being watched.
        self._away: frozenset[str] = frozenset()
        self._start_ns = 0
        self._failed: list[_Request] = []
        self._served: set[_Request] = set()
        parts.clients.on_outcome.append(self._saw_outcome)
        parts.clients.on_move.append(self._saw_outcome)

    @property
    def nodes_to_crash(self) -> list[str]:
        """The replicas of a service that was slow to replace an isolated node, until a crash has hit such a node."""
        return [] if self._has_held_crash else self._slow_replicas

    def watch(self, fault: FaultTable) -> bool:
        """Begin to track the requests through the other nodes, and return True, if this fault may have to go on."""
        if self._is_off or fault.when or not must_be_noticed(fault):
            return False
        away = _nodes_taken_away(fault)
        if not self._replicas_around(away) or (fault.kind, away) in self._in_vain:
            return False
        self._away = away
        self._start_ns = self._parts.clock.now_ns()
        self._failed.clear()
        self._served.clear()
        return True

    async def wait(self, fault: FaultTable) -> int:
        """Wait until the other nodes have served each request that has failed or hangs there. Return the time in ns.

        Later failures do not prolong the wait, because some services always fail a few requests.
        """
        if not self._away:
            return 0
        parts = self._parts
        since_ns = parts.clock.now_ns()
        awaited = list(self._failed)
        for pending in parts.clients.in_flight():
            if pending.node not in self._away:
                awaited += self._requests_of(pending.invocation)

        what = f"requests to succeed without {abbreviate(sorted(self._away))}"
        parts.journal.activity.wait_for(what, parts.recovery_timeout_ns)
        has_served = True
        for request in awaited:
            if has_served and request.kind in self._working_kinds:
                has_served = await self._wait_for(request, since_ns + parts.recovery_timeout_ns)

        waited_ns = parts.clock.now_ns() - since_ns
        if waited_ns >= MIN_REPORTED_WAIT_NS or not has_served:
            self._note_wait(fault, has_served=has_served)
        self._away = frozenset()
        return waited_ns

    async def _wait_for(self, request: _Request, deadline_ns: int) -> bool:
        """Return False if the request still fails at the deadline. We probe its key, which the load may never reuse."""
        parts = self._parts
        others = [node for node in parts.workload.nodes if node not in self._away]
        while request not in self._served:
            left_ns = deadline_ns - parts.clock.now_ns()
            if left_ns <= 0:
                return False
            if request.key is not None:
                for node in others:
                    probe = parts.workload.part(Probing).probe_key(request.kind, request.key)
                    if probe is None:  # Such as a write to a canary key, which nobody may overwrite.
                        return True
                    parts.clients.send_probe(probe, node)
            timeout_ns = min(left_ns, to_ns(parts.experiment.workload.timeout))
            await parts.clock.wait_while(lambda: request not in self._served, timeout_ns=timeout_ns)
        return True

    def _note_wait(self, fault: FaultTable, *, has_served: bool) -> None:
        length_ns = self._parts.clock.now_ns() - self._start_ns
        self._parts.journal.event(FailoverAwaited, fault=fault.name or "", length_ns=length_ns, has_served=has_served)
        if not has_served:
            self._in_vain.add((fault.kind, self._away))
        if isinstance(fault, Crash):
            self._has_held_crash = True
        else:
            self._slow_replicas = self._replicas_around(self._away)

    def _saw_outcome(self, invocation: Invocation, node: str, sent_ns: int, row: Operation) -> None:
        if row.is_result:
            self._working_kinds.add(self._parts.workload.part(Probing).kind_of(invocation))
        if not self._away or node in self._away:
            return
        if not row.is_result:
            self._failed += self._requests_of(invocation)
        elif sent_ns >= self._start_ns + FAULT_ONSET_NS:
            self._served.update(self._requests_of(invocation))

    def _requests_of(self, invocation: Invocation) -> list[_Request]:
        workload = self._parts.workload
        # Clients send no more of these until the fault has ended.
        if workload.operation_types[invocation.f].is_held_back:
            return []
        probing = workload.part(Probing)
        return [_Request(probing.kind_of(invocation), key) for key in (*probing.keys_of(invocation), None)]

    def _replicas_around(self, away: frozenset[str]) -> list[str]:
        """Return the nodes of the service that has lost these nodes and still has others, or else an empty list."""
        for nodes in self._parts.experiment.system.replicas().values():
            if away and away < set(nodes):
                return nodes
        return []


def _nodes_taken_away(fault: FaultTable) -> frozenset[str]:
    """Return the names that a fault crashes, or isolates from all other nodes."""
    match fault:
        case Partition(groups=[group, ["rest"]]):
            return frozenset(target_names(group))
        case Crash() | Partition(shape="isolate"):
            return frozenset(target_names(fault.target or []))
    return frozenset()
