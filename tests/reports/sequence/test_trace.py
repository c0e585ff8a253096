"""The report of a shrunk run has a trace, which shows the step and the field in which the bug is."""

import re
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from chaosctl.analysis.facts.run.row_order import body_of
from chaosctl.cli.app import app
from chaosctl.recording.files.stored_run import StoredGenerated, read_run
from chaosctl.reports.screen.clients import requests_clause
from chaosctl.reports.sequence.diagram import Diagram, Lifeline
from chaosctl.reports.sequence.named_values import with_named_values
from chaosctl.reports.sequence.of_run import trace_of
from chaosctl.reports.sequence.steps import Arrow, Note
from chaosctl.reports.sequence.text import trace_lines
from chaosctl.reports.sequence.trace import CAPTION, MAX_ROWS
from chaosctl.reports.wording.symbols import UNICODE
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.shrink import Budget, shrink
from tests.conftest import EXPERIMENTS, plan_of, text_of
from tests.mutants.mutant import installed
from tests.mutants.table import MUTANTS
from tests.reports.printed import unwrapped

TOO_LONG_TO_TRACE = ["raft-election/vote-counter"]  # Its recovery waits for election timeouts of up to 20 s.
BROKEN = [name for name in EXPERIMENTS if "\nbroken = " in text_of(name) and name not in TOO_LONG_TO_TRACE]

chaosctl = partial(CliRunner().invoke, app)


def as_shrunk(run):
    return replace(run, experiment=replace(run.experiment, generated=StoredGenerated(is_shrunk=True)))


@pytest.mark.thorough
def test_a_vote_for_a_stale_log_is_shown_with_that_log():
    [mutant] = [each for each in MUTANTS if str(each) == "raft.no-log-check"]
    with installed(mutant):
        plan = plan_of(mutant.text, seed=1, overrides=[*mutant.overrides, "generated.is_shrunk=true"])
        run = read_run(run_in_simulation(plan, Path("results")).folder)
    cited = {piece.events[0] for piece in run.verdict.checks["leader-completeness"].evidence if piece.events}
    victory = [row for row in run.recording.events if row.id in cited][-1]
    term, last_term, last = (victory.fields[key] for key in ("term", "last_term", "last"))

    text = "\n".join(step.text for step in trace_of(run).steps)
    request = text.index(f"request_vote term={term} last_log_index={last} last_log_term={last_term}")
    assert f"vote term={term} granted=yes" in text[request:]


def traced(text):
    plan = plan_of(f'name = "traced"\n{text}', seed=1, overrides=["generated.is_shrunk=true"])
    return trace_of(read_run(run_in_simulation(plan, Path("results")).folder)).steps


@pytest.mark.thorough
def test_a_trace_has_what_led_to_the_evidence_and_no_step_that_cannot_have():
    steps = traced("""
    duration = "500ms"
    workload.script = [{ at = "100ms", node = "n1", f = "propose", value = 7 }]
    system = { pattern = "paxos", broken = "no-accept-quorum" }
    """)
    text = "\n".join(step.text for step in steps)
    assert text.index("prepare ballot=1.n1") < text.index("promise ballot=1.n1") < text.index("accept ballot=1.n1")
    # n1 takes its value for chosen before the other nodes get the proposal, so their steps with it have no influence.
    assert [step.lifelines for step in steps if step.text.startswith("accepts")] == [("n1",)]


@pytest.mark.thorough
def test_of_equal_rounds_a_trace_has_the_one_on_which_the_violation_relies():
    steps = traced("""
    duration = "2s"
    workload.script = [{ at = "1.9s", node = "n1", f = "work" }]
    system = { pattern = "lease", broken = "from-receipt" }
    disk.sync = "10ms"
    faults = [{ kind = "pause", target = "n1", at = "991ms", duration = "800ms" }]
    """)
    pause_ns = next(step.time_ns for step in steps if step.text.startswith("pause"))
    renewals_ns = [step.time_ns for step in steps if step.text.startswith("renewed") and step.time_ns < pause_ns]
    assert len(renewals_ns) == 1
    assert renewals_ns[0] > 0.8 * pause_ns


@pytest.mark.thorough
@pytest.mark.parametrize(("latency", "remarks"), [("1ms", {"replicate_ok"}), ("15ms", set())])
def test_a_heartbeat_shares_its_row_only_with_a_prompt_response(latency, remarks):
    steps = traced(f"""
    duration = "1s"
    network.latency = "{latency}"
    workload.script = [{{ at = "450ms", node = "n1", f = "write", value = [1, 31] }}]
    system = {{ pattern = "primary-backup", broken = "no-catch-up" }}
    faults = [
        {{ kind = "operator", at = "100ms", target = "n2", command = "promote" }},
        {{ kind = "partition", at = "250ms", duration = "350ms", groups = [["n2"], ["rest"]] }},
        {{ kind = "operator", at = "300ms", target = "n1", command = "promote" }},
        {{ kind = "operator", at = "800ms", target = "n2", command = "promote" }},
    ]
    """)
    heartbeats = [step for step in steps if step.text.startswith("replicate ")]
    assert heartbeats
    assert {step.remark for step in heartbeats} & {"replicate_ok"} == remarks


def test_a_row_has_one_instant_of_the_same_nodes_and_at_most_one_arrow_and_evidence_stands_alone():
    note = partial(Note, time_ns=0, lifelines=("n1",))
    arrow = partial(Arrow, time_ns=0, senders=("n1",), receivers=("n2",))
    steps = [
        note(text="decides"),
        arrow(label="commit"),
        arrow(label="prepare"),
        note(text="forgets", is_evidence=True),
        note(text="ends"),
        note(text="waits", lifelines=("n2",)),
        note(text="aborts", lifelines=("n2",), time_ns=1),
    ]
    trace = Diagram([Lifeline("n1"), Lifeline("n2")], steps, caption="", is_whole=True)
    _heading, *lines = trace_lines(trace, UNICODE, 80)
    rows = [" ".join(re.findall(r"^!|►|[a-z]{2,}", line)) for line in lines]
    assert rows == ["► decides commit", "► prepare", "! forgets", "ends", "waits", "aborts"]


def test_a_name_stands_for_exactly_one_value_and_is_defined_before_its_use():
    read, write = "{client=c2 number=1 f=read key=5}", "{client=c3 number=1 f=write key=6}"
    texts = [f"a={read} b={write}", f"entries=[{{term=2 command={read}}}]", f"{{term=2 command={read}}} }} {{", write]
    named = [step.text for step in with_named_values([Note(time_ns=0, text=text) for text in texts])]
    assert named == [f"a=$1{read} b=$2{write}", "entries=[$3{term=2 command=$1}]", "$3 } {", "$2"]


@pytest.mark.thorough
def test_the_audits_show_exactly_the_accounts_that_have_changed():
    steps = traced("""
    duration = "1s"
    workload.script = [{ at = "200ms", node = "n1", f = "transfer", value = { from = "a2", to = "a1", amount = 5 } }]
    system = { pattern = "outbox", broken = "not-idempotent", options = { balance = 30 } }
    faults = [{ kind = "duplicate", message = "deliver", at = "100ms", duration = "500ms" }]
    """)
    audits = " ".join(step.text for step in steps if "audit_ok" in step.text)
    assert sorted(re.findall(r"(a\d+)=(\d+)->(\d+)", audits)) == [("a1", "30", "40"), ("a2", "30", "25")]
    assert "a0" not in audits


@pytest.mark.thorough
def test_shrink_ends_with_a_trace_without_the_work_for_the_healthy_load():
    output = chaosctl(["shrink", str(EXPERIMENTS["tcc/accepts-late-try"])]).output
    trace, caption, _ = unwrapped(output[output.index("chaosctl report") :]).partition(CAPTION)
    assert caption
    assert trace.index(": cancel gid=") < trace.index("the handler resumes") < trace.rindex("completes Try")
    assert len({word for word in trace.split() if word.startswith("gid=")}) == 1


@pytest.mark.conformance
def test_the_size_of_a_shrunk_run_is_the_number_of_requests_that_its_screen_counts():
    text = """
    name = "late"
    duration = "1.4s"
    system = { pattern = "quorum-register", broken = "local-timestamp" }
    generated = { drawn_faults = true, is_shrunk = true }
    [[faults]]
    kind = "crash"
    when = { failpoint = "replica.reply.update_ok:pre", node = "n1" }
    restart_after = "1.3s"
    """
    plan = plan_of(text, seed=0)
    run = read_run(run_in_simulation(plan, Path("results")).folder)
    size, _ = shrink(plan.experiment, 0, Budget(runs=1)).sizes
    assert f" of {size['operations']} requests" in requests_clause(run)


@pytest.mark.thorough
@pytest.mark.rows(ci=2)
@pytest.mark.parametrize("name", BROKEN)
def test_each_arrow_was_sent_with_its_numbers_and_in_that_order(shipped):
    run = as_shrunk(shipped)
    trace = trace_of(run)
    assert trace is not None, "each of these experiments is short, and fails a check"
    assert sum(isinstance(step, Arrow) for step in trace.steps) <= 2 * MAX_ROWS + 1
    times_ns = [step.time_ns for step in trace.steps]
    assert times_ns == sorted(times_ns)

    sent = [row for row in run.recording.messages() if row.status == "sent"]
    for step in trace.steps:
        # The second arrow of a late message stands at its arrival, and has the time of sending in its remark.
        if isinstance(step, Arrow) and "client" not in step.lifelines and not re.search(r"\d s", step.remark):
            for sender in step.senders:
                instants = {(sender, step.time_ns), *step.joined_ns}
                rows = [row for row in sent if row.process == sender and (sender, row.time) in instants]
                assert any(_words_of(row) <= set(step.label.split()) for row in rows), step


def _words_of(row):
    numbers = {key: value for key, value in body_of(row).items() if type(value) is int}
    keys = numbers.keys() - {"msg_id", "in_reply_to", "client_msg_id", "code"}
    return {row.type, *(f"{key}={numbers[key]}" for key in keys)}


@pytest.mark.conformance
def test_a_loss_by_design_is_no_regression_test():
    text = """
    duration = "500ms"
    workload.script = [  # Their Lamport clocks are equal, so the higher node wins with the older write.
        { at = "150ms", node = "n2", f = "write", value = [0, 1] },
        { at = "200ms", node = "n1", f = "write", value = [0, 2] },
    ]
    system = { pattern = "eventual", options = { r = 1, w = 1 } }
    faults = [{ kind = "partition", groups = [["n1"], ["rest"]], at = "100ms", duration = "200ms" }]
    """
    result = shrink(plan_of(f'name = "conflict"\n{text}').experiment, 1, Budget())
    assert "durability" in result.violated
    assert not result.is_regression_test
