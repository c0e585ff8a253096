"""The request of a trial as a sequence diagram, and the page of an exploration. Times are in milliseconds."""

from chaosctl.applications.records.encoding import to_plain
from chaosctl.applications.records.exploration import (
    EXPLORATION_FILE,
    ApplicationExploration,
    Finding,
    LoggedTrace,
    Statement,
    TriedRequest,
)
from chaosctl.applications.records.flow import trial_flow
from chaosctl.applications.records.trials import StackFrame
from chaosctl.recording.files.folder import write_json
from chaosctl.reports.html import page
from chaosctl.reports.sequence.request import diagram_of_request
from tests.applications.oracle.recordings import RACE, RESET, table_of, trial_with
from tests.logs import renew_digests
from tests.reports.samples import HOSTILE_TEXT
from tests.reports.shop_runs import paid_twice, shop


def add_trial(run, messages, **fields):
    trial = to_plain(
        trial_with(
            **{"name": "f", "fault": table_of(RESET, "order"), "key": "A"} | fields,
            messages=[row.id for row in messages],
        )
    )
    return run.event(900, "runner", "trial_ended", role="runner", trial=trial)


def test_a_race_has_a_lifeline_per_request_and_folds_the_reads_that_do_not_matter():
    run = shop()
    for at_ms, label in enumerate(
        [*(f"SELECT other_table_{n}" for n in range(9)), "SELECT stock", "UPDATE stock"], 110
    ):
        run.message(at_ms, "api", "db", type=label, connection=1, exchange=1)
    run.fault(120, 121, "delay")
    run.message(190, "", "", "delivered", id=run.messages[-1].id, faults=[0])
    run.message(150, "api", "db", type="UPDATE stock", connection=2, exchange=1)
    run.message(185, "api", "db", type="COMMIT", commits=True, connection=2, exchange=1)
    second_messages = [row.id for row in run.messages[-2:]]
    run.message(195, "api", "db", type="COMMIT", commits=True, connection=1, exchange=1)
    add_trial(run, run.messages, second_messages=second_messages, fault=table_of(RACE, "order"))

    steps = [row.step for row in diagram_of_request(trial_flow(run.recording, 0, ["stock"])).rows()]
    assert [f"{step.senders[0]}: {step.text}" for step in steps] == [
        "client: order",
        "first: 9 reads",
        "first: SELECT stock",
        "first: UPDATE stock (held)",
        "second: UPDATE stock",
        "second: COMMIT",
        "first: COMMIT",
    ]


def test_page_of_an_exploration_has_its_own_verdict_and_a_diagram_per_finding(store):
    recording = paid_twice()
    run = store(add_trial(recording, recording.messages), {"verdict": "pass"})
    texts = dict.fromkeys(("title", "kind", "cause", "file"), HOSTILE_TEXT)
    lists = {name: [HOSTILE_TEXT] * 2 for name in ("requests", "faults", "details", "subjects")}
    lists["statements"] = [Statement(*[HOSTILE_TEXT] * 4, rank=0)]
    frame = StackFrame(HOSTILE_TEXT, 1, HOSTILE_TEXT, HOSTILE_TEXT)
    lists["stacks"] = [LoggedTrace(HOSTILE_TEXT, HOSTILE_TEXT, (frame,), HOSTILE_TEXT)]
    exploration = ApplicationExploration(
        **dict.fromkeys(("experiment", "folder", "why"), HOSTILE_TEXT),
        **dict.fromkeys(("workers", "planned", "tried", "first_finding_s", "search_s", "wall_s"), 2),
        verdict="fail",
        expected="pass",
        exit_code=1,
        is_interrupted=False,
        requests=[TriedRequest(name=HOSTILE_TEXT, faults=2)],
        findings=[
            Finding(verdict="fail", rows=[(HOSTILE_TEXT,) * 3] * 2, trial=0, keys=[HOSTILE_TEXT], **texts, **lists)
        ]
        * 2,
        accepted=[HOSTILE_TEXT],
        remarks=[HOSTILE_TEXT],
        gaps=[HOSTILE_TEXT],
        not_tested=[HOSTILE_TEXT],
        not_compared={HOSTILE_TEXT: [HOSTILE_TEXT]},
    )
    write_json(run.folder / EXPLORATION_FILE, exploration)
    renew_digests(run.folder)

    html = page.render(run)

    assert html.count('class="stepper"') == 2
    assert not any(text in html for text in ("PASS", "\x1b"))
    assert html.count("<script>") == 1  # The page's own.
