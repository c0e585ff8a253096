"""Network faults between nodes and Maelstrom's services, in both runtimes."""

import json
import sys

import pytest

from chaosctl.catalogue import catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment.load import load
from chaosctl.verdict.machine import rate_not_kept
from tests.runs import asks_service

EXPERIMENT = """
name = "asks-service"
duration = "1500ms"
grace = "400ms"
seed = 3
[system]
pattern = "asks-service"
nodes = 3
[workload]
kind = "key-value"
clients = 6
rate = 60
timeout = "250ms"
options = { keys = 2 }
[[faults]]
at = "500ms"
duration = "500ms"
"""
EXPECT = '[expect]\nchecks = ["linearizable"]\n'
ISOLATE_SERVICE = 'kind = "partition"\nshape = "isolate"\ntarget = "lin-kv"\n'
RUNTIMES = ["simulate", pytest.param("on_processes", marks=[pytest.mark.processes, pytest.mark.thorough])]


@pytest.fixture(autouse=True)
def _pattern(install):
    install("asks-service", "tests.runs.asks_service:ASKS_SERVICE")


@pytest.fixture(params=RUNTIMES)
def run(request):
    """Run an experiment in either runtime."""
    runtime = request.getfixturevalue(request.param)
    command = f"command = {json.dumps([sys.executable, asks_service.__file__])}"
    system = 'pattern = "asks-service"' if request.param == "simulate" else command
    return lambda text: runtime(text.replace('pattern = "asks-service"', system) + EXPECT)


def test_an_isolated_service_is_unavailable_until_the_partition_heals(run):
    result = run(EXPERIMENT + ISOLATE_SERVICE)
    assert result.as_expected, result.why
    if why := rate_not_kept(result.finished.recording):
        pytest.skip(why)
    before, during, after = (result.metric("availability", phase=phase) for phase in ("before", "faults", "after"))
    assert during < min(before, after) / 2


@pytest.mark.parametrize(
    "fault",
    [
        'kind = "partition"\nshape = "isolate"\ntarget = "n1"\n',
        'kind = "partition"\nshape = "one-way"\nfrom = "lin-kv"\nto = "n1"\n',
        'kind = "partition"\ngroups = [["n1", "n2", "n3"], ["lin-kv", "n2", "n3"]]\n',
        'kind = "loss"\nprobability = 1.0\nfrom = "n1"\nto = "lin-kv"\n',
        'kind = "delay"\nlatency = { distribution = "constant", mean = "300ms" }\nfrom = "lin-kv"\nto = "n1"\n',
    ],
)
def test_a_fault_can_separate_one_node_from_a_service(simulate, fault):
    result = simulate(EXPERIMENT + fault + EXPECT)
    assert result.verdict == "pass"
    separated, connected = (result.metric("availability", phase="faults", node=node) for node in ("n1", "n2"))
    assert separated < connected / 2


def test_a_service_can_be_in_a_partition_group(simulate):
    result = simulate(EXPERIMENT + 'kind = "partition"\ngroups = [["n1", "lin-kv"], ["rest"]]\n')
    assert result.metric("availability", phase="faults", node="n1") > 0.9
    assert result.metric("availability", phase="faults", node="n3") < 0.3


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ('kind = "partition"\ngroups = [["lin-kvv"], ["rest"]]\n', 'Did you mean "lin-kv"'),
        ('kind = "partition"\nshape = "isolate"\ntarget = "seq-kw"\n', 'Did you mean "seq-kv"'),
        ('kind = "loss"\nprobability = 1.0\nto = "lin-tos"\n', 'Did you mean "lin-tso"'),
        ('kind = "crash"\ntarget = "lin-kv"\n', '"lin-kv" is a service'),
        ('kind = "pause"\ntarget = "lww-kv"\n', '"lww-kv" is a service'),
    ],
)
def test_invalid_service_targets_are_rejected(fault, message):
    with pytest.raises(BadInput, match=message):
        load(EXPERIMENT + fault, catalogue())
