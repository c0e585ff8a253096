"""The checks, each of which tests one property of a recording.

A check is a class that implements `check.Check`, and a line in `CHECKS`. Its module is imported on first use.
`verdict.decide` runs the checks of an experiment and combines their results.

Terms that all checks use:

- The *history* has the operations of clients (`history.calls`). *Events* are what nodes and the runner report.
- An operation is *acknowledged* (ok), *refused* (fail) or *indeterminate* (info: it may or may not take effect).
- The *grace period* gives the system time to settle after the load. The *final reads* follow it.
- An *incarnation* is the life of a node's process, from one start to the next.
- A *finding* is a result other than a pass. It is *overdue* if more time could still resolve it (`verdict.result`).
"""

from typing import TYPE_CHECKING, cast

from chaosctl import registry

if TYPE_CHECKING:
    from chaosctl.checkers.check import Check
    from chaosctl.checkers.linearizable_models import Model

CHECKS: dict[str, str] = {
    "election-safety": "chaosctl.checkers.elections:ElectionSafety",
    "one-vote-a-term": "chaosctl.checkers.elections:OneVoteATerm",
    "terms-grow": "chaosctl.checkers.elections:TermsGrow",
    "quorum-backed": "chaosctl.checkers.elections:QuorumBacked",
    "leader-completeness": "chaosctl.checkers.logs:LeaderCompleteness",
    "one-effective-leader": "chaosctl.checkers.leaders:OneEffectiveLeader",
    "leader-in-the-end": "chaosctl.checkers.leaders:LeaderInTheEnd",
    "leader-agreed": "chaosctl.checkers.leaders:LeaderAgreed",
    "minority-silent": "chaosctl.checkers.leaders:MinoritySilent",
    "leases-disjoint": "chaosctl.checkers.elections:LeasesDisjoint",
    "agreement": "chaosctl.checkers.consensus:Agreement",
    "validity": "chaosctl.checkers.consensus:Validity",
    "learned-is-chosen": "chaosctl.checkers.consensus:LearnedIsChosen",
    "promise-kept": "chaosctl.checkers.paxos:PromiseKept",
    "one-value-a-ballot": "chaosctl.checkers.paxos:OneValueABallot",
    "adoption": "chaosctl.checkers.paxos:Adoption",
    "atomic-commit": "chaosctl.checkers.transactions:AtomicCommit",
    "single-effect": "chaosctl.checkers.transactions:SingleEffect",
    "nothing-in-doubt": "chaosctl.checkers.transactions:NothingInDoubt",
    "nothing-reserved": "chaosctl.checkers.transactions:NothingReserved",
    "monotone-states": "chaosctl.checkers.states:MonotoneStates",
    "heuristics-told": "chaosctl.checkers.transactions:HeuristicsTold",
    "conservation": "chaosctl.checkers.conservation:Conservation",
    "local-conservation": "chaosctl.checkers.conservation:LocalConservation",
    "no-overdraft": "chaosctl.checkers.bank:NoOverdraft",
    "ack-truth": "chaosctl.checkers.bank:AckTruth",
    "refusals-justified": "chaosctl.checkers.refusals:RefusalsJustified",
    "eventual-atomicity": "chaosctl.checkers.transfers:EventualAtomicity",
    "acks-settled": "chaosctl.checkers.transfers:AcksSettled",
    "nothing-left": "chaosctl.checkers.messaging:NothingLeft",
    "acknowledged-messages": "chaosctl.checkers.messaging:AcknowledgedMessages",
    "reconciles-exactly": "chaosctl.checkers.transfers:ReconcilesExactly",
    "progress": "chaosctl.checkers.progress:Progress",
    "answers": "chaosctl.checkers.answers:Answers",
    "durable-answers": "chaosctl.checkers.answers:DurableAnswers",
    "effects": "chaosctl.checkers.effects:Effects",
    "echo": "chaosctl.checkers.maelstrom:Echo",
    "unique-ids": "chaosctl.checkers.maelstrom:UniqueIds",
    "set-full": "chaosctl.checkers.maelstrom:SetFull",
    "counter-sums": "chaosctl.checkers.maelstrom:CounterSums",
    "total-queue": "chaosctl.checkers.queues:TotalQueue",
    "counter-current": "chaosctl.checkers.promises:CounterCurrent",
    "cache-reads": "chaosctl.checkers.promises:CacheReads",
    "eventual-reads": "chaosctl.checkers.promises:EventualReads",
    "single-delivery": "chaosctl.checkers.queues:SingleDelivery",
    "fifo-queue": "chaosctl.checkers.queues:FifoQueue",
    "kafka": "chaosctl.checkers.kafka:Kafka",
    "mutual-exclusion": "chaosctl.checkers.locks:MutualExclusion",
    "free-lock-granted": "chaosctl.checkers.locks:FreeLockGranted",
    "fencing-tokens": "chaosctl.checkers.locks:FencingTokens",
    "no-lost-update": "chaosctl.checkers.replicas:NoLostUpdate",
    "no-resurrection": "chaosctl.checkers.replicas:NoResurrection",
    "discarded-for-good": "chaosctl.checkers.replicas:DiscardedForGood",
    "hints-delivered": "chaosctl.checkers.replicas:HintsDelivered",
    "convergence": "chaosctl.checkers.replicas:Convergence",
    "log-agreement": "chaosctl.checkers.logs:LogAgreement",
    "strong-completeness": "chaosctl.checkers.failure_detectors:StrongCompleteness",
    "eventual-accuracy": "chaosctl.checkers.failure_detectors:EventualAccuracy",
    "log-matching": "chaosctl.checkers.logs:LogMatching",
    "no-task-lost": "chaosctl.checkers.tasks:NoTaskLost",
    "one-effect-a-task": "chaosctl.checkers.tasks:OneEffectATask",
    "obedience": "chaosctl.checkers.tasks:Obedience",
    "manual-means-manual": "chaosctl.checkers.tasks:ManualMeansManual",
    "one-leader-serves": "chaosctl.checkers.tasks:OneLeaderServes",
    "recovery-point": "chaosctl.checkers.tasks:RecoveryPoint",
    "linearizable": "chaosctl.checkers.linearizable:Linearizable",
    "sequential": "chaosctl.checkers.sequential:Sequential",
    "read-your-writes": "chaosctl.checkers.sessions:ReadYourWrites",
    "monotonic-reads": "chaosctl.checkers.sessions:MonotonicReads",
    "monotonic-writes": "chaosctl.checkers.sessions:MonotonicWrites",
    "writes-follow-reads": "chaosctl.checkers.sessions:WritesFollowReads",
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
    "acknowledged-kept": "chaosctl.checkers.account:AcknowledgedKept",
    "acknowledged-copied": "chaosctl.checkers.account:AcknowledgedCopied",
    "statement-order": "chaosctl.checkers.account:StatementOrder",
    "never-overdrawn": "chaosctl.checkers.account:NeverOverdrawn",
    "orders-kept": "chaosctl.checkers.shop:OrdersKept",
    "orders-settled": "chaosctl.checkers.shop:OrdersSettled",
    "sold-once": "chaosctl.checkers.shop:SoldOnce",
    "never-oversold": "chaosctl.checkers.shop:NeverOversold",
    "soft-state-bounded": "chaosctl.checkers.shop:SoftStateBounded",
}


SESSION_CHECKS = ("read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads")
"""The session guarantees, for registers and key-value stores."""

OBJECT_CHECKS = ("linearizable", "sequential", *SESSION_CHECKS)
"""Consistency checks that need only the history, and accept a model of the data type."""


QUEUE_CHECKS = ("total-queue", "fifo-queue")
"""Checks of messages, which take the model as well: it says whether values name the queue."""


def load(name: str, model: "Model | None" = None) -> "Check":
    """Return the check of this name; one of OBJECT_CHECKS or QUEUE_CHECKS with the model, if any."""
    if registry.is_own_file(name):
        return cast("Check", registry.load_own_class(name, "judge", ["needs"])())
    check = registry.load(CHECKS[name])
    return cast("Check", check() if model is None else check(model))
