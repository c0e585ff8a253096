"""`explore` finds the bugs of broken variants, and none in correct patterns.

An exploration first runs without faults: the baseline. That shows the places, each written as
`Place(node, point or message, destination, nth)`. Then it tries schedules of one fault (singles) or two (pairs)
at these places. A schedule is missed if a fault's place is never reached, and a counterexample if a check
fails.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import replace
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
    write_files,
)
from chaosctl.search.pool import Died, Pool
from chaosctl.search.schedules import Attempt, Outcome, Place, PlacedFault, plan_of, try_schedule
from tests.conftest import EXPERIMENTS
from tests.mutants.mutant import installed
from tests.mutants.table import MUTANTS

MANAGER = "transaction-manager"


class InlinePool:
    """Runs attempts serially in this process, and records them in `ran`."""

    def __init__(self) -> None:
        self.ran: list[Attempt] = []

    def run(self, jobs: Iterable[Attempt], _seconds: float | None = None) -> Iterator[tuple[Attempt, Outcome | Died]]:
        for job in jobs:
            self.ran.append(job)
            yield job, try_schedule(job)


def explore_two_phase_commit(
    *overrides: str, breadth: Breadth | None = None, pool: InlinePool | None = None
) -> Exploration:
    experiment = load_file(find("two-phase-commit/explore"), catalogue(), overrides)
    return explore(experiment, 1, breadth or Breadth(), pool or InlinePool())


def explore_file(name: str, breadth: Breadth) -> Exploration:
    experiment = load_file(EXPERIMENTS[name], catalogue())
    return explore(experiment, experiment.seed or 0, breadth, InlinePool())


def assert_sample_passes(exploration: Exploration) -> None:
    """Assert that only the untried schedules keep an exploration from passing."""
    assert exploration.counterexamples == []
    assert replace(exploration, is_cut_short=False).exit_code == ExitCode.PASSED, exploration.baseline.why


def violated_by(exploration: Exploration) -> set[str]:
    return {name for counterexample in exploration.counterexamples for name in counterexample.violated}


@pytest.mark.thorough
def test_all_single_faults_take_effect_and_pass() -> None:
    exploration = explore_two_phase_commit()
    assert exploration.baseline.verdict == "pass"
    assert exploration.counterexamples == []
    assert dict(exploration.unknown) == {}
    assert exploration.missed == 0
    assert exploration.passed == exploration.singles.tried == exploration.singles.total > 100
    assert exploration.exit_code == ExitCode.PASSED


@pytest.mark.conformance
def test_pairs_pass_and_reach_recovery() -> None:
    pool = InlinePool()
    exploration = explore_two_phase_commit(breadth=Breadth(pairs=True, limit=500), pool=pool)
    assert exploration.pairs.tried == 500 - exploration.singles.total
    assert exploration.pairs.total > 10_000
    assert_sample_passes(exploration)
    second_faults = [attempt.schedule[1] for attempt in pool.ran if len(attempt.schedule) == 2]
    assert {fault.place.nth for fault in second_faults if fault.place.name == f"{MANAGER}.starts:pre"} == {2}


EXPLORE_EXPERIMENTS = sorted(name for name in EXPERIMENTS if "/explore" in name)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[] if name.endswith("/explore") else [pytest.mark.conformance])
        for name in EXPLORE_EXPERIMENTS
    ],
)
def test_correct_patterns_survive_single_faults(name: str) -> None:
    exploration = explore_file(name, Breadth(limit=60))
    assert_sample_passes(exploration)


def test_only_operator_commands_are_kept() -> None:
    exploration = explore_file("outbox/reconciler-crash", Breadth(limit=2))
    kinds = [fault.kind for fault in load(exploration.text, catalogue()).faults]
    assert (kinds, exploration.passed, exploration.missed) == (["operator"] * 3, 2, 0)


def test_operator_command_does_not_hide_a_missed_fault() -> None:
    text = EXPERIMENTS["outbox/explore-damaged"].read_text(encoding="utf-8")
    unreachable = PlacedFault(Place("n1", "resource-manager.repair:pre", "", 9), "crash")
    assert try_schedule(Attempt(text, 1, (unreachable,))).missed


def test_counterexample_keeps_operator_commands(tmp_path: Path) -> None:
    exploration = explore_file("message-transaction/explore-poison", Breadth(limit=1))
    _, first_place = exploration.baseline.places[0]
    counterexample = Counterexample((PlacedFault(first_place, "drop"),), ("nothing-left",), "why")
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
    unreachable = PlacedFault(Place("n1", f"{MANAGER}.decision:pre", "", 7), "crash")
    lost = PlacedFault(Place("n1", "prepare", "n2", 9), "drop")
    for fault in (unreachable, lost):
        outcome = try_schedule(Attempt(text, 1, (fault,)))
        assert (outcome.verdict, outcome.missed) == ("unknown", True)


def test_limit_is_respected_and_reported() -> None:
    exploration = explore_two_phase_commit(breadth=Breadth(limit=5))
    text = explore_text.render(as_document(exploration, {}), ASCII)
    assert exploration.tried == 5
    assert f"chaosctl tried 5 of {exploration.singles.total} single faults: 0 failed, 5 passed." in text
    assert "UNKNOWN" in text
    assert "--limit" in text


class PassingPool(InlinePool):
    """Passes attempts without running them. The user presses Ctrl-C after `interrupt_after` of them."""

    def __init__(self, interrupt_after: int | None = None) -> None:
        self.interrupt_after = interrupt_after

    def run(self, jobs: Iterable[Attempt], _seconds: float | None = None) -> Iterator[tuple[Attempt, Outcome | Died]]:
        for number, job in enumerate(jobs):
            if number == self.interrupt_after:
                raise KeyboardInterrupt
            yield job, Outcome("pass", "")


def test_only_an_exploration_that_tried_everything_passes() -> None:
    def exit_code(breadth: Breadth, *overrides: str) -> ExitCode:
        return explore_two_phase_commit(*overrides, breadth=breadth, pool=PassingPool()).exit_code

    total = explore_two_phase_commit(pool=PassingPool()).singles.total
    assert exit_code(Breadth(limit=total)) == ExitCode.PASSED
    assert exit_code(Breadth(limit=total - 1)) == ExitCode.UNKNOWN
    assert exit_code(Breadth(limit=total, pairs=True)) == ExitCode.UNKNOWN

    expects_failure = ("expect.verdict=fail", 'expect.violates=["atomic-commit"]')
    assert exit_code(Breadth(), *expects_failure) == ExitCode.REGRESSED
    assert exit_code(Breadth(limit=4), *expects_failure) == ExitCode.UNKNOWN


def test_interrupted_exploration_is_unknown() -> None:
    exploration = explore_two_phase_commit(pool=PassingPool(interrupt_after=4))
    assert explore_text.headline(as_document(exploration, {}), ASCII).verdict == "unknown"


def test_an_experiment_that_fails_without_faults_is_not_explored() -> None:
    overdraws = next(mutant for mutant in MUTANTS if str(mutant) == "two-phase-commit.overdraws")
    with installed(overdraws):
        exploration = explore_file("two-phase-commit/explore-doubled", Breadth())
    assert (exploration.baseline.verdict, exploration.tried) == ("fail", 0)
    assert exploration.exit_code == ExitCode.REGRESSED


@pytest.mark.thorough
def test_parallel_and_serial_results_agree() -> None:
    experiment = load_file(find("two-phase-commit/explore"), catalogue(), ["system.broken=no-retry"])
    serial = explore(experiment, 1, Breadth(limit=60), InlinePool())
    parallel = explore(experiment, 1, Breadth(limit=60), Pool(try_schedule, workers=2))
    assert serial.counterexamples == parallel.counterexamples
    assert (serial.passed, serial.sites.keys()) == (parallel.passed, parallel.sites.keys())


@pytest.mark.thorough
def test_command_reports_exit_code_and_files(tmp_path: Path) -> None:
    command = ["explore", "two-phase-commit/explore", "--set", "system.broken=presume-commit", "--json"]
    result = CliRunner().invoke(app, [*command, "--limit", "40", "--results", str(tmp_path)])
    assert result.exit_code == ExitCode.REGRESSED, result.output
    document = json.loads(result.stdout)
    assert document["singles"]["tried"] == 40
    assert load_file(document["counterexamples"][0]["file"], catalogue()).system.broken == "presume-commit"
