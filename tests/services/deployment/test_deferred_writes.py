"""Whole runs on a service that queues its writes: the final reads wait for them, and a dropped queue fails."""

import json
import sys
from pathlib import Path

import pytest

from tests.conftest import ends_as

pytestmark = [pytest.mark.conformance, pytest.mark.processes]

COUNTER = """
operations.add = { post = "/", body = { delta = "{delta}" } }
operations.read = { get = "/sum" }
"""
BANK = """
operations.transfer = { post = "/", body = { from = "{from}", to = "{to}", amount = "{amount}" } }
operations.audit = { get = "/balances" }
"""


@pytest.mark.parametrize(("mode", "verdict"), [("keeps", "pass"), ("drops", "fail")])
@pytest.mark.parametrize(
    ("operations", "ready", "check"),
    [(COUNTER, "sum", "durability"), (BANK, "balances", "response-matches-outcome")],
    ids=["counter", "bank"],
)
def test_only_a_dropped_queue_fails(on_processes, operations, ready, check, mode, verdict):
    start = [sys.executable, str(Path(__file__).with_name("queued_bank.py")), "{port:80}", "{data}", mode]
    run = on_processes(f"""
name = "queued"
duration = "2s"
grace = "1s"
settle = "0s"
recovery_timeout = "4s"
faults = [{{ kind = "crash", target = "n1", at = "1500ms", duration = "100ms" }}]
workload.timeout = "10s"
system.nodes = 1
[system.service]
start = {json.dumps(start)}
ready = "http://{{listen:80}}/{ready}"
{operations}
""")
    assert ends_as(run.finished.verdict, verdict), run.why
    assert run.finished.verdict.checks[check].result == verdict
