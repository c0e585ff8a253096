"""The answer of a run has the worst thing that happened, its story has the cause, and a sweep says the same."""

import json
import re
from math import ceil, floor
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from chaosctl.analysis.findings.shown_outages import fault_ended_before, longest_outage, worse_local_outage
from chaosctl.recording.files.stored_run import read_run
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.ci.document import summary_json
from chaosctl.reports.screen.answer import answer_of
from chaosctl.reports.screen.data_clause import CONSISTENT, data_clause
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.reports.screen.values import ALL_DATA_TEXT, WITHOUT_ISOLATED
from chaosctl.reports.timeline.outage_words import outage_text
from tests.cli.commands import chaosctl, write
from tests.cli.json_schema import schema_errors
from tests.reports.printed import cell_of, latest_run
from tests.search.inline_pool import InlinePool

pytestmark = pytest.mark.thorough

REGIONS = """
workload.regions = ["fra", "dub", "iad"]
network.regions = { fra = ["n1"], dub = ["n2"], iad = ["n3"] }
network.round_trips = { fra.dub = "4ms", fra.iad = "6ms", dub.iad = "6ms" }
"""

SPLIT_BRAIN = """
seed = 0
duration = "8s"
workload = { rate = 10, timeout = "300ms" }
faults = [{ kind = "partition", shape = "link", from = "n1", to = "n2", at = "1s", duration = "6s" }]
[system]
pattern = "primary-backup"
nodes = 2
options = { mode = "asynchronous", lag = "200ms", failover = "automatic", failure_timeout = "4s" }
"""

PROMOTION = """
seed = 1
duration = "2s"
workload.rate = 20
system = { pattern = "primary-backup", nodes = 2, options = { mode = "asynchronous", lag = "500ms" } }
faults = [
    { kind = "crash", target = "leader", at = "1s", duration = "800ms" },
    { kind = "operator", command = "promote", target = "n2", at = "1500ms" },
]
"""


@pytest.fixture
def run_and_sweep(monkeypatch):
    """Return a function that gives the run of seed 0 of an experiment, and the document of a sweep of that seed."""
    monkeypatch.setattr("chaosctl.search.seed_job.simulation_pool", lambda *_arguments: InlinePool())

    def both(experiment):
        write({"case.toml": experiment})
        chaosctl("run --simulate --seed 0 case.toml")
        run = latest_run()
        sweep = json.loads(chaosctl("sweep case.toml --seeds 1 --json").stdout)
        assert not schema_errors("sweep", sweep)
        return run, sweep

    return both


def draw_experiment(seed):
    """Return an experiment with a fault that may hit all clients, one region, a minority or the clients of a node."""
    random = Random(seed)
    pattern = random.choice(["raft", "quorum-register", "multi-paxos"])
    kind = ['"partition", shape = "isolate"', '"crash"', '"pause"'][seed // 2 % 3]
    fault = f'kind = {kind}, target = "n{random.randint(1, 3)}", duration = "{random.randint(500, 900)}ms"'
    return f"""
        duration = "2s"
        system = {{ pattern = "{pattern}", nodes = 3 }}
        workload.rate = 30
        faults = [{{ {fault}, at = "800ms" }}]
        expect.thresholds = ["downtime < 20s"]
        {REGIONS if seed % 2 else ""}
    """


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.conformance) for seed in range(2, 30))])
def test_a_run_and_a_sweep_of_its_seed_agree_on_the_worst_outage(seed, run_and_sweep):
    run, sweep = run_and_sweep(draw_experiment(seed))
    summary = summary_json(run)
    regions = run.experiment.workload.regions
    worst_s = max(run.metrics.value("downtime", region=region) for region in ["", *regions])
    assert summary["metrics"]["downtime"] == sweep["metrics"]["downtime/all"]["max"] == worst_s

    expected = [sweep["worst_region"], cell_of(run, "downtime")] if worst_s and "worst_region" in sweep else []
    if not regions and (local := worse_local_outage(run.recording)):
        expected.append(outage_text(run, local.outage))
    assert expected or seed > 1, "a partition leaves some clients without service"
    for text in expected:
        assert text in summary["answer"]
        assert text in sweep["answer"]
    assert any(WITHOUT_ISOLATED in line["value"] for line in summary["gate"]) == ("excludes_isolated_clients" in sweep)


def test_a_sweep_shows_a_loss_of_all_data_as_a_run_does(run_and_sweep):
    run, sweep = run_and_sweep("""
        duration = "1500ms"
        workload.rate = 20
        system = { pattern = "primary-backup", nodes = 1 }
        faults = [{ kind = "crash", target = "n1", disk = "wipe", at = "1s", duration = "100ms" }]
        expect.thresholds = ["rpo < 10s"]
    """)
    assert ALL_DATA_TEXT in screen_of(run).answer.lower()
    assert ALL_DATA_TEXT in sweep["answer"].lower()


@pytest.mark.conformance
def test_a_promotion_is_told_with_its_crash_even_if_a_sweep_has_recorded_the_run(run_and_sweep):
    run, sweep = run_and_sweep(PROMOTION)
    screen = screen_of(run)
    for story in (screen.answer, " ".join(step.text for step in screen.steps), sweep["answer"]):
        assert story.index("crashed") < story.index("promote")
    assert screen_of(read_run(Path(sweep["groups"][0]["run"]))).answer == screen.answer


def test_a_missed_limit_is_told_with_the_fault_that_it_needs(proven):
    run = proven("""
        seed = 1
        duration = "1500ms"
        workload.rate = 60
        system.pattern = "single"
        faults = [{ kind = "crash", target = "n1", at = "500ms", duration = "500ms" }]
        expect.thresholds = ["downtime < 400ms"]
    """)
    answer = screen_of(run).answer
    assert answer.index("crash") < answer.index("downtime")


def test_a_split_brain_is_told_first_even_if_the_failover_has_lost_more_writes(simulated):
    run = simulated(SPLIT_BRAIN)
    screen, trade_offs = screen_of(run), run.recording.info.contract.loss_trade_offs
    assert trade_offs["two-leaders"] != trade_offs["failover"]
    assert dict(screen.notes)["Why"].startswith(trade_offs["two-leaders"])

    local = worse_local_outage(run.recording)
    assert list(local.homes) == ["n2"]
    assert local.outage.proven_s > 3, "n2 serves nothing until its failure_timeout is over"
    assert outage_text(run, local.outage) in screen.answer


@pytest.mark.conformance
@pytest.mark.parametrize(("nodes", "quorum", "is_explained"), [(3, 1, True), (2, 1, True), (3, 2, False)])
def test_quorums_that_need_not_overlap_explain_the_reads_that_missed_a_write(simulated, nodes, quorum, is_explained):
    run = simulated(f"""
        seed = 1
        duration = "1s"
        workload = {{ rate = 80, timeout = "200ms", options.keys = 2 }}
        system = {{ pattern = "quorum-register", nodes = {nodes}, options = {{ r = {quorum}, w = {quorum} }} }}
        faults = [{{ kind = "partition", shape = "isolate", target = "n2", at = "200ms", duration = "600ms" }}]
    """)
    assert (f"r + w = {2 * quorum}" in dict(screen_of(run).notes).get("Why", "")) == is_explained


@pytest.mark.conformance
@pytest.mark.parametrize(("target", "pre_vote"), [("follower", "false"), ("leader", "true")])
def test_an_outage_is_dated_after_the_heal_only_if_it_began_then(simulated, target, pre_vote):
    """Without pre-vote, a follower returns with a higher term, which deposes the leader."""
    run = simulated(f"""
        seed = 3
        duration = "2500ms"
        workload.rate = 50
        system = {{ pattern = "raft", options = {{ pre_vote = {pre_vote} }} }}
        faults = [{{ kind = "partition", shape = "isolate", target = "{target}", at = "1s", duration = "800ms" }}]
    """)
    is_after_heal = pre_vote == "false"
    assert bool(fault_ended_before(run.recording, longest_outage(run.recording))) == is_after_heal
    assert ("healed" in screen_of(run).answer) == is_after_heal


@pytest.mark.conformance
def test_a_response_that_outlives_the_crash_of_its_leader_is_said_to_be_in_flight(simulated):
    run = simulated("""
        seed = 1
        duration = "3s"
        workload.rate = 200
        network.latency = "30ms"
        faults = [{ kind = "crash", target = "leader", at = "1500ms", duration = "1s" }]
        [system]
        pattern = "primary-backup"
        nodes = 2
        options = { mode = "asynchronous", lag = "10ms", failover = "automatic" }
    """)
    crash, acknowledgement, *_ = (step.text for step in screen_of(run).steps)
    assert "crashed" in crash
    assert "in flight" in acknowledgement


def test_the_data_is_called_consistent_only_if_every_check_of_it_has_passed(simulated):
    run = simulated('seed = 1\nduration = "1s"\nsystem.pattern = "single"\nexpect.thresholds = ["lost-writes == 0"]')
    assert data_clause(run) == CONSISTENT
    verdict = run.verdict
    [limit] = verdict.thresholds
    undecided_check = replace(verdict.checks["linearizable"], result=Verdict.UNKNOWN)
    for change in (
        {"checks": verdict.checks | {"linearizable": undecided_check}},
        {"thresholds": [replace(limit, result=Verdict.UNKNOWN)]},
        {"waived": {"convergence": "a threshold allows the loss"}},
    ):
        assert data_clause(replace(run, verdict=replace(verdict, **change))) != CONSISTENT


@pytest.mark.parametrize(("failure_timeout", "has_returned"), [("5s", True), ("300ms", False)])
def test_a_missed_failover_time_says_if_the_old_leader_only_came_back(simulated, failure_timeout, has_returned):
    run = simulated(f"""
        seed = 0
        duration = "2s"
        workload.rate = 10
        faults = [{{ kind = "crash", target = "leader", at = "500ms", duration = "1s" }}]
        expect.thresholds = ["failover-time < 100ms"]
        [system]
        pattern = "primary-backup"
        nodes = 2
        options = {{ failover = "automatic", failure_timeout = "{failure_timeout}" }}
    """)
    assert ("n1" in answer_of(run).partition("limit")[2]) == has_returned


def test_the_answer_has_the_availability_if_most_requests_fail_without_an_outage(simulated):
    run = simulated("""
        seed = 0
        duration = "8s"
        workload.rate = 20
        system = { pattern = "tcc", nodes = 3, options.try_timeout = "100ms" }
        faults = [{ kind = "delay", target = "n3", at = "1s", duration = "6s", amount = "300ms" }]
    """)
    availability = run.metrics.find("availability", phase="faults").value
    assert 0 < availability < 0.5
    assert re.search(rf"\b({floor(100 * availability)}|{ceil(100 * availability)}) % of the requests", answer_of(run))


@pytest.mark.parametrize(("limit", "is_missed_anyway"), [("1ms", True), ("50ms", False)])
def test_a_missed_limit_says_if_it_needs_no_fault(limit, is_missed_anyway):
    write(
        {
            "case.toml": f"""
        seed = 0
        duration = "1s"
        system.pattern = "single"
        faults = [{{ kind = "pause", target = "n1", at = "300ms", duration = "200ms" }}]
        expect.thresholds = ["latency-p95 < {limit}"]
    """
        }
    )
    assert chaosctl("run --simulate case.toml").exit_code == 1
    assert ("without faults" in answer_of(latest_run())) == is_missed_anyway


def test_failures_after_the_load_name_the_restart_that_the_file_has_not_asked_for(simulated):
    run = simulated("""
        seed = 0
        duration = "1s"
        system.pattern = "raft"
        workload = { rate = 40, timeout = "50ms" }
        faults = [{ kind = "crash", target = ["n1", "n2"], at = "500ms" }]
    """)
    assert "n1" in answer_of(run).partition("later")[2]
