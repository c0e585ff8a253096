"""The loader checks which faults may target a database server.

"n2-db" is the server of node n2. n1 is the transaction manager and has none. The embedded backend has no
servers.
"""

import pytest

from chaosctl.errors import BadInput
from tests.conftest import plan_of

EXPERIMENT = """
name = "aimed"
duration = "2s"
[system]
pattern = "two-phase-commit"
nodes = 3
options = {{ backend = "{backend}" }}
[[faults]]
{fault}
at = "1s"
"""

CRASH = 'kind = "crash"\ntarget = "{}"'
DISCONNECT = 'kind = "disconnect"\ntarget = "{}"'
FULL_DISK = 'kind = "disk"\nmode = "full"\ntarget = "n2-db"'


@pytest.mark.parametrize(
    "fault", [CRASH.format("n2-db"), DISCONNECT.format("n3-db"), FULL_DISK, 'kind = "pause"\ntarget = ["n2", "n2-db"]']
)
def test_supported_faults_may_target_a_server(fault):
    assert plan_of(EXPERIMENT.format(backend="postgresql", fault=fault)).experiment.faults


@pytest.mark.parametrize(
    ("backend", "fault", "why"),
    [
        ("postgresql", 'kind = "clock"\ntarget = "n2-db"\ndrift = 0.1', "Only the faults crash, pause, disconnect"),
        ("postgresql", FULL_DISK.replace("full", "fsync-error"), "Only the faults crash, pause, disconnect and disk"),
        ("postgresql", CRASH.format("n1-db"), 'unknown target "n1-db"'),
        ("embedded", CRASH.format("n2-db"), 'unknown target "n2-db"'),
        ("postgresql", DISCONNECT.format("n2"), 'unknown database server "n2"'),
        ("embedded", DISCONNECT.format("n2-db"), '"n2-db" is not a database server'),
    ],
)
def test_a_fault_with_an_unsuitable_target_is_rejected(backend, fault, why):
    with pytest.raises(BadInput) as refused:
        plan_of(EXPERIMENT.format(backend=backend, fault=fault))
    assert why in str(refused.value)
