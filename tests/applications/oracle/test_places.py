"""A finding says where to look: at statements and frames."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from chaosctl.applications.records.flow import trial_flow
from chaosctl.applications.records.trials import Answer, StackFrame, Stacks, StackTrace, Trial
from chaosctl.reports.sequence.request import diagram_of_request
from tests.analysis.metrics.run_builder import RunBuilder
from tests.applications.oracle.judging import explore
from tests.applications.oracle.recordings import (
    AT_COMMIT,
    CONFLICT,
    ERROR,
    OK,
    PAY,
    RESET,
    app,
    message,
    new,
    table_of,
)

TABLES = ["orders", "payments", "feed"]
ROWS = [new(table, total=5) for table in TABLES]
USUAL = [message(label=f"INSERT {table}", writes=[table], commits=True) for table in TABLES]
SHOP = app(ROWS, request={"messages": USUAL}).twice(ROWS, OK, CONFLICT)


class Traffic:
    """The messages of one trial."""

    def __init__(self, **placement):
        self.run = RunBuilder(workload="application", placement={"api": ("api",), "db": ("db",), **placement})
        self.send("c0", "api", PAY)

    def send(self, source, dest, label, *, is_reset=False, **fields):
        at_ms = 100 + len(self.run.messages)
        self.run.message(at_ms, source, dest, type=label, **fields)
        if is_reset:
            self.run.fault(at_ms, at_ms, "reset")
            self.run.message(at_ms, "", "", "dropped", id=self.run.messages[-1].id, faults=[0])
        return self

    def call(self, label, reset="", answer="answer to", *, commits=True):
        self.send("api", "db", label, is_reset=reset == "call", sql=f"{label} (?)", connection=1, commits=commits)
        if answer:
            self.send("db", "api", f"{answer} {label}", is_reset=reset == "answer", is_answer=True, connection=1)
        return self

    def trial(self, *answers, **fields):
        run = SHOP.fault(ROWS[:1], *answers, messages=[row.id for row in self.run.messages], **fields)
        recording = replace(self.run.recording, events=run.recording().events)
        return SimpleNamespace(trials=run.trials, recording=lambda: recording)

    def steps(self, *answers, **fields):
        flow = trial_flow(self.trial(*answers, **fields).recording(), 0, ["payments"])
        return [row.step for row in diagram_of_request(flow).rows()]


@pytest.mark.parametrize(
    ("reset", "answer", "note"),
    [
        ("call", "", "fault here, did not arrive"),
        ("answer", "answer to", "fault at its response, durable"),
        ("", "error answer to", "failed"),
        ("", "", "may be durable"),
    ],
)
def test_a_commit_has_lasted_only_if_the_server_said_so(reset, answer, note):
    (finding,) = explore(Traffic().call("INSERT orders").call("INSERT payments", reset, answer).trial(ERROR)).findings
    assert [(each.text, each.note) for each in finding.statements] == [
        ("INSERT orders (?)", "durable"),
        ("INSERT payments (?)", note),
        ("INSERT feed", "never sent"),
    ]


def test_no_number_of_writes_hides_the_deciding_commit():
    traffic = Traffic().call("COMMIT (INSERT orders)")
    for number in range(100):
        traffic.call(f"INSERT payments {number}", commits=False)
    traffic.call("UPDATE feed", "call", "", commits=False)
    assert {"COMMIT (INSERT orders)", "UPDATE feed (connection reset)"} <= {step.text for step in traffic.steps(ERROR)}
    assert explore(traffic.trial(ERROR)).findings[0].statements[0].text.startswith("COMMIT")


@pytest.mark.parametrize("node", ["mail", "mail-1"])
def test_a_call_to_a_wrong_stub_is_deciding_whatever_its_node_is_called(node):
    traffic = Traffic(mail=(node,)).send("api", node, "POST /send", connection=1, commits=True)
    flow = trial_flow(traffic.trial(ERROR).recording(), 0, ["mail"])
    assert flow.steps[-1].is_deciding


def test_equal_retries_share_a_row_and_a_refusal_with_status_200_is_not_ok():
    traffic = Traffic().call("INSERT orders", "answer").send("api", "c0", "error", is_answer=True)
    for _ in range(6):
        traffic.send("c0", "api", PAY).send("api", "c0", "pay_ok", is_answer=True)
    assert [step.text for step in traffic.steps(ERROR, *[Answer(status="200", shape="form")] * 6)][3:] == [
        "500",
        f"{PAY} (again)",
        "200, not the usual answer",
        "5 more retries with the same result",
    ]


def test_a_server_keeps_its_name_if_a_race_holds_its_answer():
    traffic = Traffic().call("SELECT orders", "answer").call("INSERT orders")
    steps = traffic.steps(second_messages=[row.id for row in traffic.run.messages[-2:]])
    assert (steps[-1].senders, steps[-1].receivers) == (("second",), ("db",))


def test_a_trace_of_the_retry_adds_its_lines_without_the_callers_that_are_known():
    first, retry = (StackTrace("api", "Error", (StackFrame("/app.py", n), StackFrame("/app.py", 9))) for n in (1, 2))
    (finding,) = explore(SHOP.fault(ROWS[:1], ERROR, stacks=Stacks(first_attempt=[first], retries=[retry]))).findings
    assert [[frame.line for frame in trace.frames] for trace in finding.stacks] == [[1, 9], [2]]


def race_with_reset(frame, service="api", **changes):
    fault = table_of(RESET | {"when": AT_COMMIT} | changes)
    reset = Trial(name="reset", fault=fault, stacks=Stacks(first_attempt=[StackTrace(service, "Error", (frame,))]))
    return explore(replace(SHOP.race(ROWS * 2), other_events=[("reset_tried", {"trial": reset})]))


@pytest.mark.parametrize("other", [{}, {"service": "worker"}, {"request": "GET /"}, {"when": AT_COMMIT | {"nth": 2}}])
def test_a_race_takes_its_frames_only_from_a_reset_at_the_same_message(other):
    (finding,) = race_with_reset(StackFrame("/app.py", 2), **other).findings
    assert [(trace.error, trace.frames[0].line) for trace in finding.stacks] == ([] if other else [("", 2)])
