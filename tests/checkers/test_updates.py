"""Replicas must keep acknowledged updates, and revive nothing.

`stories.py` explains the notation of events. An outcome is "ok", "fail:why" or "info:why", which is indeterminate.
"""

import pytest

from tests.checkers.stories import END_MS, Story


def updates(*operations, final=None, **story_options):
    """Build consecutive operations (f, value, outcome) on key 0, and the final read of each node."""
    story = Story(**story_options)
    for f, value, outcome in operations:
        story.then(f, outcome, value=[0, value], result=[0, value])
    for node, value in (final or {}).items():
        story.call("read", END_MS, END_MS + 5, node=node, value=[0, None], result=[0, value], final=True)
    return story


def verdict(check, *operations, **story_options):
    return updates(*operations, **story_options).check(check).valid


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
    ("events", "final", "expected"),
    [
        ("n1 replaced key=0 value=1 values=[]; n2 replaced key=0 value=2 values=[1]", 2, "pass"),
        ("n1 replaced key=0 value=1 values=[]; n2 replaced key=0 value=2 values=[]", 2, "fail"),
        ("n1 replaced key=0 value=1 values=[]; n2 replaced key=0 value=2 values=[]", {"siblings": [1, 2]}, "pass"),
        ("", 2, "unknown"),  # The store reports no replacements.
    ],
)
def test_write_stays_unless_replaced(events, final, expected):
    writes = [("write", 1, "ok"), ("write", 2, "ok")]
    assert verdict("no-lost-update", *writes, events=events, final={"n1": final}) == expected


def test_update_on_a_crashed_node_is_not_lost():
    story = updates(("add", 1, "ok"), final={"n1": []}, events="@500 !n2 killed")
    assert story.check("no-lost-update").valid == "unknown"


@pytest.mark.parametrize(
    ("operations", "final", "expected"),
    [
        ([("add", 1, "ok"), ("remove", 1, "ok")], [], "pass"),
        ([("add", 1, "ok"), ("remove", 1, "ok")], [1], "fail"),
        ([("add", 1, "info:net-timeout"), ("remove", 1, "ok")], [1], "fail"),  # The removal proves the add.
        ([("add", 1, "ok"), ("add", 1, "ok"), ("remove", 1, "ok")], [1], "unknown"),  # One add may survive.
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
        ("n1 stored key=1 version=7; n1 stored key=1 version=8; n1/1 stored key=1 version=7", "pass"),  # A restart.
    ],
)
def test_old_version_stays_away(versions, expected):
    assert Story(versions).call("read", 1, 2).check("discarded-for-good").valid == expected


@pytest.mark.parametrize(
    ("at", "value", "other_receivers", "expected"),
    [
        (900, 5, [], "fail"),
        (100, 5, [], "pass"),  # Read before it was discarded.
        (900, 6, [], "pass"),
        (900, 5, ["n2"], "pass"),  # n2 received the write too.
    ],
)
def test_discarded_write_stays_away(at, value, other_receivers, expected):
    story = Story('@500 n1 discarded term=1 writes=1 values=[["1",5]]')
    story.call("read", at, at + 1, value=[1, None], result=[1, value], node="n2")
    for node in ["n1", *other_receivers]:
        story.message("c1", node, "write", key=1, value=5)
    assert story.check("discarded-for-good").valid == expected


@pytest.mark.parametrize(
    ("is_confirmed", "events", "expected"),
    [
        (True, "@300 n1 handed_back home=n3 key=0", "pass"),
        (True, "", "fail"),
        (True, "@300 n1 handed_back home=n3 key=1; n1 handed_back home=n2 key=0", "fail"),
        (True, "@500 !n1 killed", "unknown"),  # It may have the write on disk.
        (False, "", "pass"),  # The hint was not acknowledged.
    ],
)
def test_hints_are_delivered(is_confirmed, events, expected):
    story = Story(events).message("n1", "n1", "hint", home="n3", key="key/0")
    if is_confirmed:
        story.message("n1", "n1", "hint_ok")
    assert story.check("hints-delivered").valid == expected


def test_hint_due_after_the_run_is_not_lost():
    story = Story(options={"handoff_retry": 10.0}).message("n1", "n1", "hint", home="n3", key="key/0")
    assert story.message("n1", "n1", "hint_ok").check("hints-delivered").valid == "unknown"
