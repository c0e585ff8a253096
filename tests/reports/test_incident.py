"""A report tells one incident once, and begins with a sentence that claims only what the run has shown."""

import io
import re
import tomllib

import pytest
from rich.console import Console

from chaosctl.faults import FAULTS
from chaosctl.faults.row import FaultRow
from chaosctl.reports.summary.incidents import check_groups
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.terminal import full
from chaosctl.reports.wording.fault_text import past_fault_clause
from chaosctl.support.registry import load
from tests.analysis.metrics.run_builder import RunBuilder


def report_of(run, *, show_all=False):
    file = io.StringIO()
    full.render(run, Console(file=file, width=100), show_all=show_all)
    return file.getvalue()


@pytest.mark.thorough
def test_a_duplicate_delivery_is_told_once(simulated):
    run = simulated("outbox/no-dedup")
    text = report_of(run)
    order = ["n2 crashed before sending delivered, so n1 retried", "✗ consistency", "How it failed", "Checks:", "Next"]
    assert sorted(order, key=text.index) == order
    assert len(text.splitlines()) <= 55
    assert re.search(r"a1 on n2 +100 +110 +120 +✗ \+10", text), "the file transfers 10 to an account with 100"
    for name in run.verdict.violated:
        assert len(re.findall(rf" {name}\b", text)) == 1
        assert f"\n✗ {name}" in report_of(run, show_all=True)


@pytest.mark.thorough
def test_faults_of_which_none_is_the_proven_cause_are_followed_by_then(simulated):
    """The variant forgets its promise in the crash. The losses only steer the two proposers."""
    sentence = summary_of(simulated("paxos/promise-unsynced")).sentence
    assert ", and then " in sentence
    assert ", so " not in sentence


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
