"""`explore` finds the bugs of broken variants, and none in correct patterns."""

import json
import shlex
from pathlib import Path
from unittest.mock import Mock

import pytest
from typer.testing import CliRunner

from chaosctl import api
from chaosctl.cli.app import app
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.patterns.transactions.two_phase_commit import TWO_PHASE_COMMIT
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.search.explore import ExploreOptions, explore_nodes
from chaosctl.search.fault_sites import FaultSite, PlacedFault, single_faults
from chaosctl.search.kept_thresholds import for_chosen_faults
from chaosctl.search.pool.local import Pool
from chaosctl.search.seed_job import SeedJob, SeedResult, plan_of, run_seed
from chaosctl.search.sweep.runner import keep_failures
from chaosctl.support.errors import BadInput
from tests.conftest import EXPERIMENTS, text_of
from tests.mutants.mutant import installed
from tests.mutants.table import MUTANTS

SCRIPTED = "two-phase-commit/explore"
UNDER_LOAD = "paxos/no-fault --set workload.script=[]"
ECHO = shlex.quote(str(Path(__file__).parents[2] / "examples" / "echo" / "echo.toml"))


class Workers:
    """Runs the jobs of every pool in this process. With `verdict_of`, it makes up their results."""

    def __init__(self):
        self.jobs = []
        self.verdict_of = None

    def run(self, jobs, _seconds=None):
        for job in jobs:
            if self.verdict_of:
                verdict = self.verdict_of(job)
                fields = {"verdict": verdict, "as_expected": verdict == "pass", "why": "made up"}
                result = SeedResult(seed=job.seed, schedule=job.schedule, **fields)
            else:
                result = run_seed(job)
            self.jobs.append(job)
            yield job, result


@pytest.fixture(autouse=True)
def workers(monkeypatch):
    workers = Workers()
    monkeypatch.setattr(Pool, "run", workers.run)
    return workers


def chaosctl(command):
    return CliRunner().invoke(app, shlex.split(command), catch_exceptions=False)


def explore(arguments):
    result = chaosctl(f"explore {arguments} --json")
    document = json.loads(result.stdout)
    assert result.exit_code == document["exit_code"]
    return document


# What it tries.


@pytest.mark.thorough
def test_seeds_fix_the_work_and_a_pass_counts_the_untried_single_faults(workers):
    workers.verdict_of = lambda _job: "pass"
    document = explore(f"{UNDER_LOAD} --seeds 3")
    assert document["exit_code"] == 0
    assert document["runs"] == {"no fault": 1, "a single fault": 3, "random faults": 3}
    assert document["untried_single_faults"] == len(single_faults(plan_of(workers.jobs[0]))) - 3


@pytest.mark.conformance
def test_each_point_and_type_of_message_gets_a_fault_before_any_gets_a_second(workers):
    workers.verdict_of = lambda _job: "pass"
    Path("short.toml").write_text('system.pattern = "tcc"\nduration = "400ms"')
    explore("short.toml --seeds 1 --limit 100000")
    steps = [job.schedule[0].site.step for job in workers.jobs if job.schedule]
    first_round = steps[: len(set(steps))]
    assert set(first_round) == set(steps)

    usual_steps = {fault.site.step for fault in single_faults(plan_of(workers.jobs[0]))}
    assert usual_steps < set(first_round)
    assert (False, "cancel") in set(first_round) - usual_steps, "only a contended load has rejections"


@pytest.mark.conformance
def test_a_failure_under_the_contended_load_is_repeated_with_that_load(workers, tmp_path):
    workers.verdict_of = lambda job: "fail" if job.schedule and job.seed == 1 else "pass"
    plan = make_plan(load('system.pattern = "tcc"\nduration = "200ms"', catalogue()), seed=0)
    state = explore_nodes(plan, ExploreOptions(seeds=1, limit=1000), tmp_path, Mock())
    [folder] = keep_failures(state, tmp_path).values()
    assert load_file(folder / "experiment.toml", catalogue()).workload.options["hotspot"] > 0


@pytest.mark.thorough
def test_single_faults_and_seeds_take_turns(workers, monkeypatch):
    monkeypatch.setattr("chaosctl.search.sweep.runner.ROUND_S", 0)
    workers.verdict_of = lambda _job: "pass"
    explore(f"{UNDER_LOAD} --seeds 3")
    assert [job.swarm for job in workers.jobs[1:]] == [False, True] * 3


@pytest.mark.thorough
def test_an_interrupted_exploration_does_not_pass_and_is_resumed(workers):
    def interrupt_the_second_seed(job):
        if job.swarm and job.seed == 1:
            raise KeyboardInterrupt
        return "pass"

    workers.verdict_of = interrupt_the_second_seed
    result = chaosctl(f"explore {UNDER_LOAD} --seeds 3")
    assert (result.exit_code, result.stdout[0]) == (130, "!")
    workers.verdict_of = lambda _job: "pass"
    assert explore(f"{UNDER_LOAD} --seeds 3")["earlier"] == 5
    assert len(workers.jobs) == len(set(workers.jobs)) == 7


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("pattern", "is_tolerated"), [("raft", False), ("single", True)])
def test_a_request_is_duplicated_only_if_the_pattern_tolerates_that(workers, pattern, is_tolerated):
    workers.verdict_of = lambda _job: "pass"
    Path("short.toml").write_text(f'system.pattern = "{pattern}"\nduration = "500ms"\nworkload.rate = 10')
    explore("short.toml --seeds 1 --limit 10000")
    faults = [fault for job in workers.jobs for fault in job.schedule or ()]
    assert any(action == "duplicate" and site.node == "c1" for site, action in faults) == is_tolerated


def test_only_operator_commands_are_kept():
    drop = PlacedFault(FaultSite("c1", "transfer", dest="n1", nth=1), "drop")
    plan = plan_of(SeedJob(text_of("outbox/reconciler-crash"), 1, schedule=(drop,)))
    assert [fault.kind for fault in plan.experiment.faults] == [*["operator"] * 3, "loss"]


@pytest.mark.processes
@pytest.mark.conformance
def test_a_node_on_processes_gets_faults_although_its_file_has_none():
    document = explore(f"{ECHO} --seeds 1 --set faults=[] --set expect.thresholds=[] --set duration=2s")
    assert (document["runs"], document["failed"]) == ({"random faults": 1}, 0)
    assert load_file(next(Path("results").glob("*/latest/experiment.toml")), catalogue()).faults


@pytest.mark.thorough
@pytest.mark.parametrize("arguments", [f"{SCRIPTED} --only pay", f"{SCRIPTED} --all", f"{ECHO} --limit 1"])
def test_an_option_without_an_effect_is_refused(arguments):
    with pytest.raises(BadInput, match=shlex.split(arguments)[1]):
        explore(arguments)


# When it passes.


@pytest.mark.thorough
@pytest.mark.parametrize(("unknown_count", "exit_code"), [(2, 0), (3, 4)])
def test_passed_single_faults_do_not_make_up_for_unknown_seeds(workers, unknown_count, exit_code):
    workers.verdict_of = lambda job: "unknown" if job.swarm and job.seed < unknown_count else "pass"
    assert explore(f"{UNDER_LOAD} --seeds 5")["exit_code"] == exit_code


@pytest.mark.thorough
@pytest.mark.parametrize("expected", ["pass", "fail"])
def test_it_is_unknown_if_no_fault_could_be_tried(expected):
    document = explore(f"{SCRIPTED} --set expect.verdict={expected} --set workload.timeout=1ms")
    assert (document["runs"], document["exit_code"]) == ({"no fault": 1}, 4)


def test_the_run_without_faults_alone_is_no_pass(workers):
    workers.verdict_of = lambda job: "unknown" if job.schedule else "pass"
    assert explore(SCRIPTED)["exit_code"] == 4


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("name", "fault"),
    [
        ("outbox/explore-damaged", PlacedFault(FaultSite("n1", "participant.repair:pre", "", nth=9), "crash")),
        (SCRIPTED, PlacedFault(FaultSite("n1", "prepare", dest="n2", nth=9), "drop")),
    ],
)
def test_a_fault_that_is_never_reached_does_not_pass(name, fault):
    assert run_seed(SeedJob(text_of(name), 1, schedule=(fault,))).verdict == "unknown"


@pytest.mark.conformance
def test_all_single_faults_take_effect_and_pass():
    document = explore(f"{SCRIPTED} --seeds 1000")
    assert document["passed"] == document["seeds"] > 100
    assert (document["untried_single_faults"], document["exit_code"]) == (0, 0)


@pytest.mark.conformance
@pytest.mark.parametrize(
    "name",
    [name for name in sorted(EXPERIMENTS) if "/explore" in name],
)
def test_correct_patterns_survive_single_faults(name):
    assert explore(f"{shlex.quote(str(EXPERIMENTS[name]))} --seeds 60")["exit_code"] == 0


def test_crash_during_stalled_commit_reports_no_commit():
    stalled = PlacedFault(FaultSite("n2", "resource-manager.commit-prepared:pre", dest="", nth=1), "stall")
    crashed = PlacedFault(FaultSite("n2", "resource-manager.rpc.inquire:post", dest="", nth=1), "crash")
    result = run_seed(SeedJob(text_of(SCRIPTED), 1, schedule=(stalled, crashed)))
    assert result.verdict == "pass", result.why


# When it fails.


@pytest.mark.conformance
def test_it_stops_at_the_first_failure_and_leaves_a_file_that_repeats_it():
    document = explore(f"{SCRIPTED} --set system.broken=log-after-send")
    assert (document["failed"], document["exit_code"]) == (1, 1)
    assert document["untried_single_faults"]
    assert document["shrunk"]["after"]["faults"] == 1
    [failure] = document["groups"]
    repeated = chaosctl(f"run --simulate --json {failure['file']}")
    assert repeated.exit_code == 1
    assert json.loads(repeated.stdout)["why"].startswith(failure["why"])
    assert load_file(failure["file"], catalogue()).seed is not None


@pytest.mark.conformance
def test_it_finds_a_bug_of_a_manual_failover_and_tells_only_a_small_run():
    Path("pair.toml").write_text('system = { pattern = "primary-backup", broken = "ack-before-replication" }')
    result = chaosctl("explore pair.toml --seeds 1000 --limit 1 --workers 1")

    assert result.exit_code == 1
    _original, small = sorted(Path("results/pair").glob("2*"))
    report = chaosctl("report pair").stdout
    assert report.splitlines()[:2] == result.stdout.splitlines()[:2]
    assert result.stdout.splitlines()[1] == chaosctl(f"report {small}").stdout.splitlines()[1]
    assert str(small) in report
    assert (small / "controls.json").exists()
    [file] = Path("results/pair/shrink").iterdir()
    *others, last = [fault.kind for fault in load_file(file, catalogue()).faults]
    assert last == "operator"
    assert len(others) <= 1  # The promotion may overtake a copy without any other fault.
    assert chaosctl(f"run --simulate --set 'system.broken=\"\"' {file}").exit_code == 0


def test_a_pass_says_that_no_manual_failover_was_tried(workers):
    workers.verdict_of = lambda _job: "pass"
    script = 'workload.script = [{ at = "100ms", node = "n1", f = "write", value = [0, 1] }]'
    Path("pair.toml").write_text(f'system.pattern = "primary-backup"\nduration = "200ms"\n{script}')
    assert any("promote" in each for each in explore("pair.toml --seeds 1")["untried"])


@pytest.mark.conformance
@pytest.mark.parametrize("broken", list(TWO_PHASE_COMMIT.broken))
def test_it_goes_on_until_it_finds_the_expected_failure(broken):
    expect = f'expect={{verdict="fail", violates=["{TWO_PHASE_COMMIT.broken[broken].violates}"]}}'
    # A search extends a run only until some check fails. This grace period is long enough for all checks.
    assert explore(f"{SCRIPTED} --set system.broken={broken} --set grace=3s --set '{expect}'")["exit_code"] == 0


@pytest.mark.conformance
def test_it_finds_a_bug_of_contention_from_a_file_that_names_only_the_pattern():
    Path("bare.toml").write_text('system.pattern = "tcc"')
    with installed(next(mutant for mutant in MUTANTS if str(mutant) == "tcc.releases-everything")):
        assert explore("bare.toml --seeds 100")["exit_code"] == 1


@pytest.mark.thorough
def test_an_experiment_that_fails_without_faults_is_not_explored():
    with installed(next(mutant for mutant in MUTANTS if str(mutant) == "two-phase-commit.overdraws")):
        document = explore(shlex.quote(str(EXPERIMENTS["two-phase-commit/explore-doubled"])))
    assert (document["runs"], document["exit_code"]) == ({"no fault": 1}, 1)


CONFLICT = """
duration = "500ms"
workload.script = [  # Their Lamport clocks are equal, so the higher node wins with the older write.
    { at = "150ms", node = "n2", f = "write", value = [0, 1] },
    { at = "200ms", node = "n1", f = "write", value = [0, 2] },
    { at = "250ms", node = "n1", f = "write", value = [1, 3] },
]
system = { pattern = "eventual", options = { r = 1, w = 1 } }
[[faults]]
kind = "partition"
groups = [["n1"], ["rest"]]
at = "100ms"
duration = "200ms"
"""
WIPE = '[[faults]]\nkind = "crash"\ntarget = "n1"\nat = "280ms"\nrestart_after = "50ms"\ndisk = "wipe"\n'


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("text", "verdict"),
    [
        (CONFLICT, "pass"),
        (f'expect.checks = ["durability"]\n{CONFLICT}', "fail"),
        (f'expect.thresholds = ["lost-writes == 0"]\n{CONFLICT}', "fail"),
        (CONFLICT + WIPE, "fail"),
    ],
    ids=["by design", "check", "threshold", "another loss"],
)
def test_an_older_write_may_win_unless_the_file_asks_about_losses(text, verdict):
    experiment = load(text, catalogue())
    assert run_seed(SeedJob(dump(experiment), 1)).verdict == "fail"
    assert run_seed(SeedJob(dump(for_chosen_faults(experiment)), 1)).verdict == "fail", "the file's own faults count"
    bare = for_chosen_faults(experiment.model_copy(update={"faults": []}))
    assert run_seed(SeedJob(dump(bare.model_copy(update={"faults": experiment.faults})), 1)).verdict == verdict


@pytest.mark.thorough
@pytest.mark.parametrize(("is_drawn", "verdict"), [("true", "pass"), ("false", "unknown")])
def test_a_drawn_partition_need_not_meet_a_request_of_the_minority(is_drawn, verdict):
    text = f"""
    duration = "1s"
    generated.drawn_faults = {is_drawn}
    system.pattern = "raft-election"
    workload.script = [{{ at = "900ms", node = "n1", f = "who-leads" }}]
    faults = [{{ kind = "partition", groups = [["n1"], ["rest"]], at = "400ms", duration = "200ms" }}]
    """
    result = run_seed(SeedJob(text, 1))
    assert result.verdict == verdict
    assert "no-minority-progress" not in result.passed_checks


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(("broken", "verdict"), [({}, "pass"), ({"system.broken": "ack-before-fsync"}, "fail")])
def test_the_python_function_searches_a_pattern_as_the_command_does(broken, verdict):
    result = api.explore("single/crash", seeds=3, limit=1, first_seed=1, workers=1, overrides=broken)
    assert (result.verdict, bool(result), bool(result.failures)) == (verdict, verdict == "pass", verdict == "fail")


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("pattern", "seed"),
    [("raft", 381), ("eventual", 369)],
    ids=["a late rejection at index 0", "two overlapping writes lose to an older one"],
)
def test_a_correct_pattern_passes_a_seed_that_once_failed(pattern, seed):
    experiment = load(f'system.pattern = "{pattern}"', catalogue())
    assert run_seed(SeedJob(dump(experiment), seed, swarm=True)).verdict == "pass"
