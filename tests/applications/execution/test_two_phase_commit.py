"""The bugs of examples/xa are found on PostgreSQL and MariaDB, and the fix passes the same trials."""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.plan.trials import default_plan
from chaosctl.runner.planning import load_plan
from chaosctl.runner.real_time import run_on_processes
from tests.services.servers.installed import require

pytestmark = [pytest.mark.conformance, pytest.mark.processes]

EXAMPLE = Path(__file__).parents[3] / "examples" / "xa"

BEFORE_DECISION = "crash of api", "checking", "INSERT decisions"
BETWEEN_COMMITS = "crash of api", "savings", "XA COMMIT"

FAULTS = {
    "crash of api": 'kind = "crash"\ntarget = "api"\nrestart_after = "10ms"',
    "hold until recovery": 'kind = "hold"\nuntil = "recovery"',
}


def run_trials(folder, name, *trials, change=("", "")):
    """Run these trials, which the default plan must have too. Return the symptom of each."""
    require("postgresql", "mariadb")
    for source in EXAMPLE.glob("*.*"):
        text = source.read_text().replace('"python3"', json.dumps(sys.executable))
        (folder / source.name).write_text(text.replace(*change))
    text = f'name = "trials"\napplication = "{name}.toml"\n'
    for fault, server, label in trials:
        text += f'[[trials]]\nrequest = "POST /transfers"\n{FAULTS[fault]}\n'
        text += f'when = {{ from = "api", to = "{server}", message = "{label}" }}\n'
    (folder / "trials.toml").write_text(text)
    plan = load_plan(folder / "trials.toml", seed=1, overrides=["recovery_timeout=12s"], simulate=False)
    reference, judgements = judge_trials(run_on_processes(plan, folder).recording, [], ["*accounts"])

    planned = {trial.name for trial in default_plan(reference.warm_up, reference.warm_up.requests)}
    assert {f"{fault} at api -> {server}: {label} [POST /transfers]" for fault, server, label in trials} <= planned
    assert not any(
        each.trial.not_injected_reason or each.trial.outage or each.trial.hold.not_outlasted for each in judgements
    )
    return [each.symptom for each in judgements]


def test_a_decision_that_is_logged_late_loses_half_a_transfer(tmp_path):
    (symptom,) = run_trials(tmp_path, "late-decision", BETWEEN_COMMITS)
    assert "accounts.balance" in symptom.title
    assert not symptom.doubt


def test_a_branch_in_doubt_is_a_finding_and_blocks_no_later_trial(tmp_path):
    change = '"BEGIN"', '"BEGIN; LOCK TABLE accounts"'
    first, later = run_trials(tmp_path, "in-doubt", BEFORE_DECISION, BETWEEN_COMMITS, change=change)
    assert (first.kind, first.subjects, first.doubt) == ("in doubt", ["checking", "savings"], "")
    assert later is None


def test_presumed_abort_passes(tmp_path):
    assert run_trials(tmp_path, "presumed-abort", BEFORE_DECISION, BETWEEN_COMMITS) == [None] * 2
