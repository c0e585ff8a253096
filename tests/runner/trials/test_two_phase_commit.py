"""The bugs of examples/xa are found on PostgreSQL and MariaDB, and the fix passes the same trials."""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.analysis.trials.judge import judge_trials
from chaosctl.runner.planning import load_plan
from chaosctl.runner.run import run_on_processes
from chaosctl.search.application.plan import default_plan
from tests.runner.trials.test_scenarios import require

pytestmark = pytest.mark.conformance

EXAMPLE = Path(__file__).parents[3] / "examples" / "xa"

BEFORE_DECISION = "checking", "INSERT decisions"
BETWEEN_COMMITS = "savings", "XA COMMIT"


def crash_at(folder, name, *messages, change=("", "")):
    """Crash the API at each message, as a search would. Return the symptom of each trial."""
    require("postgresql", "mariadb")
    for source in EXAMPLE.glob("*.*"):
        text = source.read_text().replace('"python3"', json.dumps(sys.executable))
        (folder / source.name).write_text(text.replace(*change))
    text = f'name = "trials"\napplication = "{name}.toml"\n'
    for server, label in messages:
        text += '[[faults]]\nrequest = "POST /transfers"\nkind = "crash"\ntarget = "api"\nrestart_after = "10ms"\n'
        text += f'when = {{ from = "api", to = "{server}", message = "{label}" }}\n'
    (folder / "trials.toml").write_text(text)
    plan = load_plan(folder / "trials.toml", seed=1, overrides=["recovery_timeout=12s"], simulate=False)
    judge, judgements = judge_trials(run_on_processes(plan, folder).recording, [])

    planned = {trial.name for trial in default_plan(judge.warm_up, judge.warm_up.requests)}
    assert {f"crash of api at api -> {server}: {label} [POST /transfers]" for server, label in messages} <= planned
    assert not any(each.trial.missed or each.trial.outage for each in judgements)
    return [each.symptom for each in judgements]


def test_a_decision_that_is_logged_late_loses_half_a_transfer(tmp_path):
    (symptom,) = crash_at(tmp_path, "late-decision", BETWEEN_COMMITS)
    assert "accounts.balance" in symptom.title
    assert not symptom.doubt


@pytest.mark.parametrize("begin", ['"BEGIN"', '"BEGIN; LOCK TABLE accounts"'])
def test_a_branch_in_doubt_is_a_finding_and_blocks_no_later_trial(tmp_path, begin):
    first, later = crash_at(tmp_path, "in-doubt", BEFORE_DECISION, BETWEEN_COMMITS, change=('"BEGIN"', begin))
    assert (first.kind, first.subjects, first.doubt) == ("in doubt", ["checking", "savings"], "")
    assert later is None


def test_presumed_abort_passes(tmp_path):
    assert crash_at(tmp_path, "presumed-abort", BEFORE_DECISION, BETWEEN_COMMITS) == [None, None]
