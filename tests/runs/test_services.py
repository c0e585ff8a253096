"""External nodes can use Maelstrom's services, each with its own consistency level."""

import json
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.processes
PROXY_PROGRAM = Path(__file__).parents[2] / "examples" / "services" / "proxy.py"


def make_experiment(service, fault=""):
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
        rate = 200
        clients = 6
        timeout = "200ms"
        options = {{ keys = 1, cas = 0.2 }}
        {fault}
        [expect]
        checks = ["linearizable"]
    """


def test_a_proxy_for_lin_kv_is_linearizable(on_processes):
    assert on_processes(make_experiment("lin-kv")).verdict == "pass"


def test_a_proxy_for_seq_kv_has_stale_reads(on_processes):
    run = on_processes(make_experiment("seq-kv"))
    assert (run.verdict, run.violated) == ("fail", {"linearizable"})


def test_a_fault_may_be_aimed_between_a_node_and_a_service(on_processes):
    fault = """
        [[faults]]
        kind = "loss"
        probability = 1.0
        from = "n1"
        to = "lin-kv"
        at = "300ms"
        duration = "200ms"
    """
    run = on_processes(make_experiment("lin-kv", fault))
    assert run.verdict == "pass"
    assert "fail" in run.outcomes("read") or "info" in run.outcomes("write")
