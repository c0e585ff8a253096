"""No command with many runs is greener than `run` on those runs, apart from the documented exception.

The tests draw the results of two checks and two thresholds, and let the judge of `run` give each its exit code.
"""

import json
from dataclasses import replace
from functools import cache
from itertools import chain
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec import structs
from typer.testing import CliRunner

from chaosctl.analysis.verdict import decide
from chaosctl.cli.app import app
from chaosctl.recording.files.verdict_document import CheckResult, ThresholdResult, Verdict
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.baselines.simulated import gate_of
from chaosctl.search.compare import Column, ColumnResult, Comparison, simulate_job
from chaosctl.search.compare.document import as_document
from chaosctl.search.pool.local import Pool
from chaosctl.search.sweep.document import as_document as sweep_document
from chaosctl.support.errors import RunError
from tests.conftest import plan_of
from tests.search.compare.comparisons import label

FILE = """name = "gate"
duration = "300ms"
grace = "200ms"
system.pattern = "single"
workload.rate = 30
expect.thresholds = ["lost-writes <= 5", "lost-writes >= 1"]
"""
EXPECTATIONS = {"pass": "", "fail": 'expect.verdict = "fail"\nexpect.violates = ["linearizable"]'}


class Drawn(NamedTuple):
    """The results of the check that may be expected to fail, of another check, and of the two thresholds."""

    bug: str = "pass"
    other: str = "pass"
    limit: str = "pass"
    demand: str = "pass"

    @property
    def failed(self):
        return {goal for goal, result in self._asdict().items() if result == "fail"}


RESULTS = st.sampled_from(["pass"] * 5 + ["fail", "unknown"])
RUNS = st.builds(Drawn, st.sampled_from(["pass", "fail", "unknown"]), RESULTS, RESULTS, RESULTS)
COLUMNS = st.lists(st.lists(RUNS, min_size=2, max_size=2), min_size=2, max_size=2)
COMMANDS = ("sweep", "compare", "baseline")


@cache
def real_run(expected):
    return run_in_simulation(plan_of(FILE + EXPECTATIONS[expected], 0), None)


@cache
def judged(drawn, expected):
    run = real_run(expected)
    checks = {"linearizable": CheckResult(Verdict(drawn.bug), "So."), "other": CheckResult(Verdict(drawn.other), "So.")}
    thresholds = [
        ThresholdResult(metric="lost-writes", result=Verdict(drawn.limit), max=5.0, value=9, why="So."),
        ThresholdResult(metric="lost-writes", result=Verdict(drawn.demand), min=1, value=0, why="So."),
    ]
    with patch.multiple(decide, judge_checks=lambda *_: checks, judge_thresholds=lambda *_: thresholds):
        return structs.replace(run, verdict=decide.judge(run.recording, run.plan.experiment.expect, [], run.metrics))


def column_of(runs, expected, name=""):
    column = Column(label(name), (), real_run(expected).plan.experiment)
    column.results = {seed: ColumnResult.of_run(seed, judged(drawn, expected)) for seed, drawn in enumerate(runs)}
    return column


def exit_code_of(command, columns):
    if command == "baseline":
        first, second = (column.as_sweep() for column in columns)
        return gate_of(first.results + second.results, first.experiment).exit_code
    if command == "sweep":
        first, second = (column.as_sweep() for column in columns)
        return replace(first, results=first.results + second.results).exit_code
    return Comparison(columns, range(2), "simulation").exit_code


@pytest.mark.thorough
def test_a_missed_threshold_is_not_as_expected_although_the_expected_failure_is_undecided():
    assert judged(Drawn("unknown", other="fail", limit="fail"), "fail").exit_code == 1


def shows_bug(drawn):
    is_decided = judged(drawn, "fail").exit_code != 4
    return is_decided and drawn.bug == "fail" and drawn.failed <= {"bug", "other"}


def symptoms_of_bug(runs):
    if any(drawn.bug == drawn.other == "fail" for drawn in runs):
        return {"bug", "demand", "other"}
    return {"bug", "demand"}


@pytest.mark.thorough
@settings(max_examples=100, deadline=None)
@given(columns=COLUMNS, expected=st.sampled_from(list(EXPECTATIONS)))
@example(columns=[[Drawn("fail")] * 2, [Drawn("fail", limit="fail")] * 2], expected="fail")
@example(columns=[[Drawn("fail")] * 2, [Drawn(other="fail")] * 2], expected="fail")
@example(columns=[[Drawn("fail")] * 2, [Drawn(demand="fail"), Drawn()]], expected="fail")
@example(columns=[[Drawn("fail", limit="unknown")] * 2] * 2, expected="fail")
@example(columns=[[Drawn()] * 2] * 2, expected="fail")
@example(columns=[[Drawn(demand="fail")] * 2, [Drawn(limit="fail")] * 2], expected="pass")
def test_commands_agree_with_run(columns, expected):
    codes = {drawn: judged(drawn, expected).exit_code for drawn in chain(*columns)}
    rejected = [drawn for drawn, code in codes.items() if code == 1]
    filled = [column_of(runs, expected) for runs in columns]
    excused = symptoms_of_bug(codes) if expected == "fail" else set()
    lacks_bug = expected == "fail" and not any(map(shows_bug, codes))
    for command in COMMANDS:
        code = exit_code_of(command, filled)
        if set(codes.values()) == {4}:
            assert code == 4, command
        elif any(drawn.failed - excused for drawn in rejected):
            assert code == 1, command
        elif lacks_bug:
            assert code in (1, 4), command
        elif 4 in codes.values():
            assert code in (0, 4), command
        else:
            assert code == 0, command


@pytest.mark.thorough
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("expected", EXPECTATIONS)
def test_a_run_error_is_never_forgiven(command, expected):
    columns = [column_of([Drawn(expected)] * 2, expected) for _ in range(2)]
    columns[0].results[1] = ColumnResult.of_error(1, RunError("n1 did not start"))
    assert exit_code_of(command, columns) == 3


def test_documents_name_the_limit_and_the_seed_that_an_expected_failure_does_not_excuse():
    good = column_of([Drawn("fail")] * 2, "fail", "good")
    bad = column_of([Drawn("fail"), Drawn("fail", limit="fail")], "fail", "bad")
    text = 'Not expected: { metric = "lost-writes", max = 5.0 } failed in 1 run, first seed 1.'
    assert sweep_document(bad.as_sweep(), {})["unexcused"] == [text]
    assert as_document(Comparison([good, bad], range(2), "simulation"))["unexcused"] == [f"bad: {text}"]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("option", ["--vary", "--set"])
def test_a_compared_file_need_be_valid_only_with_its_overrides(option, monkeypatch):
    monkeypatch.setattr(Pool, "run", lambda _pool, jobs: ((job, simulate_job(job)) for job in jobs))
    Path("e.toml").write_text(FILE + 'faults = [{ kind = "pause", target = "n1", at = "400ms" }]')
    result = CliRunner().invoke(app, ["compare", "e.toml", option, "duration=500ms", "--seeds", "1", "--json"])
    assert json.loads(result.stdout)["seeds"] == 1
