"""Columns that may be bookkeeping make one question, and one printed line settles them or an audit table."""

import tomllib
from dataclasses import replace

import pytest

from chaosctl.applications.oracle.run_check import Changes
from chaosctl.applications.records.trials import Answer, ReferenceRun
from chaosctl.applications.reports.findings_text import lines_to_copy
from tests.applications.oracle.recordings import (
    CONFLICT,
    ERROR,
    OK,
    PAY,
    RACE,
    changed,
    new,
)
from tests.applications.oracle.test_exploration import explore
from tests.applications.oracle.test_undone import CHARGE, REFUND, ROOM, at, saga, trip

USUAL = {"tries": 1, "worker": "ann", "meta": {"price": 5, "errors": []}}


def booked(status="booked", **columns):
    return trip(status, "started", **USUAL | columns)


def audit(action="book"):
    return at(4, new("audit", action=action))


def answered(run, finding):
    """Return the verdict after the user has copied the finding's `ignore` line."""
    (line,) = [line for heading, line in lines_to_copy(finding) if heading.endswith("[expect]")]
    return explore(run, expect=tomllib.loads(line)).verdict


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
    assert answered(run, question) == "pass"


def test_the_line_keeps_what_is_ignored_already():
    (question,) = explore(SHOP.fault([booked(tries=2), ROOM]), expect={"ignore": ["logs"]}).findings
    assert question.ignore == ["logs", "trips.tries"]


def test_only_a_long_hold_makes_a_race_a_question():
    run, rows = SHOP.twice([booked(), ROOM], OK, CONFLICT), [booked(tries=2), ROOM]
    assert run.race(rows, OK, CONFLICT).verdict() == "race: trips"
    held = run.fault(rows, OK, CONFLICT, fault=RACE | {"until": "lock-expiry"})
    assert held.verdict() == "other values?: trips"
    assert run.race(rows, OK, CONFLICT, timed_out_call="POST /rooms").verdict() == "other values?: trips"


def test_a_race_is_not_blamed_for_a_name_that_each_restart_changes():
    restarted = ReferenceRun(requests=[PAY], answers=[OK], changes=[booked(worker="cy"), ROOM], begins_series=True)
    run = SHOP.twice([booked(), ROOM], OK, CONFLICT)
    run = replace(run, reference_runs=(*run.reference_runs, restarted))
    assert run.race([booked(worker="ben"), ROOM], OK, CONFLICT).verdict() == "race: trips"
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


def test_the_line_of_any_finding_about_an_audit_table_settles_all_of_them():
    usual = [booked(), ROOM, audit()]
    run = (
        saga(usual)
        .twice(usual, OK, CONFLICT)
        .fault([*usual, audit()])
        .fault([booked(tries=2), ROOM, audit(), audit("retry")])
        .fault([booked("failed"), audit(), *usual], ERROR, OK)
        .fault([booked(worker="ben"), ROOM, audit()])
        .race([*usual, audit()], OK, CONFLICT)
    )
    findings = [each for each in explore(run).findings if "audit" in each.subjects]
    assert len(findings) > 2
    for finding in findings:
        assert finding.ignore == ["audit", "trips.tries", "trips.worker"]
        assert answered(run, finding) == "pass"


def test_no_line_is_offered_if_more_than_the_extra_rows_is_wrong():
    (finding,) = explore(saga([ROOM, audit()]).fault([changed("hotels", free=(9, 7)), audit(), audit()])).findings
    assert not finding.ignore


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
    assert answered(run, question) == "pass"
    assert explore(run, expect={"ignore": ["errors", "trips.tries"]}).findings[0].ignore[2:] == ["workers"]


@pytest.mark.parametrize("rows", [[booked(tries=2), ROOM], [booked(), ROOM, new("workers", name="ben")]])
def test_a_single_run_asks_the_same_question_as_a_search(rows):
    run = SHOP.fault(rows)
    (question,) = explore(run).findings
    assert f"{question.question} If yes, set in [expect]: ignore" in Changes().judge(run.recording()).why


def test_lost_work_gets_the_headline_before_extra_rows():
    shop = saga([audit(), new("parcels", size=1)])
    assert "parcels gained no row" in shop.fault([audit(), audit()]).judgement().symptom.title
    run = shop.fault([audit(), audit(), new("parcels", size=1)]).fault([audit()])
    assert "parcels gained no row" in explore(run, again=run).why


def test_a_doubled_amount_gets_the_headline_before_the_rows_that_log_it():
    run = saga([audit(), ROOM]).fault([audit(), audit(), changed("hotels", free=(9, 7))])
    assert "hotels.free fell by 2" in run.judgement().symptom.title


def test_a_double_click_may_get_202_only_if_its_work_is_done():
    rows, accepted = [booked(), ROOM], Answer(status="202")
    assert SHOP.twice(rows, OK, OK).race(rows, OK, accepted).verdict() == "pass"
    assert SHOP.twice(rows * 2, OK, OK).race(rows, OK, accepted).verdict() == "other answer?: answers"
