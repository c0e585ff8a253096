"""A leader gives tasks to workers, and a standby takes over when the leader fails.

Many systems have this centralised design. They differ in what survives a crash of the leader. A *hot* standby gets
every change at once, while a *cold* standby gets a copy of the leader's state from time to time. Without a standby,
there is only the leader's disk. The standby takes over by itself, or when an operator orders it.

A standby that misses heartbeats cannot tell whether the leader has crashed or is isolated. So a timeout only decides
when the standby asks to lead. All nodes act as *arbiters*: a majority of them must agree to the new leader, and from
then on they refuse every older leader. So a task is never lost once it was confirmed to a client, and it takes effect
only once.

Each design has a cost. A cold standby must start, load its copy, and ask every worker for what the copy lacks. With a
hot standby, the leader waits for it at every change. If that standby fails, the leader stalls until a majority has
recorded that the standby may not take over. Without a standby, no task is done while the leader is down. Messages may
be lost, late or doubled, and a node comes back from a crash with what it synced.

The leader and its standbys all have the role *supervisor*. The three roles are in supervisor.py, worker.py and
arbiter.py. leader.py is what a supervisor does while it leads, and protocol.py shows the way of a task.
"""

from collections.abc import Iterator, Mapping, Sequence

from chaosctl.node.challenge import CardLine, Challenge, Played, Remedy
from chaosctl.node.pattern import (
    CRASH_RECOVERY,
    STANDBY_WORDS,
    AlwaysResponding,
    OutageCommand,
    Pattern,
    Placement,
    Variants,
    majority,
)
from chaosctl.patterns.composite.leader_workers.arbiter import Arbiter
from chaosctl.patterns.composite.leader_workers.protocol import Assign, Done, LeaderWorkersOptions
from chaosctl.patterns.composite.leader_workers.supervisor import Supervisor
from chaosctl.patterns.composite.leader_workers.worker import Worker


def place_roles(nodes: list[str]) -> Placement:
    """Make n1 (the first leader) and n2 supervisors, the other nodes workers, and all nodes arbiters."""
    # With fewer than three nodes, none is left to be a worker, so the last node is one too.
    workers = nodes[2:] if len(nodes) > 2 else nodes[-1:]
    return {"supervisor": nodes[:2], "worker": workers, "arbiter": nodes}


def outage_commands(placement: Mapping[str, Sequence[str]]) -> list[OutageCommand]:
    """Return the promotion, if there is a standby. A leader needs no command to drop a standby that has failed."""
    if len(placement["supervisor"]) == 1:
        return []
    return [OutageCommand("promote", target="standby")]


def fate_of_tasks(played: Played) -> Iterator[CardLine]:
    """Yield how many tasks are confirmed, and how often workers have run one again."""
    runs = [event["task"] for event in played.reported("started") if "task" in event]
    repeat_count = len(runs) - len(set(runs))
    yield CardLine(f"Tasks completed: {len(played.confirmed('task'))}. Re-executed: {repeat_count}.")


LEADER_WORKERS = Pattern(
    name="leader-workers",
    summary="A leader assigns tasks to workers. Standby: none, hot or cold, with manual or automatic failover",
    roles=AlwaysResponding({"supervisor": Supervisor, "worker": Worker, "arbiter": Arbiter}),
    workloads=("tasks",),
    checks=(
        "no-task-lost",
        "idempotency",
        "worker-fencing",
        "election-safety",
        "fencing",
        "no-automatic-failover",
        "no-lost-tasks-on-failover",
    ),
    work_fields=("task",),
    key_steps={
        Assign: "the leader assigns a task to a worker",
        Done: "the worker reports task {result.task} done",
    },
    failover_group=lambda placement: placement["supervisor"],
    target_words=STANDBY_WORDS,
    outage_commands=outage_commands,
    cost_metrics={"failover-time": "from a fault to the next leader", "duplicate-executions": "extra runs of a task"},
    options=LeaderWorkersOptions,
    placement=place_roles,
    leader_event="became_leader",
    stepped_down_event="stepped_down",
    settle=1.0,  # Seconds without requests, in which tasks can finish before clients read for the last time.
    broken=Variants("chaosctl.patterns.composite.leader_workers.broken:BROKEN"),
    tolerates=(*CRASH_RECOVERY, "clock-drift", "clock-jump"),
    swarm={
        "system.options.standby": ["hot", "cold"],
        "system.options.detector": ["fixed", "phi-accrual"],
        "system.options.batch": [1, 4],
        "system.options.assign_time": ["0s", "2ms"],
    },
    failover_quorum=majority,
    quorum_role="arbiter",
    serving_role="arbiter",
    needed_roles=("supervisor", "worker"),
    game=(
        "system.nodes=4",
        "system.options.standby=cold",
        "system.options.failover=manual",
        "system.options.heartbeat_interval=50ms",
        "workload.timeout=500ms",
    ),
    challenge=Challenge(
        "Crash the leader, and fail over to the standby.",
        'Crash n1. This standby waits for an operator, so give it the command "promote".',
        lambda played: played.reported("promoted"),
        moves=("crash", "operate"),
    ),
    client_card=fate_of_tasks,
    remedies={
        "with a hot standby": Remedy(["system.options.standby=hot"]),
        "with automatic failover": Remedy(["system.options.failover=automatic"], automates=["promote"]),
        "with both": Remedy(["system.options.standby=hot", "system.options.failover=automatic"], automates=["promote"]),
    },
)
