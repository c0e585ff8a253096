"""Only the user's word or a direct observation fails. Any other difference is to review, and one line settles it."""

import json
import tomllib
from dataclasses import replace
from functools import partial

import pytest

from chaosctl.applications.oracle.run_check import Changes
from chaosctl.applications.records.trials import Answer, Outage, ReferenceRun
from chaosctl.applications.reports.findings_text import lines_to_copy, sections
from tests.applications.oracle.judging import explore
from tests.applications.oracle.recordings import (
    CONFLICT,
    EARLIER_ID,
    ERROR,
    HOLD,
    OK,
    PAY,
    app,
    changed,
    key,
    new,
    with_effects,
)
from tests.applications.oracle.trips import CHARGE, REFUND, ROOM, at, saga, staged, trip

USUAL = {"tries": 1, "worker": "ann", "meta": {"price": 5, "errors": []}}


def booked(status="booked", **columns):
    return trip(status, "started", **USUAL | columns)


def audit(action="book"):
    return at(4, new("audit", action=action))


def answers(finding):
    """Return the two printed lines as values of `[expect]`: first `matters`, and then `ignore`."""
    return [tomllib.loads(line) for heading, line in lines_to_copy(finding) if heading.endswith("[expect]")]


def verdicts_after(run, question):
    """Return the verdict after each answer, for a search that has repeated its trials."""
    return [explore(run, again=run, expect=expect).verdict for expect in answers(question)]


SHOP = saga([booked(), ROOM]).declaring()
RETRIES = {
    "trips.tries": {"tries": 3},
    "trips.worker": {"worker": "ben"},
    "trips.error": {"error": "timed out"},
    "trips.meta.errors": {"meta": {"price": 5, "errors": [{"text": "reset"}]}},
}
ALL_AT_ONCE = {name: value for columns in RETRIES.values() for name, value in columns.items()}


@pytest.mark.thorough
@pytest.mark.parametrize("aborted", [[], [booked("failed")], [booked("failed", **ALL_AT_ONCE)]])
def test_columns_that_differ_together_are_settled_by_one_line(aborted):
    run = SHOP.fault([*aborted, booked(**ALL_AT_ONCE), ROOM], ERROR, OK)
    (question,) = explore(run).findings
    assert (question.verdict, question.ignore) == ("unknown", sorted(RETRIES))
    assert verdicts_after(run, question) == ["fail", "pass"]


def test_the_line_keeps_what_is_ignored_already():
    (question,) = explore(SHOP.fault([booked(tries=2), ROOM]), expect={"ignore": ["logs"]}).findings
    assert question.ignore == ["logs", "trips.tries"]


def test_a_race_is_not_blamed_for_a_name_that_each_restart_changes():
    restarted = ReferenceRun(requests=[PAY], answers=[OK], changes=[booked(worker="cy"), ROOM], begins_series=True)
    run = SHOP.twice([booked(), ROOM], OK, CONFLICT)
    run = replace(run, reference_runs=(*run.reference_runs, restarted))
    assert run.race([booked(worker="ben"), ROOM], OK, CONFLICT).verdict() == "race?: trips"
    again = ReferenceRun(requests=[PAY], answers=[OK], changes=[booked(worker="dee"), ROOM])
    run = replace(run, reference_runs=(*run.reference_runs, again))
    assert run.race([booked(worker="ben"), ROOM], OK, CONFLICT).verdict() == "pass"
    assert run.race([booked(worker="ben", tries=2), ROOM], OK, CONFLICT).verdict() == "race?: trips"


USUAL_ROWS = [booked(), ROOM, audit()]
AUDITED = saga(USUAL_ROWS).twice(USUAL_ROWS, OK, CONFLICT).declaring()
MORE_AUDIT, OTHER_WORKER = [*USUAL_ROWS, audit()], [booked(worker="ben"), ROOM, audit()]


def later(rows):
    return ReferenceRun(requests=[PAY], answers=[OK], changes=rows)


KINDS_OF_TRIAL = {
    "fault": AUDITED.fault,
    "retry": lambda rows: AUDITED.fault(rows, ERROR, OK),
    "hold": lambda rows: AUDITED.fault(rows, fault=HOLD),
    "plain race": lambda rows: AUDITED.race(rows, OK, CONFLICT),
    "later request": lambda rows: AUDITED.fault(USUAL_ROWS, later_run=later(rows)),
}


@pytest.mark.thorough
@pytest.mark.parametrize("trial", KINDS_OF_TRIAL.values(), ids=KINDS_OF_TRIAL)
@pytest.mark.parametrize(("rows", "name"), [(MORE_AUDIT, "audit"), (OTHER_WORKER, "trips.worker")])
def test_every_kind_of_trial_asks_and_each_answer_decides(trial, rows, name):
    run = trial(rows)
    (question,) = explore(run, again=run).findings
    assert (question.verdict, answers(question)) == ("unknown", [{"matters": [name]}, {"ignore": [name]}])
    assert verdicts_after(run, question) == ["fail", "pass"]


def test_a_table_that_matters_fails_with_its_harm_but_only_after_a_repetition():
    payment = at(2, new("payments", amount=5))
    run = saga([payment, audit()]).declaring().fault([payment, audit()] * 2)
    (finding,) = explore(run, again=run, expect={"matters": ["payments"]}).findings
    assert finding.title.startswith("Acknowledged work is duplicated. POST /pay, with status 200: payments gained 2")
    assert (finding.verdict, answers(finding)) == ("fail", [])
    assert explore(run, expect={"matters": ["payments"]}).verdict == "unknown"


def user(calls=1, paid=30):
    return changed("users", calls=(0, calls), balance=(100, 100 - paid))


WALLET = app([user()], request={"is_idempotent": True}).declaring()
COUNTED = WALLET.fault([user(calls=2)], ERROR, OK)
CHARGED_TWICE = COUNTED.fault([user(calls=2, paid=60)], ERROR, OK)


def verdict(run, **expect):
    return explore(run, again=run, expect=expect).verdict


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("matters", "of_counter", "of_bug"),
    [
        ([], "unknown", "unknown"),
        (["users.balance"], "unknown", "fail"),
        (["*.balance"], "unknown", "fail"),
        (["user"], "unknown", "unknown"),
        (["users"], "fail", "fail"),
        (["*"], "fail", "fail"),
    ],
)
def test_only_declared_data_fails(matters, of_counter, of_bug):
    assert (verdict(COUNTED, matters=matters), verdict(CHARGED_TWICE, matters=matters)) == (of_counter, of_bug)


def test_a_column_that_matters_is_lost_with_its_row():
    assert verdict(AUDITED.fault([booked(), ROOM]), matters=["*.action"]) == "fail"
    assert verdict(AUDITED.fault([booked(), ROOM]), matters=["*.free"]) == "unknown"


def test_a_declared_effect_needs_no_further_word():
    assert verdict(with_effects(1, 2).declaring()) == "fail"


def test_a_bug_beside_a_counter_is_reviewed_apart_and_claims_no_harm():
    result = explore(CHARGED_TWICE)
    assert (result.exit_code, [each.ignore for each in result.findings]) == (4, [["users.calls"], ["users.balance"]])
    balance_first = WALLET.fault([user(paid=60)], ERROR, OK).fault([user(calls=2, paid=60)], ERROR, OK)
    for each in result.findings + explore(balance_first).findings:
        assert each.title.startswith(f"POST /pay, retried after an error: {each.ignore[0]} ")
    _heading, [line] = sections(result, show_all=False)[0]
    assert tomllib.loads(line) == {"ignore": ["users.calls", "users.balance"]}


@pytest.mark.thorough
def test_no_line_for_a_counter_hides_a_bug_in_its_table():
    (counter,) = explore(COUNTED).findings
    for expect in ({"ignore": counter.ignore}, {"accept": dict.fromkeys(counter.keys, "It counts attempts.")}):
        assert (verdict(COUNTED, **expect), verdict(CHARGED_TWICE, **expect)) == ("pass", "unknown")
    assert verdict(CHARGED_TWICE, accept={"POST /pay, doubled: users": "It names no column."}) == "unknown"


def test_a_finding_shows_each_column_that_its_key_accepts():
    (finding,) = explore(CHARGED_TWICE, again=COUNTED, expect={"matters": ["users"]}).findings
    assert finding.keys == ["POST /pay, doubled: users.balance, users.calls"]
    assert [row[0] for row in finding.rows[1:]] == ["users.calls", "users.balance (in another trial)"]


def test_a_counted_attempt_is_not_blamed_on_the_work_that_it_has_not_done():
    card = new("cards", amount=5)
    shop = app([user(paid=0), card]).twice([user(calls=2, paid=0), card, card]).declaring("cards")
    run = shop.fault([user(calls=2, paid=0), card], ERROR, OK)
    (item,) = explore(run, again=run).findings
    assert (item.verdict, item.ignore) == ("unknown", ["users.calls"])
    assert item.keys == ["POST /pay, half done: cards, users.calls"]
    assert [row[0] for row in item.rows[1:]] == ["users.calls", "cards, new rows"]
    assert verdicts_after(run, item) == ["fail", "pass"]


def test_of_two_explanations_the_line_to_ignore_has_the_one_with_a_known_counter():
    def rows(calls, visits, paid):
        return [changed("users", calls=(0, calls), visits=(0, visits), balance=(100, 100 - paid))]

    shop = app(rows(1, 1, 30)).twice(rows(2, 2, 60)).declaring()
    run = shop.fault(rows(2, 1, 30)).fault(rows(2, 2, 30), ERROR, OK)
    assert [each.ignore for each in explore(run).findings] == [["users.calls"], ["users.visits"]]


def test_an_accepted_difference_hides_none_in_later_requests():
    (item,) = explore(COUNTED).findings
    run = WALLET.fault([user(calls=2)], ERROR, OK, later_run=later([user(calls=2)]))
    assert verdict(run, accept=dict.fromkeys(item.keys, "Only a retry.")) == "unknown"


def test_an_assertion_fails_whatever_is_said_of_the_rows_unless_work_is_pending():
    failing = partial(WALLET.fault, [user(paid=60)], ERROR, OK, failure_output=["assert 40 == 70"])
    for expect in ({}, {"ignore": ["users.balance"]}, {"accept": {"POST /pay, doubled: users.balance": "Known."}}):
        assert verdict(failing(), **expect) == "fail"
    assert verdict(failing(pending="1 in jobs")) == "unknown"


@pytest.mark.parametrize(("status", "jobs"), [("booked", []), ("started", ["trips"])])
def test_a_job_that_is_done_is_not_waited_for_whatever_else_differs(status, jobs):
    shop = staged(app([booked(), ROOM], request={"is_async": True}, polled=["trips"]))
    assert shop.fault([booked(status, worker="ben"), ROOM]).unfinished_jobs() == jobs


def test_a_failed_request_is_asked_about_by_the_rows_that_it_has_left():
    run = app([new("orders", n=1), new("payments", amount=5)]).declaring()
    (question,) = explore(run.fault([new("orders", n=1)], ERROR)).findings
    assert question.title.endswith("orders gained 1 row. If it fails, it gains no row.")


def test_a_suspect_is_not_confirmed_by_a_repetition_that_only_raises_a_question():
    run = AUDITED.declaring("hotels").fault([booked(), changed("hotels", free=(9, 7)), audit()])
    result = explore(run, again=AUDITED.fault(MORE_AUDIT))
    assert result.verdict == "unknown"
    assert "did not reproduce" in result.why


def test_a_finding_without_rows_shows_the_rows_in_question():
    (finding,) = explore(AUDITED.race(MORE_AUDIT, OK, Answer(status="200", digest="other"))).findings
    assert "both succeeded" in finding.title
    assert finding.rows[1][0] == "audit, new rows"


def test_of_two_rows_that_swap_a_value_the_order_of_the_inserts_tells_the_column():
    def tasks(first, second):
        return [at(1, new("tasks", part="text", worker=first)), at(1, new("tasks", part="images", worker=second))]

    run = saga(tasks("ann", "ben")).declaring().fault(tasks("ben", "ann"))
    (question,) = explore(run).findings
    assert question.matters == ["tasks.worker"]
    assert verdicts_after(run, question) == ["fail", "pass"]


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
    assert "it aborted" in run.fault(left, ERROR).judgement().symptom.title


@pytest.mark.thorough
def test_one_way_to_give_up_is_one_question_whichever_optional_cells_it_has():
    run = saga([booked(), CHARGE])
    for columns in ({}, *RETRIES.values(), ALL_AT_ONCE):
        run = run.fault([booked("failed", **columns), CHARGE, REFUND], ERROR)
    (question,) = explore(run).findings
    assert len(question.keys) == 1
    assert len(explore(run.fault([booked("failed"), REFUND], ERROR)).findings) == 1


def test_the_ignore_line_is_to_be_decided_first_because_it_changes_the_lines_to_accept():
    run = saga([booked(), CHARGE]).declaring().fault([booked("failed"), CHARGE, REFUND], ERROR)
    assert "to review first" not in str(explore(run).findings[0].details)
    findings = explore(run.fault([booked(tries=2), CHARGE])).findings
    (abort,) = [each for each in findings if not each.ignore]
    assert "to review first" in abort.details[-1]


@pytest.mark.parametrize("rows", [[booked(tries=2), ROOM], [booked(), ROOM, new("workers", name="ben")]])
def test_a_single_run_asks_the_same_question_as_a_search(rows):
    run = SHOP.fault(rows)
    (question,) = explore(run).findings
    result = Changes().judge(run.recording())
    assert f"ignore = {json.dumps(question.ignore)}" in result.why
    assert f"matters = {json.dumps(question.matters)}" in str(result.evidence)


def test_an_accepted_refund_in_place_of_the_goods_hides_none_beside_them():
    refund = new("refunds", amount=5)
    (item,) = explore(AUDITED.fault([refund], ERROR)).findings
    accept = dict.fromkeys(item.keys, "The order has failed.")
    assert verdict(AUDITED.fault([refund], ERROR), accept=accept) == "pass"
    assert verdict(AUDITED.fault([*USUAL_ROWS, refund]), accept=accept) == "unknown"


def test_a_repeat_that_adds_no_row_but_updates_again_neither_passes_nor_fails():
    def retried(*rows):
        return app([audit(), user()]).twice(list(rows)).fault(list(rows), ERROR, OK)

    assert verdict(retried(audit(), user())) == verdict(retried(audit(), audit(), user(calls=2, paid=60))) == "pass"
    twin, bug = retried(audit(), user(calls=2)), retried(audit(), user(calls=2, paid=60))
    (question,) = explore(twin).findings
    accept = dict.fromkeys(question.keys, "It counts attempts.")
    assert (verdict(twin, accept=accept), verdict(bug, accept=accept)) == ("pass", "unknown")


PAID_AGAIN = [audit(), user(paid=60)]
OF_ANOTHER = changed("users", owner=EARLIER_ID, calls=(1, 0))
WEAK_DIFFERENCES = {
    "repeats a part": (app([audit(), user()]).twice(PAID_AGAIN).fault(PAID_AGAIN, ERROR, OK), "users.balance"),
    "touches others": (app([audit()], polled=["users"]).fault([audit(), OF_ANOTHER]), "users.calls"),
}


@pytest.mark.thorough
@pytest.mark.parametrize("declared", [[], ["*"]])
@pytest.mark.parametrize(("run", "name"), WEAK_DIFFERENCES.values(), ids=WEAK_DIFFERENCES)
def test_a_weak_difference_is_settled_by_its_name_and_not_by_a_star(run, name, declared):
    run = run.declaring(*declared)
    (item,) = explore(run, again=run).findings
    assert (item.verdict, answers(item)) == ("unknown", [{"matters": [*declared, name]}, {"ignore": [name]}])
    assert verdicts_after(run, item) == ["fail", "pass"]
    assert verdict(run, matters=[name.partition(".")[0]]) == "fail"
    assert verdict(run, accept=dict.fromkeys(item.keys, "Intended.")) == "pass"


def test_a_refund_in_data_that_matters_does_not_fail():
    run = saga([booked(), CHARGE]).fault([booked("failed"), CHARGE, REFUND], ERROR)
    assert (verdict(run, matters=["bank"]), verdict(run, ignore=["bank"])) == ("unknown", "pass")


def test_the_key_of_a_failed_request_names_what_it_has_left_and_what_is_missing():
    (finding,) = explore(app([audit(), ROOM]).fault([audit()], ERROR)).findings
    assert finding.keys == ["POST /pay, half done: audit, hotels.free"]
    assert [row[0] for row in finding.rows[1:]] == ["hotels.free", "audit, new rows"]


@pytest.mark.parametrize(
    ("expect", "expected"),
    [
        ({"matters": ["stock"]}, "fail"),
        ({"matters": ["stock.count"]}, "fail"),
        ({"matters": ["stockdb/stock"]}, "fail"),
        ({"matters": ["db/stock"]}, "unknown"),
        ({"ignore": ["stock"]}, "pass"),
    ],
)
def test_a_bare_name_matches_on_every_server(expect, expected):
    def rows(taken):
        return [changed("stockdb/stock", count=(9, 9 - taken)), new("db/orders", total=5)]

    run = app(rows(1), tables=["stockdb/stock", "db/stock", "db/orders"]).declaring().fault(rows(2))
    assert verdict(run, **expect) == expected


def test_a_key_with_a_slash_is_not_matched_by_its_end():
    run = app([ROOM, key("eu/stock:{id}", None, 1)]).declaring().fault([ROOM])
    assert (verdict(run, matters=["stock:*"]), verdict(run, matters=["eu/stock:*"])) == ("unknown", "fail")


@pytest.mark.parametrize(
    ("name", "nearest"),
    [
        ("hotles", "hotels"),
        ("hotels.fre", "hotels.free"),
        ("*.fre", None),
        *((name, "") for name in ("hotels", "hot*", "refunds", "hotels.doc.tags", "*.doc", "bank")),
    ],
)
def test_a_name_that_matters_and_matches_nothing_prevents_a_pass(name, nearest):
    shop = app([ROOM], tables=["hotels", "refunds"], columns=["hotels.free", "hotels.doc", "refunds.amount"])
    run = shop.declaring(name).fault([ROOM])
    search, check = explore(run), Changes().judge(run.recording())
    assert search.verdict == check.result == ("pass" if nearest == "" else "unknown")
    assert not nearest or (f'"{nearest}"' in search.why and search.why == check.why)


def test_an_ignored_name_that_matches_nothing_is_a_remark():
    result = explore(app([ROOM]).fault([ROOM]), expect={"ignore": ["audit"]})
    assert (result.verdict, ['"audit"' in remark for remark in result.remarks]) == ("pass", [True])


def booking(**columns):
    return new("trips", **{"state": "booked", "retries": 0, "is_slow": False, "note": None, "price": 5} | columns)


@pytest.mark.parametrize("columns", [{"note": "timeout"}, {"retries": 2}, {"is_slow": True}], ids=str)
def test_a_column_that_only_a_fault_changes_fails_only_by_its_own_name(columns):
    (column,) = columns
    run = app([booking()]).fault([booking(**columns)])
    assert [verdict(run, matters=[name]) for name in ("*", "trips", f"trips.{column}")] == [
        "unknown",
        "unknown",
        "fail",
    ]
    assert verdict(run, matters=["trips"], ignore=[f"trips.{column}"]) == "pass"
    assert verdict(app([booking()]).fault([booking(**columns, price=10)]), matters=["trips"]) == "fail"


def test_an_amount_that_is_frozen_and_released_without_a_fault_fails_with_its_table():
    paid, stuck = (changed("wallets", free=(9, 4), frozen=(0, amount)) for amount in (0, 5))
    assert verdict(app([paid], filled_columns=["wallets.frozen"]).fault([stuck]), matters=["wallets"]) == "fail"


def purchase(taken=1, mails=1, **columns):
    return [changed("stock", count=(9, 9 - taken)), booking(**columns), *[new("mails", kind="thanks")] * mails]


STUCK = Outage(what="500", did_restart_help=True, is_proven=True)


def test_an_amount_leads_then_other_work_then_what_is_stuck_and_then_the_rest():
    run = app(purchase()).fault(purchase(note="timeout")).fault(purchase(), outage=STUCK)
    run = run.fault(purchase(mails=2)).fault(purchase(taken=2))
    failures = explore(run, again=run, expect={"matters": ["*", "trips.note"]}).findings
    assert [(each.verdict, each.subjects) for each in failures] == [
        ("fail", subjects) for subjects in (["stock"], ["mails"], [], ["trips"])
    ]
    stuck, *questions = explore(run, expect={"matters": []}).findings
    assert (stuck.verdict, [each.ignore for each in questions]) == (
        "fail",
        [["stock.count"], ["mails"], ["trips.note"]],
    )


def test_a_stuck_program_does_not_hide_an_amount_that_the_same_trial_has_doubled():
    assert app(purchase()).fault(purchase(taken=2), outage=STUCK).verdict() == "doubled: stock"
