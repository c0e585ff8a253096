"""Which faults `plan = "quick"` chooses, what it leaves out, and the errors of that key. Nothing is started."""

from math import comb

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load, load_file
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.partition import Partition
from chaosctl.reports.screen.notes import gaps_of_quick_plan
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.baselines.experiment_edits import conditions_of, edited_conditions
from chaosctl.services.experiment.quick_plan import first_step_goals
from chaosctl.services.experiment.step import steps_of
from chaosctl.support.errors import BadInput
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.services.experiment.service_files import OPERATIONS, assert_survives_a_dump, service_file

QUICK = 'plan = "quick"\n'
LEADER = 'leader = { get = "/leader" }'
THRESHOLDS = 'expect.thresholds = ["availability >= 99% before faults", "dropped-requests <= 0"]\n'
SYSTEMS = {
    "cluster": service_file(duration=""),
    "one node": service_file(top_level="system.nodes = 1", duration=""),
    "cluster with a leader": service_file(service_keys=LEADER, duration=""),
    "election": service_file(service_keys=LEADER, operations="", duration=""),
    "service with servers": """
        [system.services]
        db = { kind = "postgresql" }
        cache = { kind = "redis" }
        [system.services.api]
        start = ["./api", "{listen:80}", "{db:5432}", "{cache:6379}"]
        ready = "http://{listen:80}/"
        replicas = 2
        operations.read = { get = "/{key}" }
        operations.write = { put = "/{key}", body = "{value}" }
    """,
}


def quick(system, keys=""):
    return load(f"{QUICK}{keys}\n{SYSTEMS[system]}", catalogue())


def stops_of(experiment):
    return {fault.stop_kind for fault in experiment.faults if isinstance(fault, Crash)}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("system", SYSTEMS)
def test_it_is_shorter_than_the_default_plan_and_names_each_step_that_it_leaves_out(system):
    experiment, default = quick(system), load(SYSTEMS[system], catalogue())
    assert_survives_a_dump(experiment)
    assert experiment.has_checkpoints
    assert experiment.duration < default.duration
    assert experiment.recovery_timeout == default.recovery_timeout

    own_steps, default_steps = ({step.name for step in steps_of(each.faults)} for each in (experiment, default))
    assert set(experiment.generated.left_to_default_plan) == default_steps - own_steps


@pytest.mark.parametrize(("promises", "count"), [([], 2), (["at-least-once"], 1)])
def test_a_queue_that_must_keep_its_dequeues_gets_a_second_power_cut(promises, count):
    text = service_file(OPERATIONS["queue"], top_level=f"{QUICK}expect.promise = {promises}", duration="")
    stops = [fault.stop_kind for fault in load(text, catalogue()).faults if isinstance(fault, Crash)]
    assert stops.count("power cut") == count


@pytest.mark.parametrize("system", ["one node", "cluster", "cluster with a leader"])
def test_a_store_gets_each_kind_of_stop_that_its_promise_allows(system):
    assert stops_of(quick(system, THRESHOLDS)) == {"crash", "graceful shutdown", "power cut"}
    assert stops_of(quick(system, 'expect.promise = "no-fsync"')) == {"crash", "graceful shutdown"}
    assert stops_of(quick(system, 'expect.promise = "no-durability"')) == set()


@pytest.mark.parametrize("count", [3, 4, 5])
def test_each_node_is_isolated_if_nobody_knows_the_leader(count):
    experiment = quick("cluster", f"system.nodes = {count}")
    isolated = [node for fault in experiment.faults if isinstance(fault, Partition) for node in fault.groups[0]]
    assert sorted(isolated) == experiment.system.node_names()


def test_no_program_restarts_before_it_has_had_to_recover_from_the_outage_of_its_servers():
    crashes = [fault for fault in quick("service with servers", THRESHOLDS).faults if isinstance(fault, Crash)]
    assert [crash.target for crash in crashes] == [["db", "cache"], "api-1", ["api"]]


@pytest.mark.parametrize("rate", [1, 15, 100])
def test_the_first_step_has_so_much_load_that_one_failure_meets_99_percent(rate):
    needed, _ = first_step_goals(quick("service with servers", f"{THRESHOLDS}workload.rate = {rate}"))
    assert (needed.request_count - 1) / needed.request_count >= 0.99
    assert needed.request_count / rate <= needed.deadline_s


def test_at_the_recommended_rate_the_first_step_shows_2_percent_of_errors_in_19_of_20_runs():
    _, (count, deadline_s) = first_step_goals(quick("cluster", THRESHOLDS))
    assert count / 100 <= deadline_s
    passing_counts = range(count // 100 + 1)
    assert sum(comb(count, errors) * 0.02**errors * 0.98 ** (count - errors) for errors in passing_counts) <= 0.05


def test_the_notes_name_a_power_cut_that_was_replaced_and_the_steps_that_were_left_out():
    run = RecordingBuilder().events("!runner power_not_cut fault=power-cut why=no-FUSE")
    assert list(gaps_of_quick_plan(run.recording())) == []

    run.events('!runner quick_plan left_to_default_plan=["pause-n1"]')
    power_cut, steps = gaps_of_quick_plan(run.recording())
    assert "no-FUSE" in power_cut
    assert "pause-n1" in steps


def test_an_election_waits_for_no_load():
    assert first_step_goals(quick("election")) == []


@pytest.mark.parametrize(
    "keys",
    [
        "faults = []",
        'faults = [{ kind = "crash", target = "n1", at = "1s", duration = "1s" }]',
        'wait_for_recovery = true\nfaults = [{ kind = "crash", target = "n1", duration = "1s", adaptive = true }]',
        'workload.script = [{ f = "read", key = 1, at = "1s" }]',
    ],
)
def test_a_plan_that_would_choose_no_faults_is_an_error(keys):
    with pytest.raises(BadInput, match=":1: plan: "):
        quick("cluster", keys)


def test_a_misspelled_plan_gets_the_right_name():
    with pytest.raises(BadInput, match='"quick"'):
        load(f'plan = "quik"\n{SYSTEMS["cluster"]}', catalogue())


@pytest.mark.thorough
def test_a_baseline_is_compared_only_with_its_own_plan():
    default, named_default = (load(keys + SYSTEMS["cluster"], catalogue()) for keys in ("", 'plan = "default"\n'))
    assert edited_conditions(conditions_of(default), named_default) == ("", [])
    assert edited_conditions(conditions_of(quick("cluster")), quick("cluster", THRESHOLDS)) == ("", [])

    for before, now in ((default, quick("cluster")), (quick("cluster"), default)):
        why_not, edits = edited_conditions(conditions_of(before), now)
        assert why_not
        assert [(edit.key, edit.is_comparable) for edit in edits] == [("plan", False)]


@pytest.mark.parametrize(
    ("example", "gate"), [("records", "log-deletes"), ("service", "majority"), ("election", "check-quorum")]
)
def test_new_writes_the_quick_plan_into_the_file_that_passes(example, gate):
    assert CliRunner().invoke(app, ["new", example]).exit_code == 0
    assert load_file(f"{gate}.toml", catalogue()).plan == "quick"
