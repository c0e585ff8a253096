"""The target `follower`, in simulated runs."""

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.files.stored_run import read_run
from tests.conftest import plan_of

EXPERIMENT = """
name = "follower"
duration = "700ms"
grace = "100ms"
system = {{ pattern = "{pattern}", nodes = {nodes} }}
workload = {{ rate = 10 }}
faults = [{{ kind = "crash", target = {target}, at = "500ms", restart_after = "100ms" }}]
"""


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("pattern", "nodes", "target", "crashed"),
    [
        ("bully", 3, '["follower", "follower"]', ["n1", "n2"]),  # The last node leads.
        ("leader-workers", 5, '"follower"', ["n2"]),  # The standby, and no worker.
        ("paxos", '["a", "b", "follower"]', '"follower"', ["follower"]),
    ],
)
def test_a_follower_is_a_peer_of_the_leader_or_the_node_of_that_name(tmp_path, pattern, nodes, target, crashed):
    plan = plan_of(EXPERIMENT.format(pattern=pattern, nodes=nodes, target=target))
    faults = read_run(run_one(plan, tmp_path, simulate=True).folder).recording.faults
    assert [list(row.targets) for row in faults if row.phase == "applied"] == [crashed]
