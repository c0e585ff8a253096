"""A report tells one incident once, and begins with a sentence that claims only what the run has shown."""

import io
import re
import tomllib

import pytest
from rich.console import Console

from chaosctl.faults import FAULTS
from chaosctl.faults.row import FaultRow
from chaosctl.reports.sequence.words import words_for
from chaosctl.reports.summary.incidents import check_groups
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.terminal import full, screen
from chaosctl.reports.wording.fault_text import past_fault_clause
from chaosctl.support.registry import load
from tests.analysis.metrics.run_builder import RunBuilder


def report_of(run, *, show_all=False):
    file = io.StringIO()
    full.render(run, Console(file=file, width=100), show_all=show_all)
    return file.getvalue()


@pytest.mark.thorough
def test_a_duplicate_delivery_is_told_once(proven):
    run = proven("outbox/not-idempotent")
    text = report_of(run)
    order = [
        'n2 crashed before sending "delivered", so 1 transfer',
        "✗ consistency",
        "How it failed",
        "Checks:",
        "Next",
    ]
    assert sorted(order, key=text.index) == order
    assert len(text.splitlines()) <= 55
    assert re.search(r"a1 on n2 +100 +110 +120 +✗ \+10", text), "the file transfers 10 to an account with 100"
    for name in run.verdict.violated:
        assert len(re.findall(rf" {name}\b", text)) == 1
        assert f"\n✗ {name}" in report_of(run, show_all=True)


@pytest.mark.thorough
def test_faults_of_which_none_is_the_proven_cause_are_followed_by_then(simulated):
    """Without control runs, as on real processes, nothing shows which of the faults the bug needs."""
    sentence = summary_of(simulated("paxos/promise-unsynced")).sentence
    assert ", and then " in sentence
    assert ", so " not in sentence


def first_screen_of(run):
    file = io.StringIO()
    screen.render(run, Console(file=file, width=200))
    return file.getvalue()


def experiment(system, *faults, more=""):
    return f'name = "e"\nduration = "1s"\nseed = 1\nsystem = {{ {system} }}\nfaults = [{", ".join(faults)}]\n{more}'


TWO_TRANSFERS = """workload.script = [
  { at = "100ms", node = "n1", f = "transfer", value = { from = "a0", to = "a1", amount = 10 } },
  { at = "600ms", node = "n1", f = "transfer", value = { from = "a2", to = "a3", amount = 7 } },
]"""
AFTER_COMMIT = 'kind = "crash", target = "n1", when = { failpoint = "transaction-manager.send.commit:post" }'


def test_the_first_of_two_incidents_is_told_and_totals_are_marked(proven):
    crashes = [f'{{ {AFTER_COMMIT}, at = "{at}", duration = "100ms" }}' for at in ("0ms", "500ms")]
    run = proven(experiment('pattern = "two-phase-commit", broken = "log-after-send"', *crashes, more=TWO_TRANSFERS))
    text = " ".join(report_of(run).split())
    assert "and then 2 transfers were partially committed in total." in text
    assert "17 units of money lost (in the whole run;" in text
    assert "Final balances, after 2 wrong transfers" in text
    assert "transfer from a0" in text
    assert "transfer from a2" not in text
    assert "all on transfer" not in text


def test_a_lost_write_is_told_before_the_stale_read_that_the_file_expects(simulated):
    run = simulated("quorum-register/local-timestamp")
    assert run.experiment.expect.violates == ["linearizable"]
    assert summary_of(run).diagram.steps[-1].text.startswith("durability: ")


def test_the_steps_of_run_include_the_violation_of_a_correct_pattern(simulated):
    assert re.search(r"! aborts(.|\n)*! commits", first_screen_of(simulated("two-phase-commit/heuristic-abort")))


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("render", [report_of, first_screen_of])
def test_a_long_report_ends_with_its_verdict_and_damage(simulated, render):
    last_line = render(simulated("outbox/not-idempotent")).splitlines()[-1]
    assert re.fullmatch(r"✗ FAIL  outbox-not-idempotent .* 1 of 1 transfers applied twice", last_line)


@pytest.mark.thorough
def test_no_step_of_another_transaction_stands_between_those_of_the_one_that_is_told(simulated):
    loss = '{ kind = "loss", message = "confirm", to = "n3", at = "100ms", duration = "800ms" }'
    run = simulated(experiment('pattern = "tcc"', loss, more="workload.rate = 200"))
    summary = summary_of(run)
    first_ns, last_ns = summary.diagram.key_steps[0].time_ns, summary.diagram.key_steps[-1].time_ns
    others = [fact.text for fact in summary.facts if fact.transaction and first_ns < fact.time_ns < last_ns]
    assert others, "some transfer lacks money meanwhile"
    assert {line.text for line in summary.outline.lines}.isdisjoint(others)
    assert summary.consistency.value.startswith("no partial commit")


@pytest.mark.thorough
def test_a_node_that_is_down_when_its_pause_ends_does_not_resume(simulated):
    pause = '{ kind = "pause", target = "n2", at = "200ms", duration = "300ms" }'
    crash = '{ kind = "crash", target = "n2", at = "400ms", duration = "400ms" }'
    summary = summary_of(simulated(experiment('pattern = "quorum-register"', pause, crash, more="workload.rate = 10")))
    assert [fact.text for fact in summary.facts if fact.nodes] == ["n2 is paused", "n2 crashes", "n2 restarts"]
    assert not any("resume" in getattr(step, "text", "") for step in summary.diagram.steps)


def test_a_restart_in_the_instant_of_its_crash_is_drawn_between_the_steps_of_the_two_processes(simulated):
    crash = f'{{ {AFTER_COMMIT}, restart_after = "0s" }}'
    run = simulated(experiment('pattern = "two-phase-commit", broken = "log-after-send"', crash, more=TWO_TRANSFERS))
    assert re.search(r"(?s)─ commit ─.*✗ crash.*● restart.*─ recover ─", report_of(run))


def test_a_stall_that_outlasts_the_faults_ends_when_its_task_resumes(simulated):
    stall = (
        '{ kind = "stall", duration = "1s", when = { failpoint = "resource-manager.rpc.update_ok:post", node = "n2" } }'
    )
    summary = summary_of(simulated(experiment('pattern = "two-phase-commit"', stall, more=TWO_TRANSFERS)))
    start, end = (fact for fact in summary.facts if "stall" in fact.text)
    assert end.time_ns - start.time_ns == 1_000_000_000


def test_a_rejected_command_is_on_the_first_screen_with_its_reason(simulated):
    promote = '{ kind = "operator", command = "promote", target = "n1", at = "500ms" }'
    run = simulated(experiment('pattern = "primary-backup"', promote, more="workload.rate = 10"))
    assert 'n1 rejected the command "promote" at 0.500 s, because it is not the backup' in first_screen_of(run)


@pytest.mark.thorough
def test_a_partial_commit_that_was_visible_for_a_while_is_ruled_out_only_at_the_end(simulated):
    run = simulated(experiment('pattern = "outbox"', more=TWO_TRANSFERS))
    assert summary_of(run).consistency.value.startswith("no partial commit at the end")


def test_a_field_without_a_caption_is_put_into_words():
    assert words_for("renewed", {"at_most": 0.393481539999999}, caption=None) == "renewed, at most 0.393"


def test_only_checks_that_cite_the_same_incident_share_an_entry(store):
    def finding(event, transfer=None):
        incident = {"kind": "transfer", "id": transfer} if transfer else None
        return {"result": "fail", "why": "Wrong.", "incident": incident, "evidence": [{"text": "", "events": [event]}]}

    checks = {
        "first": finding("n1/0/1", "c1-1"),
        "same-transfer": finding("n1/0/2", "c1-1"),
        "same-event": finding("n1/0/1"),
        "other-transfer": finding("n1/0/1", "c1-2"),
        "other-event": finding("n1/0/3"),
    }
    run = store(RunBuilder().call(0, 5), {"verdict": "fail", "checks": checks})
    groups = {group.name: group.others for group in check_groups(run)}
    assert groups == {"first": ["same-transfer", "same-event"], "other-transfer": [], "other-event": []}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("verdict", "ending"),
    [
        (None, "the run ended without a verdict"),
        ({"verdict": "unknown"}, "the run was inconclusive"),
        ({"verdict": "pass", "checks": {"a": {"result": "pass"}, "b": {"result": "pass"}}}, "all 2 checks passed"),
    ],
)
def test_every_verdict_has_a_sentence_that_omits_faults_without_effect(store, verdict, ending):
    builder = RunBuilder().call(0, 5).fault(100, 200, "pause", touched=0)
    assert summary_of(store(builder, verdict)).sentence == f"No fault had an effect, and {ending}."


@pytest.mark.parametrize("kind", FAULTS)
def test_every_kind_of_fault_can_be_told_in_the_past_tense(kind):
    fault_class = load(FAULTS[kind])
    keys = tomllib.loads(f'fault = {{ kind = "{kind}", {fault_class.example} }}')["fault"]
    row = FaultRow(time=0, occurrence=0, name="x", fault=fault_class(**keys), phase="applied", targets=["n1"])
    assert "was injected" not in past_fault_clause(row, ["n1", "n2"], {}), "add its verb to PAST_TENSE"


@pytest.mark.parametrize(
    ("crashed", "touched", "opening"),
    [
        ("n1 n1 n1 n1", 0, "n1 crashed 4 times,"),
        ("n1 n1 n1 n1", 1, "Amid other faults (loss), n1 crashed 4 times,"),
        ("n1 n2 n1 n2", 0, "4 faults were injected (crash; the whole run had 5),"),
        ("n1 n2 n1 n2", 1, "5 faults were injected (crash, loss),"),
    ],
)
def test_some_of_many_faults_are_never_told_as_all_that_were_injected(store, crashed, touched, opening):
    builder = RunBuilder().call(0, 5).fault(10, 20, "loss", touched=touched)
    for number, node in enumerate(crashed.split(), start=1):
        builder.fault(100 * number, 100 * number + 50, "crash", targets=[node], touched=1)
    assert summary_of(store(builder, {"verdict": "pass"})).sentence.startswith(opening)
