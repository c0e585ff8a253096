"""Network faults between nodes and Maelstrom's services, in both runtimes.

Each node of asks_service.py forwards its requests to lin-kv, so it serves exactly while it can reach that service.
"""

import json
import sys

import pytest

from chaosctl.experiment.load import load
from chaosctl.recording.calls import calls_of
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.runner.cluster import asks_service

AS_PATTERN = 'pattern = "asks-service"'
AS_COMMAND = f"command = {json.dumps([sys.executable, asks_service.__file__])}"


def make_experiment(fault, system=AS_PATTERN):
    """Return an experiment whose middle third has one fault with these keys."""
    return f"""
        name = "asks-service"
        duration = "1500ms"
        grace = "400ms"
        seed = 3
        system = {{ {system}, nodes = 3 }}
        workload = {{ kind = "key-value", clients = 6, rate = 60, timeout = "250ms", options = {{ keys = 2 }} }}
        faults = [{{ at = "500ms", duration = "500ms", {fault} }}]
        expect = {{ checks = ["linearizable"] }}
    """


@pytest.fixture(autouse=True)
def _install_pattern(install):
    install("asks-service", "tests.runner.cluster.asks_service:ASKS_SERVICE")


@pytest.mark.parametrize(
    ("runtime", "system"),
    [
        pytest.param("simulate", AS_PATTERN, id="simulation"),
        pytest.param("on_processes", AS_COMMAND, id="processes", marks=[pytest.mark.processes, pytest.mark.thorough]),
    ],
)
def test_an_isolated_service_is_unavailable_until_the_partition_heals(request, runtime, system):
    run_experiment = request.getfixturevalue(runtime)

    run = run_experiment(
        make_experiment('kind = "partition", shape = "isolate", target = "lin-kv"', system),
        overrides=["workload.timeout=2s"],
    )

    assert run.as_expected, run.why
    recording = run.finished.recording
    start_ns, end_ns = (row.time for row in recording.faults if row.phase in ("applied", "healed"))
    served = [call for call in calls_of(recording) if call.outcome == "ok"]
    assert not [call for call in served if start_ns < call.invoked.time and call.ended_ns < end_ns]
    assert served[0].invoked.time < start_ns < end_ns < served[-1].ended_ns


SEPARATING_FAULTS = {
    "isolated node": 'kind = "partition", shape = "isolate", target = "n1"',
    "one-way partition": 'kind = "partition", shape = "one-way", from = "lin-kv", to = "n1"',
    "overlapping groups": 'kind = "partition", groups = [["n1", "n2", "n3"], ["lin-kv", "n2", "n3"]]',
    "loss": 'kind = "loss", probability = 1.0, from = "n1", to = "lin-kv"',
    "delay": 'kind = "delay", latency = { distribution = "constant", mean = "300ms" }, from = "lin-kv", to = "n1"',
}


@pytest.mark.thorough
@pytest.mark.parametrize("fault", SEPARATING_FAULTS.values(), ids=SEPARATING_FAULTS)
def test_a_fault_can_separate_one_node_from_a_service(simulate, fault):
    run = simulate(make_experiment(fault), overrides=["workload.sticky=true"])

    assert run.verdict == "pass"
    separated = run.metric("availability", phase="faults", node="n1")
    connected = run.metric("availability", phase="faults", node="n2")
    assert separated < connected / 2


@pytest.mark.thorough
def test_a_service_can_be_in_a_partition_group(simulate):
    run = simulate(make_experiment('kind = "partition", groups = [["n1", "lin-kv"], ["rest"]]'))

    assert run.metric("availability", phase="faults", node="n1") > 0.9
    assert run.metric("availability", phase="faults", node="n3") < 0.3


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ('kind = "partition", groups = [["lin-kvv"], ["rest"]]', 'Did you mean "lin-kv"'),
        ('kind = "partition", shape = "isolate", target = "seq-kw"', 'Did you mean "seq-kv"'),
        ('kind = "loss", probability = 1.0, to = "lin-tos"', 'Did you mean "lin-tso"'),
        ('kind = "crash", target = "lin-kv"', '"lin-kv" is a service'),
        ('kind = "pause", target = "lww-kv"', '"lww-kv" is a service'),
    ],
)
def test_invalid_service_targets_are_rejected(fault, message):
    with pytest.raises(BadInput, match=message):
        load(make_experiment(fault), catalogue())
