"""What the tests that run every built-in pattern expect of each one. A new pattern adds an entry to `EXPECTATIONS`.

Work the values out from the protocol, and do not copy them from a run: a difference between the two is how these tests
find bugs. All values are for three nodes with default options.
"""

from dataclasses import dataclass, field
from enum import Enum, auto


class NodeLoss(Enum):
    """What clients see while the leader is down or isolated. In a pattern without a leader, that node is n1."""

    NO_OUTAGE = auto()
    """The other nodes keep serving."""
    FAILOVER = auto()
    """Nobody is served until another node leads, which takes 50 to 600 ms."""
    OUTAGE = auto()
    """Nobody is served until the node is back, not even with a read. So the downtime equals the node's absence."""
    SERVES_ALONE = auto()
    """Its crash is an outage, but in a partition the node still serves its own clients."""
    HALF_SERVED = auto()
    """Availability is 40 to 60 %, also in a partition, where a third of the clients reach only that node."""
    LATE_DELIVERY = auto()
    """Transfers stay half done until the node is back."""


@dataclass(frozen=True, kw_only=True)
class Expectations:
    """The behaviour of one pattern that tests cannot derive from its declaration."""

    latencies_ms: dict[str, set[int]]
    """For each operation of the default workload, its latencies without faults (test_latency.py)."""
    rare_events: tuple[str, ...] = ()
    """Events that a swarm must cause, to show that it reaches the code for recovery (search/test_soak.py)."""

    # The rest is about the first screen under each of the `CONDITIONS` in reports/test_bare_files.py.

    node_loss: NodeLoss | None = None
    """None if no member describes the pattern. Its downtime is then not compared."""
    cost: str = ""
    """The metric in the screen's table that shows what the design costs."""
    verdicts: dict[str, str] = field(default_factory=dict)
    """By condition, where it is not "pass": "fail" by design, or "unknown" if the fault cannot affect the pattern."""
    loses_writes_under: tuple[str, ...] = ()
    """The conditions under which it loses acknowledged writes."""


HOP = 10
"""Milliseconds for one message."""
TRIP = 2 * HOP
SYNC = 1
CLIENT = TRIP
"""From the client to its node and back."""
FORWARD = TRIP
"""From a follower to the leader and back."""
TASK = 2
"""What a worker needs for one task, by default."""


def with_leader(at_leader: int) -> set[int]:
    """Return the latencies at the leader and at a follower, which forwards the request."""
    return {at_leader, FORWARD + at_leader}


# The leader writes to its own disk first, and then sends to the backup.
PRIMARY_BACKUP = {"read": with_leader(CLIENT + TRIP), "write": with_leader(CLIENT + SYNC + TRIP + SYNC)}
# The leader writes to its own disk while the followers write to theirs.
REPLICATED = with_leader(CLIENT + TRIP + SYNC)
CONFIRMED = with_leader(CLIENT + TRIP)
LOCAL_READ = with_leader(CLIENT)
LOCAL_WRITE = with_leader(CLIENT + SYNC)
# The leader saves the assignment and the result, each on its own disk and then on the standby's.
TASK_AT_LEADER = CLIENT + 2 * (SYNC + TRIP + SYNC) + (TRIP + TASK + SYNC)
# One node after the other does its work, all prepare at once, and the manager logs the decision.
WORK_THEN_VOTES = {CLIENT + nodes * TRIP + (TRIP + SYNC) + SYNC for nodes in (1, 2)}
# The coordinator logs the beginning, asks one node after the other, and logs the outcome.
STEP_BY_STEP = {CLIENT + SYNC + nodes * (TRIP + SYNC) + SYNC for nodes in (1, 2)}

EXPECTATIONS = {
    "single": Expectations(
        latencies_ms={"read": LOCAL_READ, "write": LOCAL_WRITE},
        node_loss=NodeLoss.SERVES_ALONE,
        rare_events=("recovered",),
    ),
    "txn-store": Expectations(
        latencies_ms={"txn": LOCAL_READ | LOCAL_WRITE},
        node_loss=NodeLoss.SERVES_ALONE,
        rare_events=("recovered", "fetched_twice"),
    ),
    "primary-backup": Expectations(
        latencies_ms=PRIMARY_BACKUP,
        node_loss=NodeLoss.OUTAGE,
        rare_events=("stepped_down",),
    ),
    "quorum-register": Expectations(
        # Every node asks a majority, and then writes to one. What a read writes back is on disk already.
        latencies_ms={"read": {CLIENT + 2 * TRIP}, "write": {CLIENT + 2 * TRIP + SYNC}},
        node_loss=NodeLoss.NO_OUTAGE,
        rare_events=("copies_differ",),
    ),
    "eventual": Expectations(
        latencies_ms={"read": {CLIENT}, "write": {CLIENT + SYNC}},
        node_loss=NodeLoss.NO_OUTAGE,
        rare_events=("stored", "hint_delivered"),
        cost="convergence-time",
        verdicts={"partition": "fail"},
        loses_writes_under=("partition",),
    ),
    "multi-paxos": Expectations(
        latencies_ms={"read": REPLICATED, "write": REPLICATED},
        node_loss=NodeLoss.FAILOVER,
        rare_events=("became_leader", "stepped_down"),
    ),
    "raft": Expectations(
        latencies_ms={"read": CONFIRMED, "write": REPLICATED},
        node_loss=NodeLoss.FAILOVER,
        rare_events=("became_leader", "stepped_down"),
    ),
    "paxos": Expectations(
        # All but the first few proposals find the value chosen. The decision has a test in test_latency.py.
        latencies_ms={"propose": {CLIENT}},
        node_loss=NodeLoss.NO_OUTAGE,
        rare_events=("refused", "chosen_seen", "learned"),
    ),
    "raft-election": Expectations(
        latencies_ms={"who-leads": CONFIRMED},
        node_loss=NodeLoss.FAILOVER,
        rare_events=("became_leader", "stepped_down", "election_lost"),
    ),
    "bully": Expectations(
        latencies_ms={"who-leads": CONFIRMED},
        node_loss=NodeLoss.FAILOVER,
        rare_events=("became_leader", "stepped_down"),
    ),
    "ring": Expectations(
        latencies_ms={"who-leads": with_leader(CLIENT + 3 * HOP)},  # Once around the ring.
        node_loss=NodeLoss.FAILOVER,
        rare_events=("became_leader", "stepped_down"),
    ),
    "lease": Expectations(
        latencies_ms={"work": with_leader(CLIENT + TRIP + SYNC)},  # The holder writes to the resource.
        node_loss=NodeLoss.FAILOVER,
        rare_events=("became_leader", "stepped_down"),
    ),
    "failure-detector": Expectations(
        latencies_ms={"suspects": {CLIENT}},
        node_loss=NodeLoss.NO_OUTAGE,
        rare_events=("suspected", "trusted"),
        cost="mistake-rate",
    ),
    "leader-workers": Expectations(
        # A worker needs one more sync if its deletion of an earlier result is not on disk yet.
        latencies_ms={"task": with_leader(TASK_AT_LEADER) | with_leader(TASK_AT_LEADER + SYNC)},
        node_loss=NodeLoss.FAILOVER,
        rare_events=("promoted",),
        cost="duplicate-executions",
    ),
    "split-brain": Expectations(
        latencies_ms={"balance": CONFIRMED, "deposit": REPLICATED, "withdraw": REPLICATED},
        node_loss=NodeLoss.FAILOVER,
        rare_events=("leader_ready",),
    ),
    "orders": Expectations(
        latencies_ms={"browse": {CLIENT}, "track": {CLIENT}, "order": {CLIENT + SYNC}},
        node_loss=NodeLoss.NO_OUTAGE,
        rare_events=("reserve_retried", "out_of_stock"),
    ),
    "two-phase-commit": Expectations(
        # A transfer changes accounts on one node, or on two.
        latencies_ms={"transfer": WORK_THEN_VOTES, "audit": {CLIENT}},
        node_loss=NodeLoss.OUTAGE,
        rare_events=("inquired", "voted_no", "committed", "aborted"),
        cost="in-doubt-time",
    ),
    "tcc": Expectations(
        latencies_ms={"transfer": STEP_BY_STEP, "audit": {CLIENT}},
        node_loss=NodeLoss.OUTAGE,
        rare_events=("committed", "aborted", "empty_rollback"),
        cost="in-doubt-time",
    ),
    "saga": Expectations(
        latencies_ms={"transfer": STEP_BY_STEP, "audit": {CLIENT}},
        node_loss=NodeLoss.OUTAGE,
        rare_events=("committed", "empty_rollback"),
        cost="convergence-time",
    ),
    "transactional-message": Expectations(
        # Like outbox, it answers when the payer's node has committed.
        # Before that, a half message for another node goes to the broker.
        latencies_ms={"transfer": LOCAL_WRITE | with_leader(CLIENT + (TRIP + SYNC) + SYNC), "audit": {CLIENT}},
        # Without its broker, it serves the audits, and the half of the transfers that is local.
        node_loss=NodeLoss.HALF_SERVED,
        rare_events=("committed", "aborted", "checked", "message_done"),
        cost="convergence-time",
    ),
    "outbox": Expectations(
        latencies_ms={"transfer": LOCAL_WRITE, "audit": {CLIENT}},
        node_loss=NodeLoss.LATE_DELIVERY,
        rare_events=("committed", "message_done", "parked", "reconciled"),
        cost="convergence-time",
    ),
}

AUTOMATIC_FAILOVER = Expectations(
    latencies_ms=PRIMARY_BACKUP,
    node_loss=NodeLoss.FAILOVER,
    rare_events=("backup_dropped",),
    verdicts={"partition": "fail", "long-delay": "fail"},
    loses_writes_under=("partition", "long-delay"),
)
"""For `primary-backup` with `failover = "automatic"`, which behaves like a pattern of its own."""

REFUSALS_BY_STATE = {
    "a newer term has begun",
    "the leader has changed",
    "deposed",
    "deposed before it was replicated",
    "no backup, or another view",
    "no leader is known here",
    "no leader with a quorum",
    "no leader that a majority confirms",
    "no leader that a majority obeys",
    "no lease",
    "no leader yet",
    "failover in progress",
    "not the leader",
}
"""The errors that a node gives at once, because of what it knows. Any other error must name a timer."""

CAUSES = {
    "promise": "prepare",
    "accepted": "accept",
    "vote": "request_vote|prepare",
    "appended": "append|append_entries",
    "answer": "election",
    "reserve_ok": "reserve",
    "append_ok": "append",
    "leader_seen": "elected|heartbeat|alive|coordinator|append|append_entries",
}
"""A diagram may draw a message or event on the left only after its node has received a message on the right."""
