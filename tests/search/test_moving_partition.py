"""Some seeds choose their faults during the run, and write them down as a file that repeats it."""

from itertools import islice

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.search_runs import simulate_once
from chaosctl.search.swarm import draw_plan
from chaosctl.search.swarm.live_injector import MAX_STEP_NS
from tests.conftest import plan_of
from tests.search.parrot import echo_file

MAX_SEEDS = 200


def moving_partitions(text, count):
    """Return the runs of the first seeds that have a moving partition."""
    experiment = load(text, catalogue())
    plans = (draw_plan(experiment, seed) for seed in range(MAX_SEEDS))
    runs = [simulate_once(plan) for plan in islice((plan for plan in plans if plan.adversary), count)]
    assert len(runs) == count
    return runs


def from_file(run):
    return run_in_simulation(plan_of(dump(run.plan.experiment), run.plan.seed), None).recording


def steps(recording):
    events = [(row.time, row.node, row.event, row.after_message) for row in recording.events]
    return events, [(row.time, row.type, row.value) for row in recording.operations]


@pytest.mark.parametrize(
    ("system", "count"),
    [
        pytest.param('pattern = "primary-backup"', 1, marks=pytest.mark.thorough),
        pytest.param('pattern = "primary-backup"', 12, marks=pytest.mark.conformance),
        pytest.param('pattern = "raft", nodes = 5, options.spares = ["n5"]', 12, marks=pytest.mark.conformance),
        pytest.param('pattern = "multi-paxos", nodes = 5', 12, marks=pytest.mark.conformance),
        pytest.param('pattern = "two-phase-commit"', 12, marks=pytest.mark.conformance),
    ],
)
def test_written_faults_repeat_the_run_to_the_nanosecond(system, count):
    for run in moving_partitions(f"system = {{ {system} }}", count):
        assert run.plan.experiment.faults
        assert steps(from_file(run)) == steps(run.recording)


@pytest.mark.conformance
def test_node_is_cut_off_as_it_sends_and_only_by_faults_that_the_pattern_tolerates():
    caught_count = 0
    for run in moving_partitions(echo_file('tolerates=("partition",)'), 5):
        assert {fault.kind for fault in run.plan.experiment.faults} == {"partition"}
        recording = from_file(run)
        sent = [row for row in recording.messages() if row.type == "hello"]
        for cut in [row for row in recording.faults if row.phase == "applied"]:
            just_sent = [row for row in sent if 0 < cut.time - row.time <= MAX_STEP_NS]
            caught_count += any([row.process, row.dest] in cut.cuts for row in just_sent)
    assert caught_count


@pytest.mark.thorough
def test_file_that_asks_for_canary_keys_keeps_them():
    experiment = load('system.pattern = "quorum-register"\nworkload.options.canaries = 7', catalogue())
    plans = [draw_plan(experiment, seed) for seed in range(10)]
    assert {(plan.experiment.workload.options["canaries"], plan.adversary) for plan in plans} == {(7, None)}


@pytest.mark.conformance
def test_writes_that_a_partition_brings_do_not_move_it_ever_faster():
    for run in moving_partitions('system.pattern = "quorum-register"', 20):
        assert sum(fault.kind == "partition" for fault in run.plan.experiment.faults) < 100
