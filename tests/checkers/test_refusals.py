"""Refusals of a bank: each needs an account that held too little, or too much, while the request was in progress."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story

REFUSED = '@500 n1 decided gid=c1-1 decision=abort cause="business-refusal"'
RESERVED = 'n2 prepared gid=g effects={"a0":-60}'
MOVED = f"{RESERVED}; n2 committed gid=g"


def verdict(events: str, amount: int, value: dict | None = None, **options) -> str:
    story = Story(events, options={"accounts": 3, "balance": 100} | options)
    asked = {"from": "a0", "to": "a1", "amount": amount} | (value or {})
    story.call("transfer", 400, 600, "fail:abort", value=asked)
    return str(judge_check("refusals-justified", story.recording()).valid)


@pytest.mark.parametrize(
    ("events", "amount", "expected"),
    [
        (REFUSED, 100, "fail"),  # Exactly what is there.
        (REFUSED, 101, "pass"),
        (f"@100 {MOVED}; {REFUSED}", 40, "fail"),
        (f"@100 {MOVED}; {REFUSED}", 41, "pass"),
        (f"@450 {MOVED}; {REFUSED}", 41, "pass"),  # Meanwhile.
        (f"{REFUSED}; @550 {MOVED}", 41, "fail"),  # Afterwards.
        (f"@100 {RESERVED}; {REFUSED}", 41, "pass"),  # It may be gone.
        (f"@100 {RESERVED}; n2 aborted gid=g; {REFUSED}", 41, "fail"),  # It is not.
        (REFUSED.replace("business-refusal", "lock-timeout"), 1, "pass"),
        (f"!n2 started lost_syncs=1; {REFUSED}", 1, "pass"),  # Nobody knows what it held.
    ],
)
def test_a_refusal_needs_an_account_with_too_little_money(events, amount, expected):
    assert verdict(events, amount) == expected


def test_a_commit_that_a_crash_kept_back_may_explain_an_earlier_refusal():
    story = Story(f"{REFUSED}; @900 {MOVED}", options={"accounts": 3, "balance": 100})
    recording = story.call(
        "transfer", 400, 600, "fail:abort", value={"from": "a0", "to": "a1", "amount": 41}
    ).recording()
    for event in recording.events[1:]:
        event.incarnation = 1  # Emitted before the restart, and sent after it.
    assert judge_check("refusals-justified", recording).valid == "pass"


@pytest.mark.parametrize(("limit", "expected"), [(0, "fail"), (110, "fail"), (109, "pass")])
def test_or_one_that_would_hold_more_than_it_may(limit, expected):
    assert verdict(REFUSED, 10, limit=limit) == expected


@pytest.mark.parametrize(("taken", "expected"), [(60, "fail"), (95, "pass")])
def test_or_a_guarantor_with_too_little(taken, expected):
    events = f"@100 {MOVED.replace('a0', 'a2').replace('60', str(taken))}; {REFUSED}"
    assert verdict(events, 10, {"guarantor": "a2"}) == expected


def test_a_refusal_without_a_request_proves_nothing():
    story = Story(REFUSED, options={"accounts": 3, "balance": 100})
    story.call("transfer", 600, 700, "fail:abort", value={"from": "a0", "to": "a1", "amount": 1})
    assert judge_check("refusals-justified", story.recording()).valid == "pass"
