"""Each seed of a swarm draws its own valid faults and option values.

`draw_plan` keeps some of the faults of an experiment, and varies their times, targets and strengths.
"""

from itertools import chain, pairwise
from random import Random

import msgspec
import pytest

from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue, load_workload
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.workloads import WORKLOADS
from chaosctl.search import swarm
from chaosctl.search.seed_job import SeedJob, plan_of, run_seed
from chaosctl.search.swarm import draw_plan, offers_of, with_contention
from chaosctl.search.swarm.given_faults import vary_faults
from chaosctl.search.sweep import SweepOptions
from chaosctl.search.sweep.runner import seed_jobs
from chaosctl.support.errors import BadInput
from chaosctl.support.units import NS_PER_MS
from tests.conftest import EXPERIMENTS, first_of_each_pattern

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


MANY_FAULTS = """
duration = "1500ms"
system = { pattern = "raft-election", nodes = 4 }
faults = [
    { name = "lossy", kind = "duplicate" },
    { name = "loss", kind = "loss", from = "all", to = "all", probability = 0.3, at = "600ms", duration = "300ms" },
"""
MANY_FAULTS += "".join(
    f'{{ name = "{kind}{number}", kind = "{kind}", target = "random", at = "600ms", duration = "100ms" }},'
    for kind in ("crash", "pause")
    for number in range(10)
)
MANY_FAULTS += "]"


@pytest.fixture(autouse=True)
def _only_given_faults(monkeypatch):
    """test_storm.py covers the other seeds."""
    monkeypatch.setattr(swarm, "P_GIVEN_FAULTS", 1)


def draw_schedules(seeds=50):
    """Return one list of faults per seed."""
    experiment = load(MANY_FAULTS, catalogue())
    return [draw_plan(experiment, seed).experiment.faults for seed in range(seeds)]


def draw_faults(kind):
    """Return the faults of one kind from the schedules of all seeds."""
    faults = chain.from_iterable(draw_schedules())
    return [fault for fault in faults if fault.kind == kind]


@pytest.mark.conformance
def test_drawn_experiment_round_trips():
    for seed, name in enumerate(first_of_each_pattern(EXPERIMENTS)):
        drawn = draw_plan(load_file(EXPERIMENTS[name], catalogue()), seed).experiment
        assert load(dump(drawn), catalogue()) == drawn, (name, seed)


@pytest.mark.conformance
@pytest.mark.parametrize("start", ['at = "1s"', 'after = "pause"'])
def test_every_variation_of_a_rolling_restart_can_be_loaded(start):
    pause = '{ name = "pause", kind = "pause", target = "n1", at = "500ms", duration = "500ms" }'
    rolling = f'{{ kind = "crash", target = "each", {start}, every = "1s", duration = "200ms" }}'
    given = load(f'duration = "4s"\nsystem.pattern = "raft"\nfaults = [{pause}, {rolling}]', catalogue())
    for seed in range(60):
        drawn = given.model_copy(update={"faults": list(vary_faults(given, Random(seed)))})
        assert load(dump(drawn), catalogue()).faults == drawn.faults, seed


@pytest.mark.conformance
def test_seeds_draw_different_subsets_of_the_faults():
    subsets = set()
    for faults in draw_schedules():
        assert faults
        subsets.add(tuple(fault.name for fault in faults))
    assert len(subsets) > 40


@pytest.mark.conformance
def test_seeds_draw_different_times_and_strengths():
    losses = draw_faults("loss")
    assert len({loss.at for loss in losses}) == len(losses)
    # Between the file's first fault and 80 % of its duration.
    assert all(0.6 <= loss.at.low <= 1.21 for loss in losses)

    probabilities = [loss.probability for loss in losses if loss.probability < 1]
    assert probabilities
    assert len(set(probabilities)) == len(probabilities)
    assert all(0.15 <= probability <= 0.3 for probability in probabilities)  # The file's, or down to half.


@pytest.mark.conformance
def test_some_link_faults_are_narrowed():
    total_losses = [loss for loss in draw_faults("loss") if loss.probability == 1]
    assert any(loss.message for loss in total_losses)
    for loss in total_losses:
        covers_every_link = loss.source == loss.dest == "all"
        assert loss.message or not covers_every_link


@pytest.mark.thorough
def test_explicit_endpoints_are_kept():
    text = """
    name = "named-ends"
    duration = "2s"
    system = { pattern = "raft-election", nodes = 3 }
    faults = [{ kind = "loss", from = "n1", to = "n2", probability = 0.5, at = "1s", duration = "500ms" }]
    """
    drawn = [draw_plan(load(text, catalogue()), seed).experiment.faults[0] for seed in range(20)]
    assert {(fault.source, fault.dest) for fault in drawn} == {("n1", "n2")}
    assert len({fault.message for fault in drawn}) > 2


@pytest.mark.conformance
def test_some_seeds_hit_one_node_with_all_their_faults():
    single_nodes = {"random", "n1", "n2", "n3", "n4"}
    targets_of_all_seeds = set()
    for faults in draw_schedules(seeds=30):
        targets = {fault.target for fault in faults} & single_nodes
        assert len(targets) <= 1
        targets_of_all_seeds |= targets
    assert len(targets_of_all_seeds) > 2


@pytest.mark.conformance
def test_some_faults_begin_soon_after_another():
    gaps_s = []
    for faults in draw_schedules():
        starts_s = sorted(fault.at.low for fault in faults[1:])
        gaps_s += [later - earlier for earlier, later in pairwise(starts_s)]

    short_gaps = sum(gap_s < 0.02 for gap_s in gaps_s)
    assert short_gaps > len(gaps_s) / 4


@pytest.mark.conformance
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
    crashes = [draw_plan(experiment, seed).experiment.faults[0] for seed in range(100)]
    waiting = sum(crash.every.low > crash.restart_after.low for crash in crashes)
    assert 0.3 < waiting / len(crashes) < 0.7


@pytest.mark.thorough
def test_a_seed_draws_the_same_each_time():
    assert (
        draw_plan(load(MANY_FAULTS, catalogue()), 7).experiment
        == draw_plan(load(MANY_FAULTS, catalogue()), 7).experiment
    )


CHOICES = """
[swarm]
"system.nodes" = [3, 5]
"system.options.pre_vote" = [true, false]
"""


@pytest.mark.conformance
def test_overrides_beat_swarm_choices():
    def chosen(*overrides):
        experiment = load(EXPERIMENT + CHOICES, catalogue(), overrides=overrides)
        systems = [draw_plan(experiment, seed).experiment.system for seed in range(30)]
        return {(system.nodes, system.options.get("pre_vote")) for system in systems}

    assert chosen() == {(3, True), (3, False), (5, True), (5, False)}
    assert chosen("system.nodes=4") == {(4, True), (4, False)}


def test_invalid_choice_is_refused_early():
    misspelt = '[swarm]\n"system.options.prevote" = [true, false]\n'
    with pytest.raises(BadInput) as refused:
        load(EXPERIMENT + misspelt, catalogue())
    message = str(refused.value)
    assert 'unknown option "prevote". Did you mean "pre_vote"?' in message
    assert '"system.options.prevote" = [true, false]' in message


@pytest.mark.conformance
def test_incompatible_choices_are_not_combined():
    choices = """
[swarm]
"system.options.election_timeout_min" = ["100ms", "190ms"]
"system.options.election_timeout_max" = ["150ms", "200ms"]
"system.options.pre_vote" = [true, false]
"""
    experiment = load(EXPERIMENT + choices, catalogue())
    drawn = [draw_plan(experiment, seed).experiment.system.options for seed in range(40)]
    chosen = {(options["election_timeout_min"], options.get("election_timeout_max")) for options in drawn}
    assert chosen == {(0.1, 0.15), (0.1, 0.2), (0.19, 0.2), (0.19, None)}
    assert {options["pre_vote"] for options in drawn if options["election_timeout_min"] == 0.19} == {True, False}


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


@pytest.mark.conformance
def test_faults_active_from_the_start_stay():
    for seed in range(20):
        assert draw_plan(load(MANY_FAULTS, catalogue()), seed).experiment.faults[0].name == "lossy"


@pytest.mark.conformance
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
    schedules = [draw_plan(load(text, catalogue()), seed).experiment.faults for seed in range(30)]
    second_alone = [faults[0] for faults in schedules if len(faults) == 1 and faults[0].name == "second"]
    second_after_first = [faults[1] for faults in schedules if len(faults) == 2]
    assert {fault.after for fault in second_alone} == {None}
    assert all(0.5 <= fault.at.low <= 1.6 for fault in second_alone)
    assert {fault.after for fault in second_after_first} == {"first"}


@pytest.mark.conformance
def test_only_swarms_ignore_ineffective_faults():
    assert "had no effect" in run_seed(SeedJob(EXPERIMENT, 1)).why
    drawn = run_seed(SeedJob(EXPERIMENT, 1, swarm=True))
    assert (drawn.verdict, drawn.faults) == ("pass", {"crash": 1})
    assert run_seed(SeedJob(NO_FAULTS + INEFFECTIVE_LOSS, 1, swarm=True)).verdict == "unknown"


@pytest.mark.conformance
def test_some_crashes_wait_for_a_point():
    crashes = draw_faults("crash")
    waiting = [crash for crash in crashes if crash.when is not None]
    assert 0.3 < len(waiting) / len(crashes) < 0.7


@pytest.mark.thorough
def test_a_crash_waits_for_its_time_and_then_for_its_point():
    crash_at_point = """
[[faults]]
kind = "crash"
target = "n2"
at = "500ms"
when = { failpoint = "*", nth = 3 }
restart_after = "100ms"
"""
    recording = run_in_simulation(plan_of(SeedJob(NO_FAULTS + crash_at_point, 1)), None).recording
    assert [row.phase for row in recording.faults] == ["armed", "applied", "healed"]
    reached = [row for row in recording.events if row.event == "point_reached"]
    assert [row.node for row in reached] == ["n2"]
    earliest_ns = 500 * NS_PER_MS  # The fault's `at`.
    assert reached[0].time > earliest_ns


@pytest.mark.thorough
def test_an_offer_does_not_override_a_key_that_is_set_to_its_default(monkeypatch):
    monkeypatch.setattr(load_workload("key-value").Options, "swarm", {"network.loss": ["5%"]})
    text = 'name = "offers-loss"\nsystem.pattern = "single"'
    assert "network.loss" in offers_of(load(text, catalogue()))

    lossless = load(text, catalogue(), overrides=["network.loss=0%"])
    assert "network.loss" not in offers_of(lossless)
    assert draw_plan(lossless, seed=1).experiment.network.loss == 0


# Contended loads.


@pytest.mark.parametrize("kind", WORKLOADS)
def test_a_workload_declares_only_valid_values_for_contention(kind):
    options = load_workload(kind).Options
    for name, values in options.contended.items():
        for value in values:
            assert getattr(msgspec.convert({name: value}, options), name) == value


@pytest.mark.conformance
def test_some_seeds_have_hot_keys_and_little_money_and_bursts_at_once():
    experiment = load('system.pattern = "tcc"', catalogue())
    drawn = [draw_plan(experiment, seed).experiment for seed in range(30)]
    contended = [each for each in drawn if each.workload.options.get("hotspot")]
    assert 0 < len(contended) < len(drawn) / 2
    assert {each.workload.kind for each in contended} == {"bank", "order"}
    assert all(each.workload.burst > 1 and each.system.options["balance"] <= 40 for each in contended)
    assert "workload.options.hotspot" in offers_of(experiment)


@pytest.mark.thorough
def test_contention_keeps_what_the_file_sets_even_to_its_default(monkeypatch):
    monkeypatch.setattr(swarm, "P_CONTENDED", 1)
    text = """
    system = { pattern = "tcc", options = { balance = 100 } }
    workload = { kind = "bank", rate = 7, burst = 1, options = { hotspot = 0.0 } }
    """
    experiment = load(text, catalogue())
    assert with_contention(experiment) is None
    job = next(seed_jobs(experiment, SweepOptions(0, 1, None, is_exploration=True)))
    drawn = plan_of(job).experiment
    assert (drawn.workload.rate, drawn.workload.burst, drawn.workload.options["hotspot"]) == (7, 1, 0)
    assert drawn.system.options["balance"] == 100
