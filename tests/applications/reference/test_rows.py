"""A row becomes cells that are equal for equal requests, and that hold no secret."""

import json

import msgspec
import pytest

from chaosctl.applications.records.changes import Moment
from chaosctl.applications.reference.redaction import Redactor
from tests.applications.oracle.recordings import EARLIER_ID, FLATTENER, NOW_S, OWN_ID, call, changed, gone, new

NOW = Moment(NOW_S, 0)
UUID = "0b0e7a52-64a1-4f0e-9d1c-3f6a1e2b7c90"

CELLS = {
    "numbers": ({"a": 3, "b": -0.5, "c": 0}, {"a": 3, "b": -0.5, "c": 0}),
    "NULL and booleans": ({"a": None, "b": True, "c": False}, {"a": None, "b": "true", "c": "false"}),
    "JSON by its paths": ({"doc": {"cart": {"total": 7}, "line2": "x"}}, {"doc.cart.total": 7, "doc.line2": "x"}),
    "JSON in a text": ({"doc": '{"total": 7}'}, {"doc.total": 7}),
    "a text that only starts like JSON": ({"a": "[draft] hello"}, {"a": "[draft] hello"}),
    "an array in any order": ({"tags": ["b", "a"]}, {"tags.length": 2, "tags[]": "a b"}),
    "an empty array": ({"tags": []}, {"tags.length": 0}),
    "objects in an array": ({"a": [{"sku": "y"}, {"sku": "x"}]}, {"a.length": 2, "a[].sku": "x y"}),
    "keys that are data": ({"votes": {OWN_ID: "yes", UUID: "no"}}, {"votes.*": "no yes"}),
    "the ID of a request": ({"a": OWN_ID, "b": f"{EARLIER_ID}@x.org"}, {"a": "<id>", "b": "<id>@x.org"}),
    "another UUID": ({"a": UUID}, {"a": UUID}),
    "dates": (
        {"a": "2027-01-15T08:00:00.123Z", "b": "at 2027-01-15 08:00+01:00"},
        {"a": Moment(NOW_S + 0.123, 0.1), "b": "at <time>"},
    ),
    "the clock in each unit": (
        {"s": NOW_S, "ms": NOW_S * 10**3, "us": NOW_S * 10**6, "ns": NOW_S * 10**9},
        dict.fromkeys(("s", "ms", "us", "ns"), NOW),
    ),
    "an expiry in a month": ({"a": NOW_S + 30 * 86400}, {"a": Moment(NOW_S + 30 * 86400, 30 * 86400)}),
    "large numbers that are no time": ({"a": 5 * 10**9, "b": 10**9 + 1}, {"a": 5e9, "b": 1e9 + 1}),
    "names decide nothing": (
        {"created_at": 3, "id": 4, "amount": NOW_S},
        {"created_at": 3, "id": 4, "amount": NOW},
    ),
    "numbers that JSON cannot store": ({"a": float("nan"), "b": 10**30}, {"a": "nan", "b": str(10**30)}),
}


@pytest.mark.parametrize(("row", "cells"), CELLS.values(), ids=CELLS)
def test_row_is_flattened(row, cells):
    assert FLATTENER.cells(row) == cells


@pytest.mark.parametrize(
    "text",
    [
        "[" * 100_000,
        "[" * 500 + "]" * 500,
        "[" + "9" * 5000 + "]",
        "[NaN, 1e999]",
        '{"\\ud800": "\\ud800"}',
        "a " * 9999,
    ],
    ids=lambda text: text[:12],
)
def test_odd_text_can_be_stored_and_stays_short(text):
    assert 0 < len(msgspec.json.encode(Redactor().redact([new("t", a=text)]))) < 3000


def test_change_has_only_the_cells_that_differ():
    change = changed("stock", sku="a", count=(10, 8), seen=(NOW_S, NOW_S + 1), sold_at=(None, NOW_S))
    assert (change.verb, change.cells) == ("changed", {"count": (10, 8), "sold_at": (None, NOW)})
    assert (new("t", a=1, b=None).verb, new("t", a=1, b=None).cells) == ("new", {"a": (None, 1)})
    assert (gone("t", a=1).verb, gone("t", a=1).cells) == ("gone", {})


def test_row_in_which_only_times_follow_the_clock_is_no_change():
    assert changed("users", seen=(NOW_S, NOW_S + 1)) is None


@pytest.mark.parametrize(
    ("owners", "is_foreign"),
    [([OWN_ID], False), ([EARLIER_ID], True), ([EARLIER_ID, OWN_ID], False), ([], False), ([UUID], False)],
)
def test_row_is_foreign_if_it_names_only_earlier_requests(owners, is_foreign):
    changes = new("t", owners=owners), changed("t", owners=owners, count=(1, 2)), gone("t", owners=owners)
    assert [change.is_foreign for change in changes] == [is_foreign] * 3


# Secrets.

TOKENS = ["kQzWxRtPlm", "vBnHgFdSay", "jUyTrEwQop"]
"""Without a digit, they look like words."""


def stored(changes, *learned):
    redactor = Redactor()
    for reference_runs in learned:
        redactor.learn(reference_runs)
    return msgspec.json.encode(redactor.redact(changes)).decode()


HIDING_PLACES = {
    "a new row": lambda secret: new("t", a=secret),
    "an old value": lambda secret: changed("t", a=(secret, None)),
    "a sentence": lambda secret: new("t", a=f"Open https://x.org/reset?token={secret} now"),
    "JSON": lambda secret: new("t", a=json.dumps({"auth": [{"token": secret}]})),
    "a key of JSON": lambda secret: new("t", a={f"7{secret}": 1}),
    "beside an ID": lambda secret: new("t", a=f"{OWN_ID}{secret}"),
    "the end of a long text": lambda secret: new("t", a="word " * 300 + secret),
    "deep JSON": lambda secret: new("t", a="[" * 20 + f'"{secret}"' + "]" * 20),
    "the body of a call": lambda secret: call(card=secret),
}


@pytest.mark.parametrize("make", HIDING_PLACES.values(), ids=HIDING_PLACES)
def test_no_token_survives(make):
    assert TOKENS[0] not in stored([make(TOKENS[0])], [[make(token)] for token in TOKENS])


@pytest.mark.parametrize(
    ("reference_runs", "text", "is_kept"),
    [
        (["paid"] * 3, "paid", True),
        (["paid"] * 3, "failed", True),
        (["paid"] * 3, "hunter22", False),
        (["paid"], "paid", False),
        (["paid", "paid", "other"], "paid", False),
        (["hunter22"] * 3, "hunter22", False),
        (["correct horse battery staple"] * 3, "horse", False),
    ],
)
def test_only_a_short_word_stays_and_only_where_all_reference_runs_have_one_such_word(reference_runs, text, is_kept):
    assert (text in stored([new("t", a=text)], [[new("t", a=each)] for each in reference_runs])) == is_kept


@pytest.mark.parametrize("order", [1, -1])
def test_column_with_a_state_of_one_request_and_a_token_of_another_keeps_no_token(order):
    themes, tokens = ([[new("settings", value=text)] for text in texts] for texts in (["dark"] * 3, TOKENS))
    assert TOKENS[0] not in stored(tokens[0], *[themes, tokens][::order])


def test_secret_of_the_environment_is_hidden_even_if_it_looks_like_a_state(monkeypatch):
    monkeypatch.setenv("CHAOSCTL_SECRETS", "PASSWORD")
    monkeypatch.setenv("PASSWORD", "swordfish")
    changes = [new("t", a="swordfish", b={"swordfish": 1})]
    assert "swordfish" not in stored(changes, [changes] * 3)


def test_redaction_keeps_what_the_judge_compares():
    rows = [call(n=5, ok=True, who=OWN_ID, at=NOW_S, text=text) for text in ("a b", "a b", "a c")]
    first, same, other = (change.cells for change in Redactor().redact(rows))
    assert first == same != other
    assert len(first.pop("body.text")[1].split()) == 2
    assert [value for _, value in first.values()] == [5, "true", "<id>", NOW, "POST /charges"]


def test_output_of_a_scenario_keeps_its_assertion_and_loses_its_tokens():
    line = "E  AssertionError: expected 4 in test_two_admins_step_down"
    assert Redactor().redact_output(line) == line
    for token in (UUID, "9f86d081884c7d659a2feaa0", "".join(TOKENS)):
        assert token[:8] not in Redactor().redact_output(f"{line} {token}")


def test_digests_of_two_searches_differ_so_that_nobody_can_try_passwords():
    assert Redactor().digest("hunter22") != Redactor().digest("hunter22")
