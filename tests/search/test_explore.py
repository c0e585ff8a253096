"""`explore` finds the bugs of broken variants, and none in correct patterns."""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.catalogue import catalogue
from chaosctl.cli.app import app
from chaosctl.errors import ExitCode
from chaosctl.experiment.library import find
from chaosctl.experiment.load import load, load_file
from chaosctl.patterns.two_phase_commit import TWO_PHASE_COMMIT
from chaosctl.reports import explore_text
from chaosctl.reports.symbols import ASCII
from chaosctl.runner.run import judge_in_simulation
from chaosctl.search.explore import (
    Breadth,
    Counterexample,
    Exploration,
    as_document,
    explore,
    local_workers,
    write_files,
)
from chaosctl.search.pool import Died
from chaosctl.search.schedules import Attempt, Outcome, Place, PlacedFault, plan_of, try_schedule
from tests.conftest import EXPERIMENTS
from tests.mutants.mutant import installed
from tests.mutants.table import MUTANTS

MANAGER = "transaction-manager"


class Here:
    """Runs attempts serially in this process, and records them in `ran`."""

    def __init__(self) -> None:
        self.ran: list[Attempt] = []

    def run(self, jobs: Iterable[Attempt], _seconds: float | None = None) -> Iterator[tuple[Attempt, Outcome | Died]]:
        for job in jobs:
            self.ran.append(job)
            yield job, try_schedule(job)


def explored(*overrides: str, breadth: Breadth | None = None, here: Here | None = None) -> Exploration:
    experiment = load_file(find("two-phase-commit/explore"), catalogue(), overrides)
    return explore(experiment, 1, breadth or Breadth(), here or Here())


def explored_file(name: str, breadth: Breadth) -> Exploration:
    experiment = load_file(EXPERIMENTS[name], catalogue())
    return explore(experiment, experiment.seed or 0, breadth, Here())


def violated_by(done: Exploration) -> set[str]:
    return {name for counterexample in done.counterexamples for name in counterexample.violated}


@pytest.mark.thorough
def test_all_single_faults_take_effect_and_pass() -> None:
    done = explored()
    assert (done.baseline.verdict, done.counterexamples, dict(done.unknown), done.missed) == ("pass", [], {}, 0)
    assert done.passed == done.singles.tried == done.singles.total > 100
    assert done.exit_code == ExitCode.PASSED


@pytest.mark.conformance
def test_pairs_pass_and_reach_recovery() -> None:
    here = Here()
    done = explored(breadth=Breadth(pairs=True, limit=500), here=here)
    assert done.pairs.tried == 500 - done.singles.total
    assert done.pairs.total > 10_000
    assert (done.counterexamples, done.exit_code) == ([], ExitCode.PASSED)
    seconds = [attempt.schedule[1] for attempt in here.ran if len(attempt.schedule) == 2]
    assert {fault.place.nth for fault in seconds if fault.place.name == f"{MANAGER}.starts:pre"} == {2}


MADE_FOR_EXPLORE = sorted(name for name in EXPERIMENTS if "/explore" in name)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[] if name.endswith("/explore") else [pytest.mark.conformance])
        for name in MADE_FOR_EXPLORE
    ],
)
def test_correct_patterns_survive_single_faults(name: str) -> None:
    done = explored_file(name, Breadth(limit=60))
    assert (done.counterexamples, done.exit_code) == ([], ExitCode.PASSED), done.baseline.why


def test_only_operator_commands_are_kept() -> None:
    done = explored_file("outbox/reconciler-crash", Breadth(limit=2))
    kinds = [fault.kind for fault in load(done.text, catalogue()).faults]
    assert (kinds, done.passed, done.missed) == (["operator"] * 3, 2, 0)


def test_operator_command_does_not_hide_a_missed_fault() -> None:
    text = EXPERIMENTS["outbox/explore-damaged"].read_text(encoding="utf-8")
    nowhere = PlacedFault(Place("n1", "resource-manager.repair:pre", "", 9), "crash")
    assert try_schedule(Attempt(text, 1, (nowhere,))).missed


def test_counterexample_keeps_operator_commands(tmp_path: Path) -> None:
    done = explored_file("message-transaction/explore-poison", Breadth(limit=1))
    counterexample = Counterexample((PlacedFault(done.baseline.places[0][1], "drop"),), ("nothing-left",), "why")
    done.counterexamples.append(counterexample)
    written = load_file(write_files(done, tmp_path)[counterexample.schedule], catalogue())
    assert [fault.kind for fault in written.faults] == ["operator", "loss"]


@pytest.mark.conformance
@pytest.mark.parametrize("broken", list(TWO_PHASE_COMMIT.broken))
def test_broken_variant_fails_its_check(broken: str) -> None:
    done = explored(f"system.broken={broken}")
    assert TWO_PHASE_COMMIT.broken[broken].violates in violated_by(done)  # type: ignore[attr-defined]
    assert done.exit_code == ExitCode.REGRESSED


@pytest.mark.thorough
def test_counterexample_reproduces(tmp_path: Path) -> None:
    done = explored("system.broken=log-after-send")
    shortest = done.counterexamples[0]
    path = write_files(done, tmp_path)[shortest.schedule]
    assert [len(counterexample.schedule) for counterexample in done.counterexamples] == [1] * len(done.counterexamples)
    experiment = load_file(path, catalogue())
    _, verdict = judge_in_simulation(plan_of(experiment, experiment.seed or 0, TWO_PHASE_COMMIT), messages_wanted=False)
    assert tuple(name for name, check in verdict.checks.items() if check.valid == "fail") == shortest.violated
    assert verdict.why == shortest.why


def test_crash_during_stalled_commit_reports_no_commit() -> None:
    text = find("two-phase-commit/explore").read_text(encoding="utf-8")
    stalled = PlacedFault(Place("n2", "resource-manager.commit-prepared:pre", "", 1), "stall")
    crashed = PlacedFault(Place("n2", "resource-manager.rpc.inquire:post", "", 1), "crash")
    outcome = try_schedule(Attempt(text, 1, (stalled, crashed)))
    assert (outcome.verdict, outcome.missed) == ("pass", False), outcome.why


def test_unreached_fault_counts_as_missed() -> None:
    text = find("two-phase-commit/explore").read_text(encoding="utf-8")
    nowhere = PlacedFault(Place("n1", f"{MANAGER}.decision:pre", "", 7), "crash")
    lost = PlacedFault(Place("n1", "prepare", "n2", 9), "drop")
    for fault in (nowhere, lost):
        outcome = try_schedule(Attempt(text, 1, (fault,)))
        assert (outcome.verdict, outcome.missed) == ("unknown", True)


def test_limit_is_respected_and_reported() -> None:
    done = explored(breadth=Breadth(limit=5))
    text = explore_text.render(as_document(done, {}), ASCII)
    assert done.tried == 5
    assert f"chaosctl tried 5 of {done.singles.total} single faults: 0 failed, 5 passed." in text


def test_an_experiment_that_fails_without_faults_is_not_explored() -> None:
    overdraws = next(mutant for mutant in MUTANTS if str(mutant) == "two-phase-commit.overdraws")
    with installed(overdraws):
        done = explored_file("two-phase-commit/explore-doubled", Breadth())
    assert (done.baseline.verdict, done.tried) == ("fail", 0)
    assert done.exit_code == ExitCode.REGRESSED


@pytest.mark.thorough
def test_parallel_and_serial_results_agree() -> None:
    experiment = load_file(find("two-phase-commit/explore"), catalogue(), ["system.broken=no-retry"])
    here, there = (explore(experiment, 1, Breadth(limit=60), workers) for workers in (Here(), local_workers(2)))
    assert here.counterexamples == there.counterexamples
    assert (here.passed, here.sites.keys()) == (there.passed, there.sites.keys())


@pytest.mark.thorough
def test_command_reports_exit_code_and_files(tmp_path: Path) -> None:
    command = ["explore", "two-phase-commit/explore", "--set", "system.broken=presume-commit", "--json"]
    result = CliRunner().invoke(app, [*command, "--limit", "40", "--results", str(tmp_path)])
    assert result.exit_code == ExitCode.REGRESSED, result.output
    document = json.loads(result.stdout)
    assert document["singles"]["tried"] == 40
    assert load_file(document["counterexamples"][0]["file"], catalogue()).system.broken == "presume-commit"
