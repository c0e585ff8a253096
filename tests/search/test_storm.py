"""`explore` brings its own faults, stays within a pattern's claim, and says what it has tried."""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.swarm import draw_plan
from chaosctl.search.swarm.pilot import pilot_of
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of
from tests.search.parrot import echo_file

VIEWSTAMPED = Path(__file__).parents[1] / "mutants" / "slips" / "viewstamped.py"


def draws(text, seeds=40):
    """Return the experiments of the first seeds, without the faults that some of them choose during the run."""
    experiment = load(text, catalogue())
    return [draw_plan(experiment, seed).experiment for seed in range(seeds)]


@pytest.mark.conformance
def test_bug_that_needs_two_changes_of_leader_is_found_and_is_an_ordinary_run():
    Path("vr.toml").write_text(f'system = {{ pattern = "{VIEWSTAMPED}", broken = "longest-log" }}')
    assert CliRunner().invoke(app, "explore --limit 1 --seeds 2000 --workers 1 vr.toml").exit_code == 1
    [file] = Path("results").glob("*/shrink/*.toml")
    assert CliRunner().invoke(app, f"run --simulate -q {file}").exit_code == 1
    assert CliRunner().invoke(app, f"run --simulate -q --set 'system.broken=\"\"' {file}").exit_code == 0


@pytest.mark.thorough
def test_pass_names_what_never_occurred_and_gives_no_failure_rate():
    echo_file()
    document = json.loads(CliRunner().invoke(app, "explore --seeds 5 --workers 1 --json parrot.toml").stdout)
    assert document["exit_code"] == 0
    assert document["never_occurred"] == {"messages": ["alarm"], "events": ["alarmed"], "points": ["parrot.rarely"]}
    assert "crash-all" in document["untried"]
    assert document["rate_below"] is None


@pytest.mark.conformance
def test_without_a_claim_only_a_minority_ever_crashes():
    counts = set()
    for experiment in draws(echo_file()):
        fatal = [each for each in experiment.faults if each.kind == "crash" or getattr(each, "mode", "slow") != "slow"]
        nodes = {fault.target or fault.when.node for fault in fatal}
        assert nodes <= set(experiment.system.node_names())
        assert 2 * len(nodes) < experiment.system.nodes
        assert load(dump(experiment), catalogue()) == experiment
        counts.add(len(nodes))
    assert counts == {0, 1, 2}


@pytest.mark.thorough
def test_faults_stay_within_the_claim():
    experiments = draws(echo_file('tolerates=("loss", "pause")'))
    assert {fault.kind for experiment in experiments for fault in experiment.faults} == {"loss", "pause"}
    assert all(experiment.faults for experiment in experiments)


@pytest.mark.thorough
def test_storms_aim_only_at_messages_that_cross_the_network():
    faults = [fault for experiment in draws(echo_file()) for fault in experiment.faults]
    selected = {getattr(fault, "message", None) for fault in faults}
    awaited = {fault.when.message for fault in faults if fault.when}
    assert selected | awaited == {None, "hello"}


@pytest.mark.parametrize(("keywords", "word"), [('tolerates=("los",)', "los"), ('swarm={"disk.snyc": ["1s"]}', "snyc")])
def test_misspelt_claim_or_offer_is_an_error(keywords, word):
    with pytest.raises(BadInput, match=f'{word}"'):
        draws(echo_file(keywords))


@pytest.mark.conformance
def test_seeds_vary_what_the_file_leaves_open_and_nothing_that_it_sets():
    text = echo_file('swarm={"disk.sync": ["1ms", "3ms"]}')
    assert {each.system.nodes for each in draws(text)} == {3, 4, 5}
    pinned = draws(f"{text}system.nodes = 3\nworkload.timeout = '2s'")
    assert {(each.system.nodes, each.workload.timeout, each.disk.sync) for each in pinned} == {
        (3, 2, 0.001),
        (3, 2, 0.003),
    }


@pytest.mark.thorough
def test_pace_follows_the_timeouts_of_the_protocol():
    options = '{ heartbeat_interval = "200ms", election_timeout_min = "2s", election_timeout_max = "3s" }'
    assert 1.8 <= pilot_of(f'system = {{ pattern = "raft-election", options = {options} }}').pace_s <= 3.1


@pytest.mark.thorough
def test_node_that_is_cut_off_gets_further_writes():
    text = """
    system.pattern = "quorum-register"
    workload = { rate = 5, partition_writes = 5 }
    faults = [{ kind = "partition", shape = "one-way", to = "n2", at = "1s", every = "400ms", duration = "100ms" }]
    """
    recording = run_in_simulation(plan_of(text), None).recording
    starts_ns = {row.time for row in recording.faults if row.phase == "applied"}
    sent = [row for row in recording.operations if row.type == "invoke" and row.time in starts_ns]
    assert {(row.f, row.node) for row in sent} == {("write", "n2")}


@pytest.mark.conformance
def test_offers_follow_what_the_file_lets_a_seed_choose():
    text = 'system.pattern = "tcc"\nswarm = { "system.pattern" = ["tcc", "single"], "network.latency" = ["300ms"] }'
    experiments = draws(text, seeds=10)
    assert {each.system.pattern for each in experiments} == {"tcc", "single"}
    assert all(each.workload.timeout > 10 * 0.6 for each in experiments)  # Ten round trips.


@pytest.mark.conformance
def test_seeds_with_few_operations_write_before_they_read_and_reach_the_recovered_system():
    text = 'system.pattern = "quorum-register"\nworkload = { rate = 2, burst = 1, options = { reads = 0.999 } }'
    for experiment in draws(text, seeds=6):
        operations = run_in_simulation(plan_of(dump(experiment)), None).recording.operations
        assert operations[0].f == "write"
        assert experiment.grace > 1 / experiment.workload.rate
