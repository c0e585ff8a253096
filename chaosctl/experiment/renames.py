"""The former names of checks, metrics, keys and so on, so that an error can say what each is now called.

A former name is never accepted. CHANGELOG.md has the same table, and a test compares the two.
"""

from collections.abc import Collection

RENAMES = {
    "check": {
        "acknowledged-kept": ["durability"],
        "orders-kept": ["durability"],
        "acknowledged-messages": ["no-lost-messages"],
        "acknowledged-copied": ["replicated-before-ack"],
        "durable-answers": ["fsync-before-ack"],
        "statement-order": ["linearizable-ledger"],
        "minority-silent": ["no-minority-progress"],
        "majority-goes-on": ["majority-available"],
        "quorum-backed": ["elected-by-quorum"],
        "single-effect": ["idempotency"],
        "one-effect-a-task": ["idempotency"],
        "sold-once": ["idempotency"],
        "one-effective-leader": ["fencing"],
        "one-leader-serves": ["fencing"],
        "obedience": ["worker-fencing"],
        "log-agreement": ["state-machine-safety"],
        "terms-grow": ["monotonic-terms"],
        "one-vote-a-term": ["one-vote-per-term"],
        "one-value-a-ballot": ["one-value-per-ballot"],
        "leader-in-the-end": ["eventual-leader"],
        "leader-agreed": ["leader-agreement"],
        "leader-replaced": ["failover-completes"],
        "leases-disjoint": ["no-overlapping-leases"],
        "nothing-in-doubt": ["no-in-doubt-transactions"],
        "nothing-left": ["no-stuck-messages"],
        "nothing-reserved": ["no-dangling-reservations"],
        "refusals-justified": ["no-spurious-aborts"],
        "ack-truth": ["response-matches-outcome"],
        "acks-settled": ["response-matches-acceptance"],
        "monotone-states": ["valid-transitions"],
        "never-overdrawn": ["no-double-spend"],
        "never-oversold": ["no-overselling"],
        "heuristics-told": ["heuristics-reported"],
        "discarded-for-good": ["no-resurrected-versions"],
        "eventual-reads": ["eventual-consistency"],
        "single-delivery": ["at-most-once"],
        "counter-sums": ["counter-bounds"],
        "counter-current": ["counter-no-stale-reads"],
        "soft-state-bounded": ["bounded-staleness"],
        "recovery-point": ["no-lost-tasks-on-failover"],
        "manual-means-manual": ["no-automatic-failover"],
        "reconciles-exactly": ["reconciliation"],
        "answers": ["well-formed-responses"],
        "local-conservation": ["no-fractured-reads-per-node"],
        "quorum-required": ["no-minority-progress"],
    },
    "metric": {
        "detect-time": ["detection-time"],
        "recovery-time": ["recovery-after-fault"],
        "elections": ["leader-changes"],
        "damaging-writes": ["unfenced-writes"],
        "busy-share": ["utilization"],
        "syncs-per-operation": ["fsyncs-per-operation"],
        "duplicates-absorbed": ["deduplicated-messages"],
        "tasks-repeated": ["duplicate-executions"],
        "premature-beliefs": ["premature-decisions"],
        "ballots-wasted": ["failed-ballots"],
        "overdrawn": ["overdraft"],
        "time-to-chosen": ["time-to-consensus"],
    },
    "pattern": {
        "message-transaction": ["transactional-message"],
    },
    "option": {
        "switch": ["failover"],
        "rule": ["quorum"],
        "suspect": ["failure_timeout"],
        "limit": ["max_balance"],
        "opening": ["balance"],
        "tries": ["max_attempts"],
        "heartbeat": ["heartbeat_interval"],
        "retry": ["retry_interval"],
        "poll": ["poll_interval"],
        "gossip": ["gossip_interval"],
        "checkpoint": ["checkpoint_interval"],
        "reconcile": ["reconcile_interval"],
        "refresh": ["refresh_interval"],
        "renewal": ["renewal_interval"],
        "start_cost": ["startup_time"],
        "assign_cost": ["assign_time"],
        "work": ["task_time"],
        "stamps": ["timestamps"],
        "expiry": ["ttl"],
        "gather": ["sync_timeout"],
        "answer_timeout": ["response_timeout"],
        "phase_1": ["prepare_quorum"],
        "phase_2": ["accept_quorum"],
        "half_timeout": ["send_timeout"],
        "check_after": ["check_back_after"],
    },
    "key": {
        "answer": ["extract"],
        "leave_out": ["exclude"],
        "why": ["reason"],
        "pinned": ["sticky"],
        "point": ["failpoint"],
        "stepwise": ["wait_for_recovery"],
        "hot": ["hotspot"],
    },
    "value": {
        "takeover": ["failover"],
    },
    "role": {
        "resource-manager": ["participant"],
        "transaction-manager": ["coordinator"],
        "till": ["payment"],
        "handoff": ["hinted-handoff"],
    },
    "message": {
        "done": ["try_ok", "confirm_ok", "cancel_ok"],
        "work": ["update"],
        "worked": ["update_ok"],
    },
    "variant": {
        "no-dedup": ["not-idempotent"],
        "no-idempotence": ["not-idempotent"],
        "sells-again": ["not-idempotent"],
        "takes-twice": ["not-idempotent"],
        "no-check": ["no-check-back"],
        "heur-commit": ["heuristic-commit"],
        "spares-the-unanswered": ["no-compensation-on-timeout"],
        "no-suspension": ["accepts-late-try", "accepts-late-step"],
        "no-fence": ["unrecorded-rollback", "no-fencing"],
        "no-epoch": ["no-fencing"],
        "answers-first": ["ack-before-replication", "ack-before-fsync"],
        "acknowledges-first": ["ack-before-fsync"],
        "needs-to-meet": ["needs-first-heartbeat"],
        "never-forgives": ["suspects-forever"],
        "stale-copy": ["stale-replica"],
        "mark-first": ["mark-before-send"],
        "keeps-old-copy": ["no-catch-up"],
        "reads-alone": ["local-reads"],
        "lazy-lease": ["ungranted-lease"],
        "tie-serves": ["half-quorum"],
        "manual-auto": ["ignores-manual-mode"],
        "forgets-reads": ["read-before-fsync"],
        "one-accepts": ["no-accept-quorum"],
        "no-retry": ["no-termination-protocol"],
    },
    "experiment": {
        "base/split": ["base/microservices"],
        "base/together": ["base/monolith"],
        "elections/leader-cut-off": ["elections/leader-isolated"],
        "elections/deaf-leader": ["elections/one-way-partition"],
        "elections/cut-from-members": ["elections/partial-partition"],
        "eventual/sessions-one-copy": ["eventual/sessions-r1-w1"],
        "takeover/bully": ["failover/bully"],
        "takeover/lease": ["failover/lease"],
        "takeover/raft": ["failover/raft"],
        "takeover/ring": ["failover/ring"],
        "leader-workers/none": ["leader-workers/no-standby"],
        "outbox/refusals": ["outbox/compensation"],
        "paxos/roles-apart": ["paxos/separate-roles"],
        "raft-election/rejoin-plain": ["raft-election/rejoin-no-pre-vote"],
        "raft/emptied-voter": ["raft/disk-loss"],
        "raft/handover": ["raft/leadership-transfer"],
        "saga/refusals": ["saga/compensation"],
        "split-brain/two-two-refuses": ["split-brain/even-split-majority-quorum"],
        "split-brain/two-two-tie-breaker": ["split-brain/even-split-tie-breaker"],
        "split-brain/two-three-refuses": ["split-brain/majority-quorum"],
        "split-brain/two-three-both-serve": ["split-brain/no-quorum"],
        "split-brain/one-way-refuses": ["split-brain/one-way-majority-quorum"],
        "split-brain/one-way-both-serve": ["split-brain/one-way-no-quorum"],
        "stores/one-way-cut": ["stores/one-way-partition"],
        "tcc/manager-crash": ["tcc/coordinator-crash"],
        "transfers/claim": ["transfers/contention"],
        "two-phase-commit/manager-crash": ["two-phase-commit/coordinator-crash"],
        "two-phase-commit/no-retry": ["two-phase-commit/no-termination-protocol"],
        "zookeeper/old-leader": ["zookeeper/stale-leader"],
    },
    "command": {
        "stand": ["campaign"],
    },
    "failpoint": {
        "participant.local": ["participant.local-commit"],
        "participant.mark": ["participant.mark-sent"],
        "resource-manager.work": ["resource-manager.update-and-prepare"],
    },
    "operation": {
        "statement": ["read_ledger"],
    },
}
"""The new names, by kind and former name.

Of several new names, the first one that a pattern has is meant. Only a message was split into all of its new names.
"""


def new_names(word: str) -> list[str]:
    """Return all names that have replaced `word`."""
    names = []
    for renames in RENAMES.values():
        names += renames.get(word, [])
    return names


def rename_hint(word: str, valid_names: Collection[str]) -> str:
    """Return ` It is now called "sticky".`, with its leading space, or "" if none of `valid_names` has replaced `word`.

    Only valid names count, because a word such as "limit" was renamed in one table, and never existed in the others.
    """
    names = [name for name in new_names(word) if name in valid_names]
    if word not in RENAMES["message"]:
        names = names[:1]
    return f" It {now_called(names)}." if names else ""


def rename_notes(word: str) -> list[str]:
    """Return a sentence for each kind of thing that was called `word`."""
    return [f'The {kind} "{word}" {now_called(names[word])}.' for kind, names in RENAMES.items() if word in names]


def now_called(names: Collection[str]) -> str:
    return "is now called " + " or ".join(f'"{name}"' for name in names)
