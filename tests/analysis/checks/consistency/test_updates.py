"""Replicas must keep acknowledged updates, and revive nothing.

Each event is written as `node event field=value`. `@100` sets its time in ms, `n1/1` is n1 after a restart, and `!`
marks an event that the runner recorded. An outcome is "ok", "fail:why" or "info:why", which is indeterminate.
"""

import pytest

from chaosctl import Facts
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder


def run_with_updates(*operations, final=None, **builder_options):
    """Build consecutive operations (f, value, outcome) on key 0, and the final read of each node."""
    run = RecordingBuilder(keeps_siblings=True, **builder_options)
    for f, value, outcome in operations:
        run.then(f, outcome, value=[0, value], result=[0, value])
    for node, value in (final or {}).items():
        run.call("read", END_MS, END_MS + 5, node=node, value=[0, None], result=[0, value], final=True)
    return run


def judge_updates(check, *operations, **builder_options):
    return run_with_updates(*operations, **builder_options).check(check).result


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
    assert judge_updates("no-lost-update", *operations, final=final) == expected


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
    assert judge_updates("no-lost-update", *operations, final={"n1": final}) == expected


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
    assert judge_updates("no-lost-update", *writes, events=events, final={"n1": final}) == expected


def test_update_on_a_crashed_node_is_not_lost():
    run = run_with_updates(("add", 1, "ok"), final={"n1": []}, events="@500 !n2 killed")
    assert run.check("no-lost-update").result == "unknown"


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
    assert judge_updates("no-resurrection", *operations, final={"n1": final}) == expected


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
    assert RecordingBuilder(versions).call("read", 1, 2).check("no-resurrected-versions").result == expected


@pytest.mark.parametrize(
    ("read_ms", "value", "other_receivers", "expected"),
    [
        (900, 5, [], "fail"),
        (100, 5, [], "pass"),  # Read before it was discarded.
        (900, 6, [], "pass"),
        (900, 5, ["n2"], "pass"),  # n2 received the write too.
    ],
)
def test_discarded_write_stays_away(read_ms, value, other_receivers, expected):
    run = RecordingBuilder('@500 n1 discarded term=1 writes=1 values=[["1",5]]')
    run.call("read", read_ms, read_ms + 1, value=[1, None], result=[1, value], node="n2")
    for node in ["n1", *other_receivers]:
        run.message("c1", node, "write", key=1, value=5)
    assert run.check("no-resurrected-versions").result == expected


@pytest.mark.parametrize(
    ("is_confirmed", "events", "expected"),
    [
        (True, "@300 n1 hint_delivered replica=n3 key=0", "pass"),
        (True, "", "fail"),
        (True, "@300 n1 hint_delivered replica=n3 key=1; n1 hint_delivered replica=n2 key=0", "fail"),
        (True, "@500 !n1 killed", "unknown"),  # It may have the write on disk.
        (False, "", "pass"),  # The hint was not acknowledged.
    ],
)
def test_hints_are_delivered(is_confirmed, events, expected):
    run = RecordingBuilder(events).message("n1", "n1", "hint", replica="n3", key="key/0")
    if is_confirmed:
        run.message("n1", "n1", "hint_ok")
    assert run.check("hints-delivered").result == expected


def test_hint_due_after_the_run_is_not_lost():
    run = RecordingBuilder(facts=Facts(handoff_interval_s=10.0)).message("n1", "n1", "hint", replica="n3", key="key/0")
    assert run.message("n1", "n1", "hint_ok").check("hints-delivered").result == "unknown"
