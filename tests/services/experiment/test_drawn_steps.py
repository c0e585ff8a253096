"""The steps of `explore` load for every kind of service, obey its promises, and vary with the seed."""

from itertools import groupby
from pathlib import Path

import pytest

from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.experiment.load import load
from chaosctl.experiment.targets import target_names
from chaosctl.experiment.toml.dump import dump
from chaosctl.faults.link_faults import Delay
from chaosctl.faults.node_faults import Crash, Disk, Operator
from chaosctl.faults.partition import Partition
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.services.explore_stages import drawn_plan

SEEDS = range(4)
LIMIT_S = 120

PROGRAM = """
start = ["python3", "-c", "pass", "{listen:80}", "{peers:80}", "{data}"]
ready = "http://{listen:80}/"
"""
OPERATIONS = 'operations = { read = { get = "/{key}", missing = 404 }, write = { put = "/{key}", body = "{value}" } }\n'
LEADER = 'leader = { get = "/leader", extract = "term" }\n'

STORE = f"[system.service]{PROGRAM}{OPERATIONS}"
ELECTION = f"[system.service]{PROGRAM}{LEADER}"
APPLICATION = f"""
[system.services.store]{PROGRAM}replicas = 3
[system.services.mail]
start = ["python3", "-c", "pass", "{{listen:25}}", "{{peers:25}}"]
replicas = 2
exclude = true
[system.services.api]
start = ["python3", "-c", "pass", "{{listen:80}}", "{{store:80}}", "{{mail:25}}"]
ready = "http://{{listen:80}}/"
{OPERATIONS}"""
OWN_FAULTS = f"""duration = "2s"
{STORE}{LEADER}
[expect]
thresholds = [{{ metric = "availability", min = "99%" }}, {{ metric = "dual-leader-time", max = "0s" }}]
[[faults]]
kind = "loss"
probability = 0.1
"""


def drawn_experiments(text, *overrides, seeds=SEEDS):
    file = Path("service.toml")
    file.write_text(text)
    plan = load_plan(file, seed=0, overrides=overrides, simulate=False)
    return [drawn_plan(plan, seed, LIMIT_S).experiment for seed in seeds]


def drawn_faults(text, *overrides):
    return [fault for experiment in drawn_experiments(text, *overrides) for fault in experiment.faults]


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("text", "overrides"),
    [
        *((text, [f"system.nodes={count}"]) for text in (STORE, STORE + LEADER, ELECTION) for count in (1, 2, 3, 5)),
        (STORE, ["system.service.network=packets"]),
        (APPLICATION, []),
        (OWN_FAULTS, []),
    ],
)
def test_steps_fill_the_time_and_load_from_a_saved_file(text, overrides):
    for experiment in drawn_experiments(text, *overrides, seeds=range(2)):
        assert experiment.wait_for_recovery
        assert experiment.duration >= LIMIT_S - 0.1
        assert load(dump(experiment), catalogue()).faults == experiment.faults
        assert not [each for each in experiment.faults if isinstance(each, Disk) and each.mode != "slow"]
        assert {each.disk for each in experiment.faults if isinstance(each, Crash)} <= {"keep", POWER_CUT}


@pytest.mark.thorough
def test_a_seed_always_draws_the_same_steps_and_another_seed_does_not():
    first, again, other = drawn_experiments(STORE, seeds=[1, 1, 2])
    assert first.faults == again.faults != other.faults


def is_power_cut(fault):
    return isinstance(fault, Crash) and fault.disk == POWER_CUT


def restarts_several(fault):
    return isinstance(fault, Crash) and (fault.target == "all" or len(target_names(fault.target)) > 1)


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("text", "promise", "is_forbidden"),
    [
        (STORE, "no-fsync", is_power_cut),
        (STORE + LEADER, "no-durability", lambda fault: isinstance(fault, Crash)),
        (APPLICATION, "no-durability", lambda fault: isinstance(fault, Crash)),
        (STORE + LEADER, "no-failover", lambda fault: fault.is_failover()),
        (ELECTION, "no-durability", restarts_several),
    ],
)
def test_a_promise_leaves_out_faults_that_are_drawn_without_it(text, promise, is_forbidden):
    assert any(map(is_forbidden, drawn_faults(text)))
    assert not any(map(is_forbidden, drawn_faults(text, f"expect.promise={promise}")))


@pytest.mark.thorough
def test_every_node_is_isolated_while_others_restart():
    steps = [list(step) for _, step in groupby(drawn_faults(STORE), key=lambda fault: fault.at)]
    pairs = [step for step in steps if len(step) == 2 and isinstance(step[0], Partition) and step[0].groups]
    assert {cut.groups[0][0] for cut, _crash in pairs} == {"n1", "n2", "n3"}


@pytest.mark.conformance
def test_steps_of_the_default_plan_hit_other_nodes_too():
    held = {fault.source for fault in drawn_faults(STORE) if isinstance(fault, Delay) and not fault.amount}
    assert held - {"n1"}


@pytest.mark.conformance
def test_safe_actions_are_drawn_for_several_nodes_and_others_never():
    actions = 'actions = { compact = { post = "/compact" }, wipe = { post = "/wipe", exclude = true } }'
    drawn = [fault for fault in drawn_faults(STORE + actions) if isinstance(fault, Operator)]
    assert {fault.command for fault in drawn} == {"compact"}
    assert len({fault.target for fault in drawn}) > 1


@pytest.mark.conformance
def test_replicas_get_faults_between_them_unless_their_service_is_left_out():
    faults = drawn_faults(APPLICATION)
    links = [fault for fault in faults if isinstance(fault, Partition) and fault.shape == "link"]
    assert {node for link in links for node in target_names(link.source)} == {"store-1", "store-2", "store-3"}
    assert not [fault for fault in faults if "mail" in str(fault.target) or "mail" in fault.name]


@pytest.mark.thorough
def test_own_faults_give_way_to_the_defaults_of_steps_and_only_a_promise_stays_a_threshold():
    (experiment,) = drawn_experiments(OWN_FAULTS, seeds=[0])
    assert "failover-completes" in experiment.expect.checks
    assert experiment.rate
    assert [threshold.metric for threshold in experiment.expect.thresholds] == ["dual-leader-time"]


@pytest.mark.thorough
def test_drawn_steps_keep_what_forbids_damage_and_accept_the_losses_of_the_file():
    thresholds = 'expect.thresholds=["lost-writes <= 5", "stale-reads == 0", "stale-reads == 0 during faults"]'
    (experiment,) = drawn_experiments(OWN_FAULTS, thresholds, seeds=[0])
    assert [(each.metric, each.phase) for each in experiment.expect.thresholds] == [("stale-reads", "all")]
    assert experiment.accepted_lost_writes > 5


@pytest.mark.conformance
def test_a_duration_that_stretches_the_default_plan_stretches_the_steps():
    def shortest_partition_s(*overrides):
        return min(fault.duration.low for fault in drawn_faults(STORE, *overrides) if isinstance(fault, Partition))

    assert shortest_partition_s("duration=10m") > 5 * shortest_partition_s()


@pytest.mark.thorough
def test_a_stalled_leader_and_a_missed_election_are_drawn():
    names = {fault.name.rpartition("-")[0] for fault in drawn_faults(ELECTION)}
    assert {"stall-leader-disk", "miss-election", "crash-next-leader"} <= names
