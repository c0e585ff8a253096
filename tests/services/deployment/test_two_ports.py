"""What faults do to a real program with several ports, and how reports point at its bugs."""

import json
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from chaosctl.analysis.facts.consensus.majorities import FAULT_ONSET_NS, ClusterState
from chaosctl.cli.running import run_one
from chaosctl.recording.files.node_logs import read_node_logs
from chaosctl.recording.files.search_documents import BaselineChange, BaselineComparison
from chaosctl.recording.files.stored_run import read_run
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.ci import junit, markdown
from chaosctl.reports.details.failed_requests import failures_without_fault
from chaosctl.reports.html import page
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import BadInput
from tests.conftest import ends_as

PROGRAM = [sys.executable, "-S", str(Path(__file__).with_name("two_ports.py")), "{name}", "{data}"]
ADDRESSES = ["{port:80}", "{port:7000}", "{port:7001}", "{peers:7000}", "{peers:7001}"]
ISOLATE = 'kind = "partition", shape = "isolate"'


def plan(fault, *overrides):
    Path("ports.toml").write_text(f"""
        duration = "4s"
        faults = [{{ {fault}, target = "n1", at = "1500ms", duration = "2s" }}]
        workload = {{ kind = "g-set", rate = 30, timeout = "5s" }}
        expect.promise = ["eventual", "no-durability"]
        [system]
        nodes = 3
        service.start = {json.dumps(PROGRAM + ADDRESSES)}
        service.ready = "http://{{listen:80}}/"
        service.leader = {{ get = "/leader" }}
        service.operations.add = {{ post = "/add", body = "[{{element}}]" }}
        service.operations.read = {{ get = "/", extract = "elements" }}
    """)
    return load_plan(Path("ports.toml"), seed=1, overrides=overrides, simulate=False)


def run(fault, *overrides):
    return read_run(run_one(plan(fault, *overrides), Path("results"), simulate=False).folder)


def reports(stored):
    return [markdown.render(stored), junit.render([stored], {}), page.render(stored)]


@pytest.mark.conformance
@pytest.mark.processes
def test_heartbeats_pass_while_replication_is_cut():
    stored = run(f"{ISOLATE}, port = 7001")
    applied, healed = stored.recording.faults[:2]
    lines = [line for line in read_node_logs(stored) if applied.time + FAULT_ONSET_NS < line.time < healed.time]
    if ends_as(stored.verdict, "pass"):
        assert {line.node for line in lines if line.text == "got heartbeat"} == {"n1", "n2", "n3"}
        assert {line.node for line in lines if line.text == "got replication"} == {"n2", "n3"}
    assert stored.verdict.verdict != "fail"
    assert all("on port 7001" in text for text in reports(stored))

    nodes = stored.recording.info.nodes
    state = ClusterState(nodes, nodes, [applied], ended=(), down=())
    assert not state.absent_minority()
    assert not state.leaderless_majority(["n1"], "n1", nodes), "the others still hear their leader"


@pytest.mark.conformance
@pytest.mark.processes
def test_a_port_without_traffic_between_nodes_is_no_pass():
    verdict = run(f"{ISOLATE}, port = 80", "wait_for_recovery=true").verdict
    assert verdict.verdict == "unknown"
    assert "reach each other at port 80" in " ".join([verdict.why, *verdict.reasons])


@pytest.mark.parametrize(
    ("fault", "overrides", "error"),
    [
        (f"{ISOLATE}, port = 7002", [], "no service has the port 7002"),
        (f"{ISOLATE}, port = 7001", ["system.service.network=packets"], 'only with network = "streams"'),
        (f'{ISOLATE}, port = 7001, until = "failover"', ["wait_for_recovery=true"], "need not cause"),
        ('kind = "loss", port = 7001', [], "Use a partition, a delay or a reset"),
        ('kind = "delay", port = 80, message = "add"', [], "selects whole connections"),
    ],
)
def test_a_port_that_cannot_be_selected_is_an_error(fault, overrides, error):
    with pytest.raises(BadInput, match=error):
        plan(fault, *overrides)


@pytest.mark.conformance
@pytest.mark.processes
def test_errors_before_the_first_fault_are_told_with_their_status_and_log():
    threshold = 'expect.thresholds=["availability >= 99% before faults"]'
    stored = run(ISOLATE, "system.service.environment.BUG=errors", threshold)
    for text in reports(stored):
        assert "KeyError" in text
        assert "status 500" in text
    assert failures_without_fault(stored.recording)
    assert {row.error[0] for row in stored.recording.operations if row.status == 500} == {"indeterminate"}

    # Without the threshold, only a baseline would notice these errors.
    change = BaselineChange(what="availability", phase="all", is_worse=True, seed=1, before=1, now=0.9)
    comparison = BaselineComparison(experiment="ports", file="ports.toml", worse=1, changes=[change])
    passed = replace(stored.verdict, verdict=Verdict.PASS, as_expected=True, thresholds=[])
    regressed = replace(read_run(stored.folder), verdict=passed, baseline=comparison)
    assert "KeyError" in markdown.render(regressed)


@pytest.mark.conformance
@pytest.mark.processes
def test_a_node_that_never_gets_ready_has_not_exited():
    settings = ["system.service.environment.BUG=unready", "system.service.start_timeout=8s", "system.nodes=1"]
    for text in reports(run('kind = "crash"', *settings)):
        assert "not ready" in text
        assert "unexpectedly" not in text
        assert "it exited" not in text
