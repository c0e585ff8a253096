"""The built-in systems under test. Each module follows the paper that it cites.

`PATTERNS` maps a pattern's name to its declaration, which is imported only when an experiment uses it.
"""

from typing import TYPE_CHECKING, cast

from chaosctl.support.registry import load, load_user_object
from chaosctl.support.user_code import activate_file, is_user_file

if TYPE_CHECKING:
    from chaosctl.node.pattern import Pattern

GROUPS = ("elections", "consensus", "transactions", "replication", "composite")
"""The subpackages, in the order in which `chaosctl list` shows them."""

PATTERNS: dict[str, str] = {
    "single": "chaosctl.patterns.replication.single:SINGLE",
    "quorum-register": "chaosctl.patterns.replication.quorum_register:QUORUM_REGISTER",
    "primary-backup": "chaosctl.patterns.replication.primary_backup:PRIMARY_BACKUP",
    "txn-store": "chaosctl.patterns.transactions.txn_store:TXN_STORE",
    "eventual": "chaosctl.patterns.replication.eventual:EVENTUAL",
    "multi-paxos": "chaosctl.patterns.consensus.multi_paxos:MULTI_PAXOS",
    "paxos": "chaosctl.patterns.consensus.paxos:PAXOS",
    "bully": "chaosctl.patterns.elections.bully:BULLY",
    "ring": "chaosctl.patterns.elections.ring:RING",
    "raft": "chaosctl.patterns.consensus.raft_members:RAFT_WITH_MEMBERS",
    "raft-election": "chaosctl.patterns.elections.raft_election:RAFT_ELECTION",
    "lease": "chaosctl.patterns.elections.lease:LEASE",
    "failure-detector": "chaosctl.patterns.elections.failure_detector:FAILURE_DETECTOR",
    "leader-workers": "chaosctl.patterns.composite.leader_workers:LEADER_WORKERS",
    "split-brain": "chaosctl.patterns.composite.split_brain:SPLIT_BRAIN",
    "orders": "chaosctl.patterns.composite.orders:ORDERS",
    "two-phase-commit": "chaosctl.patterns.transactions.two_phase_commit:TWO_PHASE_COMMIT",
    "tcc": "chaosctl.patterns.transactions.tcc:TCC",
    "saga": "chaosctl.patterns.transactions.saga:SAGA",
    "transactional-message": "chaosctl.patterns.transactions.transactional_message:TRANSACTIONAL_MESSAGE",
    "outbox": "chaosctl.patterns.transactions.outbox:OUTBOX",
}


def load_pattern(name: str) -> "Pattern":
    """Return a built-in pattern, or the one in a user's file. Raises BadInput if that file is invalid."""
    from chaosctl.node.pattern import Pattern  # noqa: PLC0415 - slow to import.

    if not is_user_file(name):
        return cast("Pattern", load(PATTERNS[name]))
    activate_file(name)
    return cast(
        "Pattern", load_user_object(name, "Pattern(...) in a variable", lambda value: isinstance(value, Pattern))
    )


def patterns_by_group() -> dict[str, list[str]]:
    """Return the names of the built-in patterns, by group."""
    return {group: [name for name, place in PATTERNS.items() if f".{group}." in place] for group in GROUPS}
