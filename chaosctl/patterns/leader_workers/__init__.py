"""A leader gives tasks to workers, and a standby takes over when the leader fails.

Many systems have this centralised design. They differ in what survives a crash of the leader. A hot standby gets every
change at once, a cold one a copy from time to time, and without a standby there is only the leader's disk. The standby
takes over by itself, or when an operator orders it.

Two nodes and a heartbeat cannot tell a crashed leader from an isolated one. So timeouts only decide when a standby asks
to lead. A majority of all nodes decides whether it may: they are the arbiters, and refuse every older leader. So a task
is never lost once a client was told of it, and it has one effect.

Each design has its price. A cold standby must start, load its copy, and ask every worker for what the copy lacks. A hot
standby that is lost stops the leader until a majority knows that this standby may not take over. Without a standby, no
task is done while the leader is down. Messages may be lost, late or doubled, and a node comes back from a crash with
what it synced.
"""

from chaosctl.node.pattern import Pattern, Placement, Variants
from chaosctl.patterns.leader_workers.arbiter import Arbiter
from chaosctl.patterns.leader_workers.options import LeaderWorkersOptions
from chaosctl.patterns.leader_workers.supervisor import Supervisor
from chaosctl.patterns.leader_workers.worker import Worker


def place(nodes: list[str]) -> Placement:
    """Return the first two nodes as supervisors (n1 leads first, n2 stands by), the rest as workers; all arbitrate."""
    return {"supervisor": nodes[:2], "worker": nodes[2:] or nodes[-1:], "arbiter": nodes}


LEADER_WORKERS = Pattern(
    name="leader-workers",
    summary="A leader gives tasks to workers. Standby: none, hot or cold, switched manually or automatically",
    roles={"supervisor": Supervisor, "worker": Worker, "arbiter": Arbiter},
    workloads=("tasks",),
    checks=(
        "no-task-lost",
        "one-effect-a-task",
        "obedience",
        "election-safety",
        "one-leader-serves",
        "manual-means-manual",
        "recovery-point",
    ),
    options=LeaderWorkersOptions,
    placement=place,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    settle=1.0,
    broken=Variants("chaosctl.patterns.leader_workers.broken:BROKEN"),
    sometimes=("promoted",),
    serving_role="arbiter",
)
