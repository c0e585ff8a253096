"""The built-in systems under test. Each module follows the paper that it cites.

`PATTERNS` maps a pattern's name to its declaration, which is imported only when an experiment uses it.
"""

PATTERNS: dict[str, str] = {
    "single": "chaosctl.patterns.single:SINGLE",
    "quorum-register": "chaosctl.patterns.quorum_register:QUORUM_REGISTER",
    "primary-backup": "chaosctl.patterns.primary_backup:PRIMARY_BACKUP",
    "no-partition": "chaosctl.patterns.no_partition:NO_PARTITION",
    "txn-store": "chaosctl.patterns.txn_store:TXN_STORE",
    "eventual": "chaosctl.patterns.eventual:EVENTUAL",
    "multi-paxos": "chaosctl.patterns.multi_paxos:MULTI_PAXOS",
    "paxos": "chaosctl.patterns.paxos:PAXOS",
    "bully": "chaosctl.patterns.bully:BULLY",
    "ring": "chaosctl.patterns.ring:RING",
    "raft": "chaosctl.patterns.raft:RAFT",
    "raft-election": "chaosctl.patterns.raft:RAFT_ELECTION",
    "lease": "chaosctl.patterns.lease:LEASE",
    "failure-detector": "chaosctl.patterns.failure_detector:FAILURE_DETECTOR",
    "leader-workers": "chaosctl.patterns.leader_workers:LEADER_WORKERS",
    "split-brain": "chaosctl.patterns.split_brain:SPLIT_BRAIN",
    "orders": "chaosctl.patterns.orders:ORDERS",
    "two-phase-commit": "chaosctl.patterns.two_phase_commit:TWO_PHASE_COMMIT",
    "tcc": "chaosctl.patterns.tcc:TCC",
    "saga": "chaosctl.patterns.saga:SAGA",
    "message-transaction": "chaosctl.patterns.message_transaction:MESSAGE_TRANSACTION",
    "outbox": "chaosctl.patterns.outbox:OUTBOX",
}
