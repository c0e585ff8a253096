"""All hand-written mutants, collected from one module per pattern. mutant.py explains what a mutant is.

Add one only if neither a broken variant nor a generated mutant (operators.py) has its bug already.
"""

from tests.mutants.bully import BULLY
from tests.mutants.eventual import EVENTUAL
from tests.mutants.failure_detector import FAILURE_DETECTOR
from tests.mutants.leader_workers import LEADER_WORKERS
from tests.mutants.lease import LEASE
from tests.mutants.multi_paxos import MULTI_PAXOS
from tests.mutants.mutant import Mutant
from tests.mutants.orders import ORDERS
from tests.mutants.outbox import OUTBOX
from tests.mutants.paxos import PAXOS, PAXOS_CONTROLS
from tests.mutants.primary_backup import PRIMARY_BACKUP
from tests.mutants.quorum_register import QUORUM_REGISTER
from tests.mutants.raft import RAFT, RAFT_CONTROLS
from tests.mutants.raft_election import RAFT_ELECTION
from tests.mutants.ring import RING
from tests.mutants.saga import SAGA
from tests.mutants.single import SINGLE
from tests.mutants.split_brain import SPLIT_BRAIN
from tests.mutants.tcc import TCC
from tests.mutants.transactional_message import TRANSACTIONAL_MESSAGE
from tests.mutants.two_phase_commit import TWO_PHASE_COMMIT
from tests.mutants.txn_store import TXN_STORE

MUTANTS: tuple[Mutant, ...] = (
    *RAFT_ELECTION,
    *RAFT,
    *MULTI_PAXOS,
    *BULLY,
    *RING,
    *LEASE,
    *SPLIT_BRAIN,
    *PAXOS,
    *QUORUM_REGISTER,
    *SINGLE,
    *TXN_STORE,
    *FAILURE_DETECTOR,
    *LEADER_WORKERS,
    *EVENTUAL,
    *PRIMARY_BACKUP,
    *ORDERS,
    *TCC,
    *SAGA,
    *OUTBOX,
    *TRANSACTIONAL_MESSAGE,
    *TWO_PHASE_COMMIT,
)

CONTROLS: tuple[Mutant, ...] = (
    *RAFT_CONTROLS,
    *PAXOS_CONTROLS,
)
"""Changes that look wrong and break nothing: a check that fails one raises a false alarm."""
