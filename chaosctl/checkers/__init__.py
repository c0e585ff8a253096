"""The checks, each of which tests one property of a recording.

A check is a class that implements `check.Check`, and a line in `CHECKS`. Its module is imported on first use.
`verdict.decide` runs the checks of an experiment and combines their results.

Terms that all checks use:

- The *recording* is all that a run leaves behind. Its *history* has the operations of clients (`history.calls`), and
  its *events* are what the nodes and the runner report.
- An operation is *acknowledged* (ok), *refused* (fail) or *indeterminate* (info: it may or may not take effect).
- When the clients stop, a *grace period* lets the system finish its work. Then *final reads* ask for the end state.
- An *incarnation* is the life of a node's process, from one start to the next.
- A *finding* is a result other than a pass. It is *violated* if nothing can repair it, such as a transfer that was
  applied twice. It is *overdue* if more time could, such as a transfer that is not applied yet (`verdict.result`).
"""

from typing import TYPE_CHECKING, cast

from chaosctl import registry
from chaosctl.user_code import is_user_file

if TYPE_CHECKING:
    from chaosctl.checkers.check import Check
    from chaosctl.checkers.linearizability.models import Model

CHECKS: dict[str, str] = {
    # Elections and leaders.
    "election-safety": "chaosctl.checkers.elections:ElectionSafety",
    "one-vote-a-term": "chaosctl.checkers.elections:OneVoteATerm",
    "terms-grow": "chaosctl.checkers.elections:TermsGrow",
    "quorum-backed": "chaosctl.checkers.elections:QuorumBacked",
    "leader-completeness": "chaosctl.checkers.logs:LeaderCompleteness",
    "one-effective-leader": "chaosctl.checkers.old_leaders:OneEffectiveLeader",
    "leader-in-the-end": "chaosctl.checkers.leaders:LeaderInTheEnd",
    "leader-agreed": "chaosctl.checkers.leaders:LeaderAgreed",
    "minority-silent": "chaosctl.checkers.minorities:MinoritySilent",
    "leases-disjoint": "chaosctl.checkers.leases:LeasesDisjoint",
    # Consensus.
    "agreement": "chaosctl.checkers.consensus:Agreement",
    "validity": "chaosctl.checkers.consensus:Validity",
    "learned-is-chosen": "chaosctl.checkers.consensus:LearnedIsChosen",
    "promise-kept": "chaosctl.checkers.paxos:PromiseKept",
    "one-value-a-ballot": "chaosctl.checkers.paxos:OneValueABallot",
    "adoption": "chaosctl.checkers.paxos:Adoption",
    # Atomic commit.
    "atomic-commit": "chaosctl.checkers.transactions:AtomicCommit",
    "single-effect": "chaosctl.checkers.transactions:SingleEffect",
    "nothing-in-doubt": "chaosctl.checkers.transactions:NothingInDoubt",
    "nothing-reserved": "chaosctl.checkers.transactions:NothingReserved",
    "monotone-states": "chaosctl.checkers.states:MonotoneStates",
    "heuristics-told": "chaosctl.checkers.transactions:HeuristicsTold",
    # Money and goods, and the messages that move them.
    "conservation": "chaosctl.checkers.conservation:Conservation",
    "local-conservation": "chaosctl.checkers.local_conservation:LocalConservation",
    "no-overdraft": "chaosctl.checkers.overdraft:NoOverdraft",
    "ack-truth": "chaosctl.checkers.ack_truth:AckTruth",
    "refusals-justified": "chaosctl.checkers.refusals:RefusalsJustified",
    "eventual-atomicity": "chaosctl.checkers.transfers:EventualAtomicity",
    "acks-settled": "chaosctl.checkers.transfers:AcksSettled",
    "nothing-left": "chaosctl.checkers.messaging:NothingLeft",
    "acknowledged-messages": "chaosctl.checkers.messaging:AcknowledgedMessages",
    "reconciles-exactly": "chaosctl.checkers.reconciliation:ReconcilesExactly",
    # Any system.
    "progress": "chaosctl.checkers.progress:Progress",
    "answers": "chaosctl.checkers.answers:Answers",
    "durable-answers": "chaosctl.checkers.answers:DurableAnswers",
    "effects": "chaosctl.checkers.effects:Effects",
    # Maelstrom's workloads, counters, caches and queues.
    "echo": "chaosctl.checkers.echo:Echo",
    "unique-ids": "chaosctl.checkers.unique_ids:UniqueIds",
    "set-full": "chaosctl.checkers.sets:SetFull",
    "counter-sums": "chaosctl.checkers.counters:CounterSums",
    "total-queue": "chaosctl.checkers.queues:TotalQueue",
    "counter-current": "chaosctl.checkers.counters:CounterCurrent",
    "cache-reads": "chaosctl.checkers.read_promises:CacheReads",
    "eventual-reads": "chaosctl.checkers.read_promises:EventualReads",
    "single-delivery": "chaosctl.checkers.queues:SingleDelivery",
    "fifo-queue": "chaosctl.checkers.queues:FifoQueue",
    "kafka": "chaosctl.checkers.kafka:Kafka",
    # Locks.
    "mutual-exclusion": "chaosctl.checkers.locks:MutualExclusion",
    "free-lock-granted": "chaosctl.checkers.locks:FreeLockGranted",
    "fencing-tokens": "chaosctl.checkers.locks:FencingTokens",
    # Replication and failure detectors.
    "no-lost-update": "chaosctl.checkers.replicas:NoLostUpdate",
    "no-resurrection": "chaosctl.checkers.replicas:NoResurrection",
    "discarded-for-good": "chaosctl.checkers.discarded:DiscardedForGood",
    "hints-delivered": "chaosctl.checkers.hints:HintsDelivered",
    "convergence": "chaosctl.checkers.replicas:Convergence",
    "log-agreement": "chaosctl.checkers.logs:LogAgreement",
    "strong-completeness": "chaosctl.checkers.failure_detectors:StrongCompleteness",
    "eventual-accuracy": "chaosctl.checkers.failure_detectors:EventualAccuracy",
    "log-matching": "chaosctl.checkers.logs:LogMatching",
    # A leader with workers.
    "no-task-lost": "chaosctl.checkers.tasks:NoTaskLost",
    "one-effect-a-task": "chaosctl.checkers.tasks:OneEffectATask",
    "obedience": "chaosctl.checkers.tasks:Obedience",
    "manual-means-manual": "chaosctl.checkers.tasks:ManualMeansManual",
    "one-leader-serves": "chaosctl.checkers.tasks:OneLeaderServes",
    "recovery-point": "chaosctl.checkers.tasks:RecoveryPoint",
    # Consistency models.
    "linearizable": "chaosctl.checkers.linearizability.linearizable:Linearizable",
    "sequential": "chaosctl.checkers.sequential:Sequential",
    "read-your-writes": "chaosctl.checkers.sessions:ReadYourWrites",
    "monotonic-reads": "chaosctl.checkers.sessions:MonotonicReads",
    "monotonic-writes": "chaosctl.checkers.sessions:MonotonicWrites",
    "writes-follow-reads": "chaosctl.checkers.sessions:WritesFollowReads",
    # Isolation levels of transactions.
    "read-uncommitted": "chaosctl.checkers.isolation.levels:ReadUncommitted",
    "read-committed": "chaosctl.checkers.isolation.levels:ReadCommitted",
    "repeatable-read": "chaosctl.checkers.isolation.levels:RepeatableRead",
    "snapshot-isolation": "chaosctl.checkers.isolation.levels:SnapshotIsolation",
    "serializable": "chaosctl.checkers.isolation.levels:Serializable",
    "strong-session-read-uncommitted": "chaosctl.checkers.isolation.levels:StrongSessionReadUncommitted",
    "strong-session-read-committed": "chaosctl.checkers.isolation.levels:StrongSessionReadCommitted",
    "strong-session-snapshot-isolation": "chaosctl.checkers.isolation.levels:StrongSessionSnapshotIsolation",
    "strong-session-serializable": "chaosctl.checkers.isolation.levels:StrongSessionSerializable",
    "strong-snapshot-isolation": "chaosctl.checkers.isolation.levels:StrongSnapshotIsolation",
    "strict-serializable": "chaosctl.checkers.isolation.levels:StrictSerializable",
    "long-fork": "chaosctl.checkers.isolation.long_fork:LongFork",
    # A replicated account.
    "acknowledged-kept": "chaosctl.checkers.account:AcknowledgedKept",
    "acknowledged-copied": "chaosctl.checkers.account:AcknowledgedCopied",
    "statement-order": "chaosctl.checkers.account:StatementOrder",
    "never-overdrawn": "chaosctl.checkers.account:NeverOverdrawn",
    # An eventually consistent shop.
    "orders-kept": "chaosctl.checkers.shop:OrdersKept",
    "orders-settled": "chaosctl.checkers.shop:OrdersSettled",
    "sold-once": "chaosctl.checkers.shop:SoldOnce",
    "never-oversold": "chaosctl.checkers.shop:NeverOversold",
    "soft-state-bounded": "chaosctl.checkers.soft_state:SoftStateBounded",
}
"""The class of each check as "module:Class", by the name that experiments use."""


SESSION_CHECKS = ("read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads")
"""The session guarantees, for registers and key-value stores."""

OBJECT_CHECKS = ("linearizable", "sequential", *SESSION_CHECKS)
"""Consistency checks that need only the history. They accept a *model*: the rules of a data type."""

QUEUE_CHECKS = ("total-queue", "fifo-queue")
"""Checks of queues. They accept a model only to learn whether values are `[queue, message]` or bare messages."""


def load_check(name: str, model: "Model | None" = None) -> "Check":
    """Return the built-in check of this name, or the check in a user's file if the name is a path.

    Only OBJECT_CHECKS and QUEUE_CHECKS take a `model`.
    """
    if is_user_file(name):
        return cast("Check", registry.load_user_class(name, method="judge", attributes=["needs"])())
    check_type = registry.load(CHECKS[name])
    check = check_type() if model is None else check_type(model)
    return cast("Check", check)
