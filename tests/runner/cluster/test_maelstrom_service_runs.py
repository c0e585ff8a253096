"""External nodes can use Maelstrom's services, each with its own consistency level."""

import json
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.processes
PROXY_PROGRAM = Path(__file__).parents[3] / "examples" / "services" / "proxy.py"


def make_experiment(service, fault="", timeout="30s"):
    """Return an experiment whose nodes forward every request to this service."""
    command = json.dumps([sys.executable, "-S", str(PROXY_PROGRAM), service])
    return f"""
        name = "by-{service}"
        duration = "700ms"
        grace = "100ms"
        seed = 1
        [system]
        command = {command}
        nodes = 3
        [workload]
        kind = "key-value"
        rate = 100
        clients = 6
        timeout = "{timeout}"
        options = {{ keys = 1, cas = 0.2 }}
        {fault}
        [expect]
        checks = ["linearizable"]
    """


@pytest.mark.thorough
def test_a_proxy_for_lin_kv_is_linearizable(on_processes):
    """A pass needs a cas that succeeds. On a busy machine most meet a newer value, so the run sends about 40."""
    run = on_processes(make_experiment("lin-kv"), overrides=["duration=2s"])
    assert run.verdict == "pass", run.why


@pytest.mark.thorough
def test_a_proxy_for_seq_kv_has_stale_reads(on_processes):
    run = on_processes(make_experiment("seq-kv"))
    assert (run.verdict, run.violated) == ("fail", {"linearizable"})


@pytest.mark.thorough
def test_a_fault_may_be_aimed_between_a_node_and_a_service(on_processes):
    fault = """
        [[faults]]
        kind = "loss"
        probability = 1.0
        from = "n1"
        to = "lin-kv"
        at = "0s"
    """
    run = on_processes(make_experiment("lin-kv", fault, timeout="2s"))
    assert run.as_expected, run.why
    rows = list(run.finished.recording.messages())
    lost_ids = {row.id for row in rows if row.status == "dropped"}
    assert {(row.src, row.dest) for row in rows if row.status == "sent" and row.id in lost_ids} == {("n1", "lin-kv")}
    assert any(row.node == "n1" and row.type in ("fail", "info") for row in run.finished.recording.operations)
