"""The loader checks which faults may target a database server.

"n2-db" is the server of node n2. n1 is the transaction manager and has none. The embedded backend has no
servers.
"""

import pytest

from chaosctl.support.errors import BadInput
from tests.conftest import plan_of

EXPERIMENT = """
name = "aimed"
duration = "2s"

[system]
pattern = "two-phase-commit"
nodes = 3
"""


def plan_with(backend, fault):
    """Return the plan of EXPERIMENT on this backend. `fault` has the keys of its only fault."""
    return plan_of(EXPERIMENT, overrides=[f"system.options.backend={backend}", f'faults=[{{ at = "1s", {fault} }}]'])


@pytest.mark.parametrize(
    "fault",
    [
        'kind = "crash", target = "n2-db"',
        'kind = "disconnect", target = "n3-db"',
        'kind = "disk", mode = "full", target = "n2-db"',
        'kind = "pause", target = ["n2", "n2-db"]',
    ],
)
def test_supported_faults_may_target_a_server(fault):
    assert plan_with("postgresql", fault).experiment.faults


@pytest.mark.parametrize(
    ("backend", "fault", "message"),
    [
        pytest.param(
            "postgresql",
            'kind = "clock", target = "n2-db", drift = 0.1',
            "Only the faults crash, pause, disconnect",
            id="unsupported-kind",
        ),
        pytest.param(
            "postgresql",
            'kind = "disk", mode = "fsync-error", target = "n2-db"',
            "Only the faults crash, pause, disconnect and disk",
            id="unsupported-disk-mode",
        ),
        pytest.param("postgresql", 'kind = "crash", target = "n1-db"', 'unknown target "n1-db"', id="manager"),
        pytest.param("embedded", 'kind = "crash", target = "n2-db"', 'unknown target "n2-db"', id="crash-embedded"),
        pytest.param(
            "postgresql", 'kind = "disconnect", target = "n2"', 'unknown database server "n2"', id="disconnect-node"
        ),
        pytest.param(
            "embedded",
            'kind = "disconnect", target = "n2-db"',
            '"n2-db" is not a database server',
            id="disconnect-embedded",
        ),
    ],
)
def test_a_fault_with_an_unsuitable_target_is_rejected(backend, fault, message):
    with pytest.raises(BadInput) as raised:
        plan_with(backend, fault)
    assert message in str(raised.value)
