"""A service that has only a `leader` request gets the faults, checks and metrics of an election."""

import json
from pathlib import Path

import pytest

from chaosctl.cli.running import run_one
from chaosctl.experiment.load import load_file
from chaosctl.reports.details.limits import untested_notes
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.services.experiment.connections import transport_of
from chaosctl.support.errors import BadInput, RunError
from tests.services.deployment.followers import write_followers

EXAMPLE = Path(__file__).parents[3] / "examples" / "election"

LOCK_HOLDER = """
import fcntl, http.server, os, sys, threading, time
leads = False

def stand():
    global leads
    lock = os.open(sys.argv[0] + ".lock", os.O_CREAT | os.O_RDWR)
    fcntl.flock(lock, fcntl.LOCK_EX)
    time.sleep(2 if os.read(lock, 1) else 0)
    os.write(lock, b"x")
    leads = True

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(200 if leads or self.path == "/health" else 503)

threading.Thread(target=stand).start()
host, port = sys.argv[1].split(":")
http.server.ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
"""
"""A correct election in which each successor waits for 2 s."""


def plan(*overrides):
    return load_plan(EXAMPLE / "election.toml", seed=1, overrides=overrides, simulate=False)


@pytest.fixture
def run_lock_holders(tmp_path):
    (tmp_path / "lock.py").write_text(LOCK_HOLDER)
    start = json.dumps(["python3", str(tmp_path / "lock.py"), "{listen:8080}"])
    keys = (f"system.service.start={start}", 'system.service.leader.extract=""', "system.nodes=2", "grace=0s")
    return lambda *overrides: run_one(plan(*keys, *overrides), tmp_path, simulate=False)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("override", "lost"),
    [
        ('system.service.leader.extract=""', {"election-safety", "monotonic-terms"}),
        ("expect.promise=stale-leader", {"leader-steps-down"}),
        ("expect.promise=no-failover", {"failover-completes", "majority-available"}),
    ],
)
def test_a_file_that_promises_less_loses_only_those_checks(override, lost):
    assert set(plan().subject.check_names) - set(plan(override).subject.check_names) == lost


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    "override",
    ["expect.promise=no-durability", 'system.service.operations={ read = { get = "/" }, add = { post = "/" } }'],
)
def test_the_default_plan_fails_the_leader_until_the_failover(override):
    kinds = {fault.kind for fault in plan(override).experiment.faults if fault.is_failover()}
    assert kinds == {"partition", "pause", "crash"}


@pytest.mark.thorough
def test_leader_agreement_is_optional_unless_the_file_lists_it():
    assert plan().experiment.generated.optional_checks == ["leader-agreement"]
    assert plan('expect.checks=["leader-agreement"]').experiment.generated.optional_checks == []


def test_a_library_with_a_single_address_gets_packets():
    start = 'system.service.start=["python3", "elect.py", "{listen:8080}", "{self:7000}", "{peers:7000}"]'
    assert transport_of(load_file(EXAMPLE / "election.toml", catalogue(), [start])) == "packets"
    assert transport_of(plan().experiment) == "streams"


def test_only_a_stepwise_run_can_wait_for_a_failover():
    with pytest.raises(BadInput, match="wait_for_recovery = true"):
        plan('faults=[{ kind = "crash", target = "leader", at = "1s", until = "failover" }]')


@pytest.mark.processes
@pytest.mark.conformance
def test_a_slow_election_is_awaited_and_measured(run_lock_holders):
    crash = 'faults=[{ kind = "crash", target = "leader", at = "100ms", until = "failover" }]'
    result = run_lock_holders(crash, "duration=1500ms", "wait_for_recovery=true")
    assert {check.result for check in result.verdict.checks.values()} == {"pass"}
    failover = result.metrics.find("failover-time")
    assert failover.value >= 2
    assert failover.extra["precision_s"] >= 0.1


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(
    ("rule", "comparison", "outcome"),
    [
        ("always", 'success = { cluster = { head = "{name}" } }', "all running members recognized n1"),
        ("forgets", 'same = ["me", "cluster.head"]', "n2: n1, n3: none"),
        ("never", 'success = { "cluster.head" = "{name}" }', "leader-agreement"),
    ],
)
def test_followers_that_name_their_leader_must_do_so_in_the_end(tmp_path, rule, comparison, outcome):
    file = write_followers(tmp_path, rule, comparison)
    result = run_one(load_plan(file, seed=1, overrides=[], simulate=False), tmp_path, simulate=False)
    check = result.verdict.checks.get("leader-agreement")
    assert (check is None) == (rule == "never")
    assert outcome in (check.why if check else " ".join(untested_notes(result.recording)))
    assert (result.verdict.verdict == "pass") == (rule != "forgets")


@pytest.mark.processes
@pytest.mark.conformance
def test_a_later_fault_cannot_hide_a_follower_that_has_lost_its_leader(tmp_path):
    crash = '{ kind = "crash", target = "n3", at = "%s", restart_after = "100ms" }'
    overrides = [f"faults=[{crash % '1s'}, {crash % '2s'}]", "duration=3s"]
    twice = load_plan(write_followers(tmp_path, "forgets"), seed=1, overrides=overrides, simulate=False)
    checks = run_one(twice, tmp_path, simulate=False).verdict.checks
    assert "n3 did not report the leader" in checks["progress"].why
    assert "n3: none" in checks["leader-agreement"].why


@pytest.mark.processes
@pytest.mark.conformance
def test_a_request_that_every_node_answers_alike_gets_no_verdict(run_lock_holders):
    with pytest.raises(RunError, match=r"succeeds at every node:\n  n1: .*200"):
        run_lock_holders('system.service.leader.get="/health"', "system.service.start_timeout=8s")


@pytest.mark.processes
@pytest.mark.conformance
def test_an_isolated_leader_may_lead_on_if_the_file_promises_no_more(tmp_path):
    verdict = run_one(plan("expect.promise=stale-leader"), tmp_path, simulate=False).verdict
    assert [name for name, check in verdict.checks.items() if check.result != "pass"] == []
