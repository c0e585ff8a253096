"""`explore` finds the bugs of broken variants, and none in correct patterns.

An exploration first runs without faults, to find the sites: the messages and points at which a fault can be placed.
Then it tries schedules of one fault (singles) or two (pairs). A schedule is missed if the run never reaches the site of
one of its faults, and is a counterexample if a check fails.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.load import load, load_file
from chaosctl.patterns.transactions.two_phase_commit import TWO_PHASE_COMMIT
from chaosctl.reports.searches import explore_text
from chaosctl.reports.wording.symbols import ASCII
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.search_runs import judge_in_simulation
from chaosctl.search.explore import Counterexample, Exploration, ExploreOptions, as_document, explore, write_files
from chaosctl.search.explore.schedule_job import ScheduleJob, ScheduleResult, try_schedule
from chaosctl.search.explore.schedules import FaultSite, PlacedFault
from chaosctl.search.pool.local import JobFailure, Pool
from chaosctl.support.errors import ExitCode
from tests.conftest import EXPERIMENTS
from tests.mutants.mutant import installed
from tests.mutants.table import MUTANTS

MANAGER = "transaction-manager"

SEED = 1


class InlinePool:
    """Runs jobs serially in this process, and records them in `jobs_run`."""

    def __init__(self) -> None:
        self.jobs_run: list[ScheduleJob] = []

    def run(
        self, jobs: Iterable[ScheduleJob], _seconds: float | None = None
    ) -> Iterator[tuple[ScheduleJob, ScheduleResult | JobFailure]]:
        for job in jobs:
            self.jobs_run.append(job)
            yield job, try_schedule(job)


def explore_two_phase_commit(
    *overrides: str, options: ExploreOptions | None = None, pool: InlinePool | None = None
) -> Exploration:
    experiment = load_file(find_experiment("two-phase-commit/explore"), catalogue(), overrides)
    return explore(experiment, SEED, options or ExploreOptions(), pool or InlinePool())


def explore_file(name: str, options: ExploreOptions) -> Exploration:
    experiment = load_file(EXPERIMENTS[name], catalogue())
    return explore(experiment, experiment.seed or 0, options, InlinePool())


def assert_sample_passes(exploration: Exploration) -> None:
    """Assert that only the untried schedules keep an exploration from passing."""
    assert exploration.counterexamples == []
    assert replace(exploration, is_cut_short=False).exit_code == ExitCode.PASSED, exploration.without_faults.why


def violated_by(exploration: Exploration) -> set[str]:
    return {name for counterexample in exploration.counterexamples for name in counterexample.violated}


@pytest.mark.thorough
def test_all_single_faults_take_effect_and_pass() -> None:
    exploration = explore_two_phase_commit()
    assert exploration.without_faults.verdict == "pass"
    assert exploration.counterexamples == []
    assert dict(exploration.unknown_by_reason) == {}
    assert exploration.missed == 0
    assert exploration.passed == exploration.singles.tried == exploration.singles.total > 100
    assert exploration.exit_code == ExitCode.PASSED


@pytest.mark.conformance
def test_pairs_pass_and_reach_recovery() -> None:
    pool = InlinePool()
    exploration = explore_two_phase_commit(options=ExploreOptions(pairs=True, limit=500), pool=pool)
    assert exploration.pairs.tried == 500 - exploration.singles.total
    assert exploration.pairs.total > 10_000
    assert_sample_passes(exploration)
    second_faults = [job.schedule[1] for job in pool.jobs_run if len(job.schedule) == 2]
    assert {fault.site.nth for fault in second_faults if fault.site.name == f"{MANAGER}.starts:pre"} == {2}


EXPLORE_EXPERIMENTS = sorted(name for name in EXPERIMENTS if "/explore" in name)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(
            name, marks=[] if name in ("quorum-register/explore", "tcc/explore") else [pytest.mark.conformance]
        )
        for name in EXPLORE_EXPERIMENTS
    ],
)
def test_correct_patterns_survive_single_faults(name: str) -> None:
    exploration = explore_file(name, ExploreOptions(limit=60))
    assert_sample_passes(exploration)


def test_only_operator_commands_are_kept() -> None:
    exploration = explore_file("outbox/reconciler-crash", ExploreOptions(limit=2))
    kinds = [fault.kind for fault in load(exploration.experiment_toml, catalogue()).faults]
    assert kinds == ["operator"] * 3
    assert (exploration.passed, exploration.missed) == (2, 0)


def test_operator_command_does_not_hide_a_missed_fault() -> None:
    text = EXPERIMENTS["outbox/explore-damaged"].read_text(encoding="utf-8")
    unreachable = PlacedFault(FaultSite("n1", "resource-manager.repair:pre", dest="", nth=9), "crash")
    assert try_schedule(ScheduleJob(text, SEED, (unreachable,))).missed


def test_counterexample_keeps_operator_commands(tmp_path: Path) -> None:
    exploration = explore_file("message-transaction/explore-poison", ExploreOptions(limit=1))
    _, first_site = exploration.without_faults.reached[0]
    counterexample = Counterexample((PlacedFault(first_site, "drop"),), ("nothing-left",), "why")
    exploration.counterexamples.append(counterexample)
    written = load_file(write_files(exploration, tmp_path)[counterexample.schedule], catalogue())
    assert [fault.kind for fault in written.faults] == ["operator", "loss"]


@pytest.mark.conformance
@pytest.mark.parametrize("broken", list(TWO_PHASE_COMMIT.broken))
def test_broken_variant_fails_its_check(broken: str) -> None:
    # A search extends a run only until some check fails. This grace period is long enough for all checks.
    exploration = explore_two_phase_commit(f"system.broken={broken}", "grace=3s")
    assert TWO_PHASE_COMMIT.broken[broken].violates in violated_by(exploration)  # type: ignore[attr-defined]
    assert exploration.exit_code == ExitCode.REGRESSED


@pytest.mark.thorough
def test_counterexample_reproduces(tmp_path: Path) -> None:
    exploration = explore_two_phase_commit("system.broken=log-after-send")
    shortest = exploration.counterexamples[0]
    path = write_files(exploration, tmp_path)[shortest.schedule]
    for counterexample in exploration.counterexamples:
        assert len(counterexample.schedule) == 1
    experiment = load_file(path, catalogue())
    _, verdict = judge_in_simulation(make_plan(experiment, experiment.seed or 0), messages_wanted=False)
    assert tuple(name for name, check in verdict.checks.items() if check.result == "fail") == shortest.violated
    assert verdict.why == shortest.why


def test_crash_during_stalled_commit_reports_no_commit() -> None:
    text = find_experiment("two-phase-commit/explore").read_text(encoding="utf-8")
    stalled = PlacedFault(FaultSite("n2", "resource-manager.commit-prepared:pre", dest="", nth=1), "stall")
    crashed = PlacedFault(FaultSite("n2", "resource-manager.rpc.inquire:post", dest="", nth=1), "crash")
    result = try_schedule(ScheduleJob(text, SEED, (stalled, crashed)))
    assert (result.verdict, result.missed) == ("pass", False), result.why


def test_unreached_fault_counts_as_missed() -> None:
    text = find_experiment("two-phase-commit/explore").read_text(encoding="utf-8")
    unreachable = PlacedFault(FaultSite("n1", f"{MANAGER}.decision:pre", dest="", nth=7), "crash")
    lost = PlacedFault(FaultSite("n1", "prepare", dest="n2", nth=9), "drop")
    for fault in (unreachable, lost):
        result = try_schedule(ScheduleJob(text, SEED, (fault,)))
        assert (result.verdict, result.missed) == ("unknown", True)


def test_limit_is_respected_and_reported() -> None:
    exploration = explore_two_phase_commit(options=ExploreOptions(limit=5))
    text = explore_text.render(as_document(exploration, {}), ASCII)
    assert exploration.tried == 5
    assert f"chaosctl tried 5 of {exploration.singles.total} single faults: 0 failed, 5 passed." in text
    assert "UNKNOWN" in text
    assert "--limit" in text


class PassingPool(InlinePool):
    """Passes jobs without running them. The user presses Ctrl-C after `interrupt_after` of them."""

    def __init__(self, interrupt_after: int | None = None) -> None:
        self.interrupt_after = interrupt_after

    def run(
        self, jobs: Iterable[ScheduleJob], _seconds: float | None = None
    ) -> Iterator[tuple[ScheduleJob, ScheduleResult | JobFailure]]:
        for number, job in enumerate(jobs):
            if number == self.interrupt_after:
                raise KeyboardInterrupt
            yield job, ScheduleResult("pass", "")


def test_only_an_exploration_that_tried_everything_passes() -> None:
    def exit_code(options: ExploreOptions, *overrides: str) -> ExitCode:
        return explore_two_phase_commit(*overrides, options=options, pool=PassingPool()).exit_code

    total = explore_two_phase_commit(pool=PassingPool()).singles.total
    assert exit_code(ExploreOptions(limit=total)) == ExitCode.PASSED
    assert exit_code(ExploreOptions(limit=total - 1)) == ExitCode.UNKNOWN
    assert exit_code(ExploreOptions(limit=total, pairs=True)) == ExitCode.UNKNOWN

    expects_failure = ("expect.verdict=fail", 'expect.violates=["atomic-commit"]')
    assert exit_code(ExploreOptions(), *expects_failure) == ExitCode.REGRESSED
    assert exit_code(ExploreOptions(limit=4), *expects_failure) == ExitCode.UNKNOWN


def test_an_expected_failure_is_unknown_if_no_fault_could_be_tried() -> None:
    exploration = explore_two_phase_commit("expect.verdict=fail", "workload.timeout=1ms")
    assert (exploration.without_faults.verdict, exploration.tried) == ("unknown", 0)
    assert exploration.exit_code == ExitCode.UNKNOWN


def test_interrupted_exploration_is_unknown() -> None:
    exploration = explore_two_phase_commit(pool=PassingPool(interrupt_after=4))
    assert explore_text.headline(as_document(exploration, {}), ASCII).verdict == "unknown"


def test_an_experiment_that_fails_without_faults_is_not_explored() -> None:
    overdraws = next(mutant for mutant in MUTANTS if str(mutant) == "two-phase-commit.overdraws")
    with installed(overdraws):
        exploration = explore_file("two-phase-commit/explore-doubled", ExploreOptions())
    assert (exploration.without_faults.verdict, exploration.tried) == ("fail", 0)
    assert exploration.exit_code == ExitCode.REGRESSED


@pytest.mark.thorough
def test_parallel_and_serial_results_agree() -> None:
    experiment = load_file(find_experiment("two-phase-commit/explore"), catalogue(), ["system.broken=no-retry"])
    serial = explore(experiment, SEED, ExploreOptions(limit=60), InlinePool())
    parallel = explore(experiment, SEED, ExploreOptions(limit=60), Pool(try_schedule, workers=2))
    assert serial.counterexamples == parallel.counterexamples
    assert (serial.passed, serial.locations.keys()) == (parallel.passed, parallel.locations.keys())


@pytest.mark.thorough
def test_command_reports_exit_code_and_files(tmp_path: Path) -> None:
    command = ["explore", "two-phase-commit/explore", "--set", "system.broken=presume-commit", "--json"]
    result = CliRunner().invoke(app, [*command, "--limit", "40", "--results", str(tmp_path)])
    assert result.exit_code == ExitCode.REGRESSED, result.output
    document = json.loads(result.stdout)
    assert document["singles"]["tried"] == 40
    assert load_file(document["counterexamples"][0]["file"], catalogue()).system.broken == "presume-commit"
