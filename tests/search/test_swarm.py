"""Each seed of a swarm draws its own valid faults and option values."""

from functools import cache
from itertools import pairwise
from pathlib import Path

import pytest

from chaosctl.catalogue import catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load, load_file
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.swarm import swarmed
from chaosctl.search.trial import Trial, plan_of, run_trial
from tests.conftest import EXPERIMENTS, IS_FULL

SOAK = Path(__file__).parent.parent / "soak"


NO_FAULTS = """
name = "idle"
duration = "1500ms"
[system]
pattern = "raft-election"
nodes = 3
"""
INEFFECTIVE_LOSS = """
[[faults]]
name = "idle"
kind = "loss"
message = "request_vote"
probability = 0.001
"""
LEADER_CRASH = """
[[faults]]
name = "crash"
kind = "crash"
target = "leader"
at = "1s"
restart_after = "100ms"
"""
EXPERIMENT = NO_FAULTS + INEFFECTIVE_LOSS + LEADER_CRASH


@cache
def soak(pattern):
    return load_file(SOAK / f"{pattern}.toml", catalogue())


@pytest.mark.scaled
def test_drawn_experiment_round_trips():
    for seed, path in enumerate([*list(EXPERIMENTS.values())[:: 1 if IS_FULL else 10], *SOAK.glob("*.toml")]):
        drawn = swarmed(load_file(path, catalogue()), seed)
        assert load(dump(drawn), catalogue()) == drawn, (path, seed)


def test_seeds_draw_different_subsets_times_and_strengths():
    drawn = [swarmed(soak("raft-election"), seed).faults for seed in range(50)]
    assert len({tuple(fault.name for fault in faults) for faults in drawn}) > 40
    assert all(faults for faults in drawn)
    losses = [fault for faults in drawn for fault in faults if fault.kind == "loss"]
    assert len({fault.at for fault in losses}) == len(losses)
    assert all(0.6 <= fault.at.low <= 1.21 for fault in losses)
    partial = [fault.probability for fault in losses if fault.probability < 1]
    assert len(set(partial)) == len(partial) > 0
    assert all(0.15 <= probability <= 0.3 for probability in partial)


def test_some_link_faults_are_narrowed():
    drawn = [fault for seed in range(50) for fault in swarmed(soak("raft-election"), seed).faults]
    complete = [fault for fault in drawn if fault.kind == "loss" and fault.probability == 1]
    assert any(fault.message for fault in complete)
    assert all(
        fault.message or "all" not in (fault.source, fault.dest) or fault.source != fault.dest for fault in complete
    )


def test_explicit_endpoints_are_kept():
    text = """
    name = "named-ends"
    duration = "2s"
    system = { pattern = "raft-election", nodes = 3 }
    faults = [{ kind = "loss", from = "n1", to = "n2", probability = 0.5, at = "1s", duration = "500ms" }]
    """
    drawn = [swarmed(load(text, catalogue()), seed).faults[0] for seed in range(20)]
    assert {(fault.source, fault.dest) for fault in drawn} == {("n1", "n2")}
    assert len({fault.message for fault in drawn}) > 2


def test_some_seeds_hit_one_node_with_all_their_faults():
    targets = [{fault.target for fault in swarmed(soak("quorum-register"), seed).faults} for seed in range(30)]
    chosen = [{target for target in each if target in ("random", "n1", "n2", "n3", "n4")} for each in targets]
    assert all(len(each) <= 1 for each in chosen)
    assert len(set().union(*chosen)) > 2


def test_some_faults_begin_soon_after_another():
    seeds = [sorted(fault.at.low for fault in swarmed(soak("raft-election"), seed).faults) for seed in range(50)]
    gaps = [later - earlier for times in seeds for earlier, later in pairwise(times)]
    assert sum(gap < 0.02 for gap in gaps) > len(gaps) / 4


def test_some_repeats_wait_for_the_end():
    repeated_crash = """
[[faults]]
kind = "crash"
target = "random"
at = "500ms"
every = "10ms"
count = 3
restart_after = "1s"
"""
    experiment = load(NO_FAULTS + repeated_crash, catalogue())
    crashes = [swarmed(experiment, seed).faults[0] for seed in range(100)]
    assert 30 < sum(crash.every.low > crash.restart_after.low for crash in crashes) < 70


def test_a_seed_draws_the_same_each_time():
    assert swarmed(soak("paxos"), 7) == swarmed(soak("paxos"), 7)


CHOICES = """
[swarm]
"system.nodes" = [3, 5]
"system.options.pre_vote" = [true, false]
"""


def test_overrides_beat_swarm_choices():
    def chosen(*overrides):
        experiment = load(EXPERIMENT + CHOICES, catalogue(), overrides=overrides)
        systems = [swarmed(experiment, seed).system for seed in range(30)]
        return {(system.nodes, system.options.get("pre_vote")) for system in systems}

    assert chosen() == {(3, True), (3, False), (5, True), (5, False)}
    assert chosen("system.nodes=4") == {(4, True), (4, False)}


def test_invalid_choice_is_refused_early():
    with pytest.raises(BadInput) as refused:
        load(EXPERIMENT + CHOICES.replace("pre_vote", "prevote"), catalogue())
    message = str(refused.value)
    assert 'unknown option "prevote". Did you mean "pre_vote"?' in message
    assert '"system.options.prevote" = [true, false]' in message


def test_incompatible_choices_are_not_combined():
    choices = """
[swarm]
"system.options.election_timeout_min" = ["100ms", "190ms"]
"system.options.election_timeout_max" = ["150ms", "200ms"]
"system.options.pre_vote" = [true, false]
"""
    experiment = load(EXPERIMENT + choices, catalogue())
    options = [swarmed(experiment, seed).system.options for seed in range(40)]
    chosen = {(each["election_timeout_min"], each.get("election_timeout_max")) for each in options}
    assert chosen == {(0.1, 0.15), (0.1, 0.2), (0.19, 0.2), (0.19, None)}
    assert {each["pre_vote"] for each in options if each["election_timeout_min"] == 0.19} == {True, False}


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('name = ["a", "b"]', "swarm.name: has no effect on a run, so seeds cannot choose it."),
        ('"expect.verdict" = ["pass"]', 'swarm."expect.verdict": has no effect on a run'),
        ("system.nodes = [3, 5]", 'swarm.system: must be in quotes as a whole, such as "system.nodes" = [...].'),
        ('"faults.1.at" = ["1s"]', "Choose an entry, such as faults[0].at."),
    ],
)
def test_unsupported_key_is_refused(line, message):
    with pytest.raises(BadInput) as refused:
        load(f"{EXPERIMENT}\n[swarm]\n{line}\n", catalogue())
    assert message in str(refused.value)
    assert line in str(refused.value)


def test_faults_active_from_the_start_stay():
    for seed in range(20):
        assert swarmed(soak("paxos"), seed).faults[0].name == "lossy"


def test_dropped_predecessor_gives_a_start_time():
    text = """
name = "x"
duration = "2s"
[system]
pattern = "raft-election"
nodes = 3
[[faults]]
name = "first"
kind = "crash"
target = "n1"
at = "500ms"
duration = "100ms"
[[faults]]
name = "second"
kind = "crash"
target = "n2"
after = "first"
duration = "100ms"
"""
    drawn = [swarmed(load(text, catalogue()), seed).faults for seed in range(30)]
    alone = [faults[0] for faults in drawn if [fault.name for fault in faults] == ["second"]]
    both = [faults[1] for faults in drawn if len(faults) == 2]
    assert {fault.after for fault in alone} == {None}
    assert all(0.5 <= fault.at.low <= 1.6 for fault in alone)
    assert {fault.after for fault in both} == {"first"}


@pytest.mark.thorough
def test_only_swarms_ignore_ineffective_faults():
    assert "had no effect" in run_trial(Trial(EXPERIMENT, 1)).why
    swarm = run_trial(Trial(EXPERIMENT, 1, swarm=True))
    assert (swarm.verdict, swarm.hit) == ("pass", 1)
    assert run_trial(Trial(NO_FAULTS + INEFFECTIVE_LOSS, 1, swarm=True)).verdict == "unknown"


def test_some_crashes_wait_for_a_point():
    crashes = [fault for seed in range(50) for fault in swarmed(soak("paxos"), seed).faults if fault.kind == "crash"]
    assert 0.3 < sum(fault.when is not None for fault in crashes) / len(crashes) < 0.7
    crash_at_point = """
[[faults]]
kind = "crash"
target = "n2"
at = "500ms"
when = { point = "*", nth = 3 }
restart_after = "100ms"
"""
    recording = run_in_simulation(plan_of(Trial(NO_FAULTS + crash_at_point, 1)), None).recording
    assert [row.phase for row in recording.faults] == ["armed", "applied", "healed"]
    reached = [row for row in recording.events if row.event == "point_reached"]
    assert [row.node for row in reached] == ["n2"]
    earliest_ns = 500_000_000  # The fault's `at`.
    assert reached[0].time > earliest_ns
