"""The built-in systems under test. Each module follows the paper that it cites.

`PATTERNS` maps a pattern's name to its declaration, which is imported only when an experiment uses it.
"""

PATTERNS: dict[str, str] = {
    "single": "chaosctl.patterns.replication.single:SINGLE",
    "quorum-register": "chaosctl.patterns.replication.quorum_register:QUORUM_REGISTER",
    "primary-backup": "chaosctl.patterns.replication.primary_backup:PRIMARY_BACKUP",
    "no-partition": "chaosctl.patterns.replication.no_partition:NO_PARTITION",
    "txn-store": "chaosctl.patterns.transactions.txn_store:TXN_STORE",
    "eventual": "chaosctl.patterns.replication.eventual:EVENTUAL",
    "multi-paxos": "chaosctl.patterns.consensus.multi_paxos:MULTI_PAXOS",
    "paxos": "chaosctl.patterns.consensus.paxos:PAXOS",
    "bully": "chaosctl.patterns.elections.bully:BULLY",
    "ring": "chaosctl.patterns.elections.ring:RING",
    "raft": "chaosctl.patterns.consensus.raft:RAFT",
    "raft-election": "chaosctl.patterns.consensus.raft:RAFT_ELECTION",
    "lease": "chaosctl.patterns.elections.lease:LEASE",
    "failure-detector": "chaosctl.patterns.elections.failure_detector:FAILURE_DETECTOR",
    "leader-workers": "chaosctl.patterns.applications.leader_workers:LEADER_WORKERS",
    "split-brain": "chaosctl.patterns.applications.split_brain:SPLIT_BRAIN",
    "orders": "chaosctl.patterns.applications.orders:ORDERS",
    "two-phase-commit": "chaosctl.patterns.transactions.two_phase_commit:TWO_PHASE_COMMIT",
    "tcc": "chaosctl.patterns.transactions.tcc:TCC",
    "saga": "chaosctl.patterns.transactions.saga:SAGA",
    "message-transaction": "chaosctl.patterns.transactions.message_transaction:MESSAGE_TRANSACTION",
    "outbox": "chaosctl.patterns.transactions.outbox:OUTBOX",
}
