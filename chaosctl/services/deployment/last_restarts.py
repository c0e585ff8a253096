"""Restarts a service after the final reads, in each way in which its promise lets it lose data.

The default plan spares it these stops, because the checks would see the loss. But it must still start and serve again,
and a stale lock file or half a snapshot can prevent that. So the stops come when the history is closed. All nodes are
down together, because a replica that returns without its data may rightly be rejected by peers that remember it.
"""

from chaosctl.experiment.guarantees import StopKind
from chaosctl.faults.node_faults import KILL_AFTER_S
from chaosctl.recording.event_types.runner import LastRestart
from chaosctl.runner.prober import PARALLEL_PROBES
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.workloads.parts.around_faults import AroundFaults


async def stop_and_start(nodes: list[str], stop: StopKind, recovery: Recovery) -> None:
    """Return when the nodes have started again, or have failed to."""
    members = recovery.members
    recovery.journal.activity.begin(f"last {stop}")
    recovery.journal.event(LastRestart, nodes=tuple(nodes), stop=stop)
    if stop == "graceful shutdown":
        await _stop_cleanly(nodes, recovery)
    else:
        for node in nodes:
            members.kill(node)
            if stop == "power cut":
                members.cut_power(node)
    for node in nodes:
        members.restart(node)
    recovery.health.saw_fault(recovery.clock.now_ns())
    await recovery.clock.wait_while(members.is_any_starting, timeout_ns=members.init_timeout_ns)


async def _stop_cleanly(nodes: list[str], recovery: Recovery) -> None:
    """Stop one node with requests in flight, which it can drain while its peers are up. Then stop the others."""
    members = recovery.members
    first = [node for node in nodes if node in recovery.workload.nodes][:1]
    for node in first:
        for write in recovery.workload.part(AroundFaults).last_writes(PARALLEL_PROBES, recovery.random):
            recovery.clients.send_probe(write, node)
    for group in (first, [node for node in nodes if node not in first]):
        for node in group:
            members.terminate(node, KILL_AFTER_S)
        await recovery.clock.wait_while(lambda: any(members.by_name[node].is_exiting for node in nodes))
