"""Replicas must keep acknowledged updates, and revive nothing."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story


def story(*operations, final=None, **others):
    """Tell operations (f, value, outcome) one after another, and what n1 and n2 say of key 0 in the end."""
    told = Story(**others)
    for number, (f, value, outcome) in enumerate(operations):
        told.call(f, 100 * number, 100 * number + 5, outcome, value=[0, value], result=[0, value])
    for node, value in (final or {}).items():
        told.call("read", 10_000, 10_005, node=node, value=[0, None], result=[0, value], final=True)
    return told


def verdict(check, *operations, **others):
    return judge_check(check, story(*operations, **others).recording()).valid


@pytest.mark.parametrize(
    ("operations", "final", "expected"),
    [
        ([("add", 1, "ok")], {"n1": [1], "n2": [1]}, "pass"),
        ([("add", 1, "ok")], {"n1": [1], "n2": []}, "fail"),
        ([("add", 1, "ok")], {"n1": None}, "fail"),
        ([("add", 1, "ok"), ("remove", 1, "ok")], {"n1": []}, "pass"),
        ([("add", 1, "ok"), ("remove", 1, "info:net-timeout")], {"n1": []}, "pass"),  # It may have been removed.
        ([("add", 1, "ok"), ("remove", 1, "fail:x")], {"n1": []}, "fail"),
        ([("add", 1, "info:net-timeout")], {"n1": []}, "unknown"),  # Nothing was acknowledged.
        ([("add", 1, "ok")], {}, "unknown"),
    ],
)
def test_added_element_stays_unless_removed(operations, final, expected):
    assert verdict("no-lost-update", *operations, final=final) == expected


@pytest.mark.parametrize(
    ("operations", "final", "expected"),
    [
        ([("increment", 2, "ok"), ("increment", -1, "ok")], 1, "pass"),
        ([("increment", 2, "ok"), ("increment", -1, "ok")], 2, "fail"),
        ([("increment", 2, "ok"), ("increment", 3, "info:net-timeout")], 2, "pass"),
        ([("increment", 2, "ok"), ("increment", 3, "info:net-timeout")], 5, "pass"),
        ([("increment", 2, "ok"), ("increment", 3, "info:net-timeout")], 6, "fail"),  # Counted twice.
        ([("increment", 2, "ok"), ("increment", -3, "info:net-timeout")], -1, "pass"),
        ([("increment", 2, "ok"), ("increment", 3, "fail:x")], 5, "fail"),
    ],
)
def test_counter_is_within_its_bounds(operations, final, expected):
    assert verdict("no-lost-update", *operations, final={"n1": final}) == expected


@pytest.mark.parametrize(
    ("told", "final", "expected"),
    [
        ("n1 replaced key=0 value=1 values=[]; n2 replaced key=0 value=2 values=[1]", 2, "pass"),
        ("n1 replaced key=0 value=1 values=[]; n2 replaced key=0 value=2 values=[]", 2, "fail"),
        ("n1 replaced key=0 value=1 values=[]; n2 replaced key=0 value=2 values=[]", {"siblings": [1, 2]}, "pass"),
        ("", 2, "unknown"),  # The store does not tell.
    ],
)
def test_write_stays_unless_replaced(told, final, expected):
    writes = [("write", 1, "ok"), ("write", 2, "ok")]
    assert verdict("no-lost-update", *writes, events=told, final={"n1": final}) == expected


def test_update_on_a_crashed_node_is_not_lost():
    told = story(("add", 1, "ok"), final={"n1": []}, events="@500 !n2 killed")
    assert judge_check("no-lost-update", told.recording()).valid == "unknown"


@pytest.mark.parametrize(
    ("operations", "final", "expected"),
    [
        ([("add", 1, "ok"), ("remove", 1, "ok")], [], "pass"),
        ([("add", 1, "ok"), ("remove", 1, "ok")], [1], "fail"),
        ([("add", 1, "info:net-timeout"), ("remove", 1, "ok")], [1], "fail"),  # It was there, or nobody removed it.
        ([("add", 1, "ok"), ("add", 1, "ok"), ("remove", 1, "ok")], [1], "unknown"),  # Which adding was seen?
        ([("add", 1, "ok"), ("remove", 1, "info:net-timeout"), ("remove", 2, "ok")], [1], "unknown"),
    ],
)
def test_removed_element_stays_away(operations, final, expected):
    assert verdict("no-resurrection", *operations, final={"n1": final}) == expected


@pytest.mark.parametrize(
    ("versions", "expected"),
    [
        ("n1 stored key=1 version=7; n1 stored key=1 version=8; n1 stored key=1 version=8", "pass"),
        ("n1 stored key=1 version=7; n1 stored key=1 version=8; n1 stored key=1 version=7", "fail"),
        ("n1 stored key=1 version=7; n1 stored key=2 version=8; n1 stored key=1 version=7", "pass"),
        ("n1 stored key=1 version=7; n1 stored key=1 version=8; n2 stored key=1 version=7", "pass"),
        ("n1 stored key=1 version=7; n1 stored key=1 version=8; n1/1 stored key=1 version=7", "pass"),  # It forgot one.
    ],
)
def test_old_version_stays_away(versions, expected):
    assert judge_check("discarded-for-good", Story(versions).call("read", 1, 2).recording()).valid == expected


@pytest.mark.parametrize(
    ("at", "value", "others", "expected"),
    [
        (900, 5, [], "fail"),
        (100, 5, [], "pass"),  # Before that.
        (900, 6, [], "pass"),
        (900, 5, ["n2"], "pass"),  # It was carried out there.
    ],
)
def test_discarded_write_stays_away(at, value, others, expected):
    story = Story('@500 n1 discarded term=1 writes=1 values=[["1",5]]')
    story.call("read", at, at + 1, value=[1, None], result=[1, value], node="n2")
    for node in ["n1", *others]:
        story.message("c1", node, "write", key=1, value=5)
    assert judge_check("discarded-for-good", story.recording()).valid == expected


@pytest.mark.parametrize(
    ("is_confirmed", "events", "expected"),
    [
        (True, "@300 n1 handed_back home=n3 key=0", "pass"),
        (True, "", "fail"),
        (True, "@300 n1 handed_back home=n3 key=1; n1 handed_back home=n2 key=0", "fail"),
        (True, "@500 !n1 killed", "unknown"),  # It may have the write on disk.
        (False, "", "pass"),  # It never said that it keeps the write.
    ],
)
def test_hints_are_delivered(is_confirmed, events, expected):
    told = Story(events).message("n1", "n1", "hint", home="n3", key="key/0")
    if is_confirmed:
        told.message("n1", "n1", "hint_ok")
    assert judge_check("hints-delivered", told.recording()).valid == expected


def test_hint_due_after_the_run_is_not_lost():
    told = Story(options={"handoff_retry": 10.0}).message("n1", "n1", "hint", home="n3", key="key/0")
    assert judge_check("hints-delivered", told.message("n1", "n1", "hint_ok").recording()).valid == "unknown"
