"""Tables and columns that may be bookkeeping make one question, and each of its two printed lines settles it."""

import json
import tomllib
from dataclasses import replace

import pytest

from chaosctl.applications.oracle.run_check import Changes
from chaosctl.applications.records.trials import Answer, ReferenceRun
from chaosctl.applications.reports.findings_text import lines_to_copy
from tests.applications.oracle.recordings import (
    CONFLICT,
    ERROR,
    HOLD,
    OK,
    PAY,
    RACE,
    RESET,
    app,
    changed,
    gone,
    message,
    new,
)
from tests.applications.oracle.test_exploration import explore
from tests.applications.oracle.test_undone import CHARGE, REFUND, ROOM, at, saga, staged, trip

USUAL = {"tries": 1, "worker": "ann", "meta": {"price": 5, "errors": []}}


def booked(status="booked", **columns):
    return trip(status, "started", **USUAL | columns)


def audit(action="book"):
    return at(4, new("audit", action=action))


def answers(finding):
    """Return the two printed lines as values of `[expect]`: first `ignore`, and then `matters`."""
    return [tomllib.loads(line) for heading, line in lines_to_copy(finding) if heading.endswith("[expect]")]


def verdicts_after(run, question):
    """Return the verdict after each answer, for a search that has repeated its trials."""
    return [explore(run, again=run, expect=expect).verdict for expect in answers(question)]


SHOP = saga([booked(), ROOM])
RETRIES = {
    "trips.tries": {"tries": 3},
    "trips.worker": {"worker": "ben"},
    "trips.error": {"error": "timed out"},
    "trips.meta.errors": {"meta": {"price": 5, "errors": [{"text": "reset"}]}},
}
ALL_AT_ONCE = {name: value for columns in RETRIES.values() for name, value in columns.items()}


@pytest.mark.parametrize("aborted", [[], [booked("failed")], [booked("failed", **ALL_AT_ONCE)]])
@pytest.mark.parametrize("trials", [RETRIES.values(), [ALL_AT_ONCE]])
def test_all_columns_of_a_search_are_one_question_that_one_line_answers(trials, aborted):
    run = SHOP
    for columns in trials:
        run = run.fault([*aborted, booked(**columns), ROOM], ERROR, OK)
    (question,) = explore(run).findings
    assert (question.verdict, question.ignore) == ("unknown", sorted(RETRIES))
    assert {("trips.tries", "3", "1"), ("trips.error", '"timed out"', "NULL")} < set(question.rows)
    assert verdicts_after(run, question) == ["pass", "fail"]


def test_the_line_keeps_what_is_ignored_already():
    (question,) = explore(SHOP.fault([booked(tries=2), ROOM]), expect={"ignore": ["logs"]}).findings
    assert question.ignore == ["logs", "trips.tries"]


def test_only_a_long_hold_makes_a_number_in_a_race_a_question():
    run, rows = SHOP.twice([booked(), ROOM], OK, CONFLICT), [booked(tries=2), ROOM]
    assert run.race(rows, OK, CONFLICT).verdict() == "race: trips"
    held = run.fault(rows, OK, CONFLICT, fault=RACE | {"until": "lock-expiry"})
    assert held.verdict() == "bookkeeping?: trips"
    assert run.race(rows, OK, CONFLICT, timed_out_call="POST /rooms").verdict() == "bookkeeping?: trips"


def test_a_race_is_not_blamed_for_a_name_that_each_restart_changes():
    restarted = ReferenceRun(requests=[PAY], answers=[OK], changes=[booked(worker="cy"), ROOM], begins_series=True)
    run = SHOP.twice([booked(), ROOM], OK, CONFLICT)
    run = replace(run, reference_runs=(*run.reference_runs, restarted))
    assert run.race([booked(worker="ben"), ROOM], OK, CONFLICT).verdict() == "bookkeeping?: trips"
    again = ReferenceRun(requests=[PAY], answers=[OK], changes=[booked(worker="dee"), ROOM])
    run = replace(run, reference_runs=(*run.reference_runs, again))
    assert run.race([booked(worker="ben"), ROOM], OK, CONFLICT).verdict() == "pass"
    assert run.race([booked(worker="ben", tries=2), ROOM], OK, CONFLICT).verdict() == "race: trips"


CERTAIN = {
    "an unfinished status": SHOP.fault([booked("started", tries=2), ROOM]),
    "an unknown status": SHOP.fault([booked("undoing", tries=2), ROOM]),
    "an unfinished number": saga([at(1, new("jobs", state=1), state=[0.0])]).fault([new("jobs", state=0)]),
    "a missing result": saga([at(1, new("jobs", n=1, url="a"), url=[None])]).fault([new("jobs", n=2)]),
    "a shared balance": SHOP.fault([booked(tries=2), changed("hotels", free=(9, 7))]),
    "that balance in a new row too": saga([ROOM, new("hotels", free=1)]).fault(
        [changed("hotels", free=(9, 7)), new("hotels", free=2)]
    ),
    "a failed assertion": SHOP.fault([booked(tries=2), ROOM], failure_output=["assert 2 == 1"]),
    "a second row": SHOP.fault([booked(tries=2), booked(tries=2), ROOM]),
    "a second call": saga([booked(), CHARGE]).fault([booked(tries=2), CHARGE, CHARGE]),
}


@pytest.mark.parametrize("run", CERTAIN.values(), ids=CERTAIN)
def test_a_retry_counter_hides_no_certain_bug(run):
    assert not run.judgement().symptom.doubt


USUAL_ROWS = [booked(), ROOM, audit()]
AUDITED = saga(USUAL_ROWS).twice(USUAL_ROWS, OK, CONFLICT).never_reading("audit", "payments")
MORE_AUDIT, OTHER_WORKER = [*USUAL_ROWS, audit()], [booked(worker="ben"), ROOM, audit()]


def later(rows):
    return ReferenceRun(requests=[PAY], answers=[OK], changes=rows)


KINDS_OF_TRIAL = {
    "fault": AUDITED.fault,
    "retry": lambda rows: AUDITED.fault(rows, ERROR, OK),
    "hold": lambda rows: AUDITED.fault(rows, fault=HOLD),
    "plain race": lambda rows: AUDITED.race(rows, OK, CONFLICT),
    "later request": lambda rows: AUDITED.fault(USUAL_ROWS, later_run=later(rows)),
    "burst": lambda rows: AUDITED.fault([], ERROR, fault=RESET | {"burst": 25}, later_run=later(rows)),
}


@pytest.mark.parametrize("trial", KINDS_OF_TRIAL.values(), ids=KINDS_OF_TRIAL)
@pytest.mark.parametrize(("rows", "name"), [(MORE_AUDIT, "audit"), (OTHER_WORKER, "trips.worker")])
def test_every_kind_of_trial_asks_and_each_answer_decides(trial, rows, name):
    run = trial(rows)
    (question,) = explore(run, again=run).findings
    assert (question.verdict, answers(question)) == ("unknown", [{"ignore": [name]}, {"matters": [name]}])
    assert verdicts_after(run, question) == ["pass", "fail"]


def test_all_tables_and_columns_are_one_question_and_each_name_alone_can_fail():
    run = (
        AUDITED.fault(MORE_AUDIT)
        .fault([booked(tries=2), ROOM, audit(), audit("retry")])
        .fault([booked("failed"), audit(), *USUAL_ROWS], ERROR, OK)
        .fault(OTHER_WORKER)
        .race(MORE_AUDIT, OK, CONFLICT)
    )
    result = explore(run)
    (question,) = result.findings
    assert question.ignore == question.matters == ["audit", "trips.tries", "trips.worker"]
    assert result.endings == {"done": 0, "undone": 0, "neither": 0, "unclear": 5}
    for name in question.matters:
        expect = {"matters": [name], "ignore": [each for each in question.ignore if each != name]}
        findings = explore(run, again=run, expect=expect).findings
        assert {(each.verdict, *each.subjects) for each in findings} == {("fail", name.partition(".")[0])}


def test_a_table_that_matters_fails_with_its_harm_and_remedy_but_only_after_a_repetition():
    payment = at(2, new("payments", amount=5))
    run = saga([payment, audit()]).never_reading("audit", "payments").fault([payment, audit()] * 2)
    (finding,) = explore(run, again=run, expect={"matters": ["payments"]}).findings
    assert finding.title.startswith("Acknowledged work is doubled. POST /pay, answered with 200: payments gained 2")
    assert (finding.verdict, answers(finding)) == ("fail", [])
    assert "idempotency key" in finding.remedy
    assert explore(run, expect={"matters": ["payments"]}).verdict == "unknown"


def test_a_table_that_matters_does_not_answer_for_its_columns():
    assert explore(AUDITED.fault(OTHER_WORKER), expect={"matters": ["trips"]}).findings[0].question


def using_audit(**fields):
    run = saga(USUAL_ROWS).never_reading("audit")
    run.warm_up.requests[0].messages.append(message(**fields))
    return run.fault(MORE_AUDIT)


NO_LOG = {
    "it is read": using_audit(reads=["audit"]),
    "it is updated": using_audit(label="INSERT trips, UPDATE audit"),
    "it is polled": app([audit()], polled=["audit"]).never_reading("audit").fault([audit(), audit()]),
    "it loses a row": AUDITED.fault([*MORE_AUDIT, gone("audit", action="book")]),
    "a row is missing": AUDITED.fault([booked(), ROOM]),
    "more is wrong": AUDITED.fault([booked(), changed("hotels", free=(9, 7)), audit(), audit()]),
}


@pytest.mark.parametrize("run", NO_LOG.values(), ids=NO_LOG)
def test_any_other_table_fails_and_no_line_ignores_it(run):
    (finding,) = explore(run, again=run).findings
    assert (finding.verdict, answers(finding)) == ("fail", [])


def test_a_failed_request_is_asked_about_by_the_rows_that_it_has_left():
    run = app([new("orders", n=1), new("payments", amount=5)]).never_reading("orders", "payments")
    (question,) = explore(run.fault([new("orders", n=1)], ERROR)).findings
    assert question.title.endswith("orders gained 1 row. If it fails, it gains no row.")


def test_a_question_that_would_repeat_a_finding_is_not_asked():
    run = AUDITED.fault([booked(), changed("hotels", free=(9, 7)), audit(), audit()]).fault(MORE_AUDIT)
    assert [each.verdict for each in explore(run, again=run).findings] == ["fail"]
    run = run.fault([*OTHER_WORKER, audit()])
    _finding, question = explore(run, again=run).findings
    assert question.ignore == [name for name, *_ in question.rows[1:]] == ["trips.worker"]


def test_a_suspect_is_not_confirmed_by_a_repetition_that_only_raises_a_question():
    run = AUDITED.fault([booked(), changed("hotels", free=(9, 7)), audit()])
    result = explore(run, again=AUDITED.fault(MORE_AUDIT))
    assert result.verdict == "unknown"
    assert "did not happen again" in result.why


def test_a_finding_without_rows_shows_the_rows_in_question():
    (finding,) = explore(AUDITED.race(MORE_AUDIT, OK, Answer(status="200", digest="other"))).findings
    assert "both succeeded" in finding.title
    assert finding.details[0].startswith("audit gained 2 rows.")


def test_of_two_rows_that_swap_a_value_the_order_of_the_inserts_tells_the_column():
    def tasks(first, second):
        return [at(1, new("tasks", part="text", worker=first)), at(1, new("tasks", part="images", worker=second))]

    run = saga(tasks("ann", "ben")).fault(tasks("ben", "ann"))
    (question,) = explore(run).findings
    assert question.matters == ["tasks.worker"]
    assert verdicts_after(run, question) == ["pass", "fail"]


def test_long_rows_show_where_they_differ():
    wide = {f"column_{number}": "the same" for number in range(12)}
    run = app([new("notes", **wide, state="open")]).fault([new("notes", **wide, state="shut")] * 2)
    (line,) = run.judgement().symptom.differences
    assert (line.actual[:15], line.expected[:15]) == ('2 (state "shut"', '1 (state "open"')


@pytest.mark.parametrize("sent", [[Answer(status="201")], [ERROR, Answer(status="201")]])
def test_nobody_says_that_a_request_with_a_success_gave_up(sent):
    run = staged(app([booked(), CHARGE], sent[-1]))
    left = [booked("failed"), CHARGE]
    rows = left + [booked(), CHARGE] * (len(sent) - 1)
    assert "looks aborted" in run.fault(rows, *sent).judgement().symptom.title
    assert "it gave up" in run.fault(left, ERROR).judgement().symptom.title


def test_one_way_to_give_up_is_one_question_whichever_optional_cells_it_has():
    run = saga([booked(), CHARGE])
    for columns in ({}, *RETRIES.values(), ALL_AT_ONCE):
        run = run.fault([booked("failed", **columns), CHARGE, REFUND], ERROR)
    (question,) = explore(run).findings
    assert len(question.keys) == 1
    assert len(explore(run.fault([booked("failed"), REFUND], ERROR)).findings) == 1


def test_the_ignore_line_is_to_be_decided_first_because_it_changes_the_lines_to_accept():
    run = saga([booked(), CHARGE]).fault([booked("failed"), CHARGE, REFUND], ERROR)
    assert "`ignore` line" not in str(explore(run).findings[0].details)
    findings = explore(run.fault([booked(tries=2), CHARGE])).findings
    (abort,) = [each for each in findings if not each.ignore]
    assert "`ignore` line of this report first" in abort.details[-1]


def test_rows_that_only_an_error_adds_join_the_question_about_columns():
    run = (
        SHOP.fault([booked(tries=2), ROOM])
        .fault([booked(), ROOM, new("workers", name="ben")])
        .fault([new("errors", text="reset")], ERROR)
    )
    (question,) = explore(run).findings
    assert [row[0] for row in question.rows[1:]] == ["errors, new rows", "trips.tries", "workers, new rows"]
    assert verdicts_after(run, question) == ["pass", "fail"]
    assert explore(run, expect={"ignore": ["errors", "trips.tries"]}).findings[0].ignore[2:] == ["workers"]


@pytest.mark.parametrize("rows", [[booked(tries=2), ROOM], [booked(), ROOM, new("workers", name="ben")]])
def test_a_single_run_asks_the_same_question_as_a_search(rows):
    run = SHOP.fault(rows)
    (question,) = explore(run).findings
    result = Changes().judge(run.recording())
    assert f"{question.question} If yes, set in [expect]: ignore" in result.why
    assert f"matters = {json.dumps(question.matters)}" in str(result.evidence)


def test_lost_work_gets_the_headline_before_extra_rows():
    shop = saga([audit(), new("parcels", size=1)])
    assert "parcels gained no row" in shop.fault([audit(), audit()]).judgement().symptom.title
    run = shop.never_reading("audit").fault([audit(), audit(), new("parcels", size=1)]).fault([audit()])
    assert "parcels gained no row" in explore(run, again=run).why


def test_a_doubled_amount_gets_the_headline_before_the_rows_that_log_it():
    run = saga([audit(), ROOM]).fault([audit(), audit(), changed("hotels", free=(9, 7))])
    assert "hotels.free fell by 2" in run.judgement().symptom.title


def test_a_wrong_value_gets_the_headline_before_a_log():
    run = saga([audit(), ROOM]).never_reading("audit").fault([audit(), audit(), changed("hotels", free=(9, 12))])
    assert "hotels.free rose by 3" in run.judgement().symptom.title
    run = AUDITED.race([booked(), ROOM], OK, CONFLICT).fault([booked(), audit()])
    assert "hotels.free did not change" in explore(run, again=run).why


def test_a_double_click_may_get_202_only_if_its_work_is_done():
    rows, accepted = [booked(), ROOM], Answer(status="202")
    assert SHOP.twice(rows, OK, OK).race(rows, OK, accepted).verdict() == "pass"
    assert SHOP.twice(rows * 2, OK, OK).race(rows, OK, accepted).verdict() == "other answer?: answers"
