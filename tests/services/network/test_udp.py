"""UDP between nodes is carried, or stops the run with the remedy. It never vanishes, and other UDP is left alone."""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.runner.planning import load_plan
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.services.network.namespaces import why_namespaces_are_forbidden
from chaosctl.support.errors import BadInput

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

EXPERIMENT = """
duration = "1s"
grace = "0s"
settle = "0s"
faults = []
expect.checks = ["progress"]
system.nodes = 2

[system.service]
ready = "http://{listen:80}/"
operations.read = { get = "/" }
operations.add = { post = "/" }
"""


def run(folder, way, *overrides):
    """Return what carried the traffic, and the notices."""
    program = str(Path(__file__).with_name("udp_node.py"))
    start = [sys.executable, program, way, "{listen:80}", "{listen:7000}", "{self:7000}", "{peers:7000}"]
    file = folder / "udp.toml"
    file.write_text(f"{EXPERIMENT}start = {json.dumps(start)}")
    notices = []
    plan = load_plan(file, seed=1, overrides=overrides, simulate=False)
    return run_slow_enough(plan, folder / "results", notify=notices.append).plan.subject.mechanism(), notices


@pytest.mark.conformance
def test_nodes_that_need_udp_to_start_get_packets(tmp_path):
    if refused := why_namespaces_are_forbidden():
        pytest.skip(refused)
    mechanism, (notice,) = run(tmp_path, "self")
    assert mechanism == "packets"
    assert 'network = "packets"' in notice


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("way", "overrides"), [("listen", ["system.service.network=streams"]), ("own-port", []), ("direct", [])]
)
def test_udp_that_is_not_carried_stops_the_run_with_the_remedy(tmp_path, way, overrides):
    with pytest.raises(BadInput, match=r'UDP.*network = "packets"'):
        run(tmp_path, way, *overrides)


@pytest.mark.conformance
def test_udp_that_is_not_between_nodes_changes_nothing(tmp_path):
    assert run(tmp_path, "outside") == ("streams", [])
