"""A system passes only if it recovers fully. The workload ends with the fault, so only recovery probes can tell.

The nodes run recovering.py, which explains each behaviour.
"""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.support.errors import RunError
from tests.conftest import fails_given_time

pytestmark = pytest.mark.processes

NODE_PROGRAM = Path(__file__).with_name("recovering.py")

EXPERIMENT = """
name = "recovery"
duration = "700ms"
grace = "{grace}"
recovery_timeout = "{recovery_timeout}"
seed = 1
system = {{ command = {command}, nodes = {nodes} }}
workload = {{ kind = "key-value", rate = 150, timeout = "{timeout}", options = {{ keys = 3, cas = 0.25 }} }}
faults = [{{ kind = "crash", target = "n1", at = "680ms" }}]
expect = {{ checks = ["linearizable"] }}
"""


@pytest.fixture
def run_with(on_processes, tmp_path):
    """Return a function that crashes n1 once, after which it has the given behaviour."""

    def run(behaviour, nodes=3, timeout="5s", recovery_timeout="60s", grace="0s"):
        command = json.dumps([sys.executable, "-S", str(NODE_PROGRAM), behaviour, str(tmp_path / "kv")])
        times = {"timeout": timeout, "recovery_timeout": recovery_timeout, "grace": grace}
        return on_processes(EXPERIMENT.format(command=command, nodes=nodes, **times))

    return run


@pytest.mark.conformance
@pytest.mark.parametrize("behaviour", ["leader-serves", "slow"])
def test_a_slow_starter_and_a_demoted_leader_pass(run_with, behaviour):
    run = run_with(behaviour)
    assert run.as_expected, run.why
    assert {check.result for check in run.finished.verdict.checks.values()} == {"pass"}, run.why


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("behaviour", "nodes", "unserved"),
    [("read-only", 3, {"write", "cas"}), ("one-key", 3, {"read"}), ("lucky", 1, {"write"}), ("conflicts", 1, {"cas"})],
)
def test_a_partial_recovery_does_not_pass(run_with, behaviour, nodes, unserved):
    run = run_with(behaviour, nodes, timeout="1s", recovery_timeout="2s")
    [event] = run.events("not_recovered")
    failures_of_n1 = [failure for failure in event["unserved"] if failure["node"] == "n1"]
    assert {failure["kind"] for failure in failures_of_n1 if failure["is_required"]} == unserved
    assert fails_given_time("progress", run.finished.recording), run.why


@pytest.mark.conformance
def test_every_key_must_work_again(run_with):
    run = run_with("one-write", nodes=1, timeout="1s", recovery_timeout="2s", grace="1s")
    [event] = run.events("not_recovered")
    assert {failure["kind"] for failure in event["unserved"]} == {"write"}
    assert fails_given_time("progress", run.finished.recording), run.why


@pytest.mark.conformance
def test_waiting_does_not_overwrite_lost_data(run_with):
    assert run_with("forgets", nodes=1).violated == {"durability", "linearizable"}


SYSTEM_FILE_TEMPLATE = """from chaosctl import System
class Mine(System):
    ports, workloads = (80,), ("key-value",)
    def start(self): return [["sleep", "600"]]
    def connect(self): return 1
    def read(self, client, key): return 1
    def write(self, client, key, value): pass
    def {}
"""


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("write(self, client, key, value): valeus", "write raised NameError"),
        ("start(self): self.nod", "start raised AttributeError"),
    ],
)
def test_a_programming_error_in_a_system_file_ends_the_run_with_its_line(on_processes, tmp_path, method, message):
    (tmp_path / "mine.py").write_text(SYSTEM_FILE_TEMPLATE.format(method))
    with pytest.raises(RunError, match=f"mine.py:8: {message}"):
        on_processes(f'name = "a"\nduration = "60s"\n[system]\nnodes = 1\nservice.kind = "{tmp_path}/mine.py"\n')
