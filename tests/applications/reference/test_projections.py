"""Values that look alike are told apart, and those that rightly differ are not. test_damages.py uses real stores."""

import pytest

from chaosctl.applications.reference.cells import DAY_S, Flattener
from chaosctl.applications.reference.redaction import Redactor
from chaosctl.applications.reference.rows import change_of
from tests.applications.oracle.recordings import EARLIER_ID, NOW_S, OWN_ID, app, changed

START = "2031-05-01 10:00"

WRONG = {  # The old value, the usual new one, and the trial's.
    "the last digit of a bigint": (2**62, 2**62 + 5000, 2**62 + 5001),
    "a tiny step": (1, 1.00000025, 1.00000026),
    "a fixed time": (None, START, "2031-05-01 10:01"),
    "a fixed step": (START, "2031-05-01 12:00", "2031-05-01 12:01"),
    "a time that leaves the present": (NOW_S - 1, NOW_S, NOW_S + 1200),
    "values in the wrong items": ([], [{"a": 1, "b": 2}, {"a": 3, "b": 4}], [{"a": 1, "b": 4}, {"a": 3, "b": 2}]),
    "a count under the wrong key": ({"17": 5, "23": 5}, {"17": 4, "23": 5}, {"17": 5, "23": 4}),
    "another owner": (OWN_ID, OWN_ID, EARLIER_ID),
    "NULL for an empty object": ({}, {}, None),
    "a space at the end": (None, "a", "a "),
}


def verdict(usual, found):
    redactor = Redactor()

    def changes(pair):
        return redactor.redact([changed("t", count=(1, 2), a=pair)])

    return app(lambda number: changes(usual(number))).declaring("t.*").fault(changes(found)).verdict()


@pytest.mark.rows(quick=7)
@pytest.mark.parametrize(("old", "usual", "found"), WRONG.values(), ids=WRONG)
def test_small_difference_fails(old, usual, found):
    assert verdict(lambda _: (old, usual), (old, usual)) == "pass"
    assert verdict(lambda _: (old, usual), (old, found)) in ("lost: t", "doubled: t")


@pytest.mark.parametrize("old", [None, "old"])
@pytest.mark.parametrize("found", [None, ""])
def test_random_token_must_not_be_empty(old, found):
    assert verdict(lambda number: (old, f"token{number}"), (old, found)) == "lost: t"


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("item", [["paid"], [{"state": "paid"}], "paid ", "paid,"], ids=str)
def test_what_all_requests_share_may_grow_to_any_length_but_only_by_the_usual_step(item):
    def usual(number):
        return item * (number + 1), item * (number + 2)

    assert verdict(usual, usual(300)) == "pass"
    assert verdict(usual, (item * 300, item * 302)) != "pass"


@pytest.mark.parametrize(("later_s", "expected"), [(DAY_S * 0.7, "pass"), (60, "lost: t")])
def test_date_of_today_changes_only_at_midnight(later_s, expected):
    usual, found = (
        [change_of(Flattener([], [], now_s), "table", "t", None, {"day": day})]
        for now_s, day in ((NOW_S, "2027-01-15"), (NOW_S + later_s, "2027-01-16"))
    )
    assert app(usual).fault(found).verdict() == expected


def test_month_from_a_last_day_is_a_month():
    assert verdict(lambda _: ("2030-12-31", "2031-01-31"), ("2031-01-31", "2031-02-28")) == "pass"


def test_random_name_may_have_more_words_than_in_the_reference_runs():
    assert verdict(lambda number: ("Ann Lee", f"Bo{number} Ng{number}"), ("Ann Lee", "Dr. Al Chan")) == "pass"
