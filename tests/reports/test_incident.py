"""A report tells one incident, and only the steps that happened."""

import re
import tomllib

import pytest

from chaosctl.faults import FAULTS
from chaosctl.faults.row import FaultRow
from chaosctl.reports.details.anomalies import found_anomalies, ruled_out_anomalies
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.timeline.facts import facts_of
from chaosctl.reports.wording.fault_text import fault_clause, past_fault_clause
from chaosctl.support.registry import load
from tests.reports.printed import report_of, unwrapped


def experiment(system, *faults, more=""):
    return f'name = "e"\nduration = "1s"\nseed = 1\nsystem = {{ {system} }}\nfaults = [{", ".join(faults)}]\n{more}'


TWO_TRANSFERS = """workload.script = [
  { at = "100ms", node = "n1", f = "transfer", value = { from = "a0", to = "a1", amount = 10 } },
  { at = "600ms", node = "n1", f = "transfer", value = { from = "a2", to = "a3", amount = 7 } },
]"""
AFTER_COMMIT = 'kind = "crash", target = "n1", when = { failpoint = "transaction-manager.send.commit:post" }'


@pytest.mark.thorough
def test_the_first_of_two_incidents_is_told_but_the_damage_is_that_of_both(proven):
    crashes = [f'{{ {AFTER_COMMIT}, at = "{at}", duration = "100ms" }}' for at in ("0ms", "500ms")]
    run = proven(experiment('pattern = "two-phase-commit", broken = "log-after-send"', *crashes, more=TWO_TRANSFERS))
    text = unwrapped(report_of(run))
    assert {anomaly.damage.amount for anomaly in found_anomalies(run)} == {2, 10 + 7}
    assert "transfer from a0" in text
    assert "transfer from a2" not in text


def test_a_lost_write_is_told_before_the_stale_read_that_the_file_expects(simulated):
    run = simulated("quorum-register/local-timestamp")
    assert run.experiment.expect.violates == ["linearizable"]
    assert diagram_of(run).steps[-1].text.startswith("durability: ")


@pytest.mark.thorough
def test_a_node_that_is_down_when_its_pause_ends_does_not_resume(simulated):
    pause = '{ kind = "pause", target = "n2", at = "200ms", duration = "300ms" }'
    crash = '{ kind = "crash", target = "n2", at = "400ms", duration = "400ms" }'
    run = simulated(experiment('pattern = "quorum-register"', pause, crash, more="workload.rate = 10"))
    assert [fact.text for fact in facts_of(run) if fact.nodes] == ["n2 is paused", "n2 crashes", "n2 restarts"]
    assert not any("resume" in getattr(step, "text", "") for step in diagram_of(run).steps)


@pytest.mark.thorough
def test_a_restart_in_the_instant_of_its_crash_is_drawn_between_the_steps_of_the_two_processes(simulated):
    crash = f'{{ {AFTER_COMMIT}, restart_after = "0s" }}'
    run = simulated(experiment('pattern = "two-phase-commit", broken = "log-after-send"', crash, more=TWO_TRANSFERS))
    assert re.search(r"(?s)─ commit ─.*✗ crash.*● restart.*─ recover ─", report_of(run))


def test_a_stall_that_outlasts_the_faults_ends_when_its_task_resumes(simulated):
    stall = (
        '{ kind = "stall", duration = "1s", when = { failpoint = "resource-manager.rpc.update_ok:post", node = "n2" } }'
    )
    run = simulated(experiment('pattern = "two-phase-commit"', stall, more=TWO_TRANSFERS))
    start, end = (fact for fact in facts_of(run) if "stall" in fact.text)
    assert end.time_ns - start.time_ns == 1_000_000_000


@pytest.mark.thorough
def test_a_rejected_command_is_reported_with_its_reason(simulated):
    promote = '{ kind = "operator", command = "promote", target = "n1", at = "500ms" }'
    run = simulated(experiment('pattern = "primary-backup"', promote, more="workload.rate = 10"))
    assert "it is not the backup" in unwrapped(report_of(run, "--all"))


@pytest.mark.thorough
def test_a_partial_commit_that_was_visible_for_a_while_is_ruled_out_only_at_the_end(simulated):
    run = simulated(experiment('pattern = "outbox"', more=TWO_TRANSFERS))
    atomic = simulated(experiment('pattern = "two-phase-commit"', more=TWO_TRANSFERS))
    assert ruled_out_anomalies(run)[0].startswith(f"{ruled_out_anomalies(atomic)[0]} ")


@pytest.mark.parametrize("kind", FAULTS)
def test_every_kind_of_fault_can_be_told_in_the_past_tense(kind):
    fault_class = load(FAULTS[kind])
    keys = tomllib.loads(f'fault = {{ kind = "{kind}", {fault_class.example} }}')["fault"]
    row = FaultRow(time=0, occurrence=0, name="x", fault=fault_class(**keys), phase="applied", targets=["n1"])
    past = past_fault_clause(row, ["n1", "n2"], {})
    assert "was injected" not in past
    assert past != fault_clause(row, ["n1", "n2"], {}), "word its verb with `Names.verb`"
