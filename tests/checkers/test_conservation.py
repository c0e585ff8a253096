"""Audits during a run must fit the commits of their node.

An audit reads all balances of one node. The transactions g and h declare their `effects`, a change for each
balance, when they prepare. Every account opens with 100, and g usually commits at 100 ms.

`stories.py` explains `Story` and the notation of events.
"""

import pytest

from tests.checkers.stories import END_MS, Story

ORDER = 'n2 prepared gid=g effects={"sold/i0":1,"revenue/i0":7}; @100 n2 committed gid=g'
MOVES = 'n2 prepared gid=g effects={"a0":-5,"a2":5}; n2 prepared gid=h effects={"a0":-30}; @100 n2 committed gid=g'
PREPARED_TWICE = (
    'n2 prepared gid=g effects={"a0":-5}; n2 aborted gid=g; n2 prepared gid=g effects={"a0":-9}; n2 committed gid=g'
)
OPTIONS = {"accounts": 3, "balance": 100, "items": 1, "units": 9}


def verdict_on(events, balances, begin_ms, end_ms, **options):
    """Return the verdict for one audit of n2 that returned `balances`."""
    story = Story(events, options=OPTIONS | options).call("audit", begin_ms, end_ms, node="n2", result=balances)
    return str(story.check("local-conservation").valid)


@pytest.mark.parametrize(
    ("events", "balances", "times_ms", "verdict"),
    [
        (MOVES, {"a0": 100, "a2": 100}, (50, 60), "pass"),  # Before the commit.
        (MOVES, {"a0": 95, "a2": 105}, (150, 160), "pass"),  # After the commit.
        (MOVES, {"a0": 100, "a2": 100}, (90, 110), "pass"),  # A concurrent commit may be invisible.
        (MOVES, {"a0": 95, "a2": 105}, (90, 110), "pass"),  # It may also be visible.
        (MOVES, {"a0": 95, "a2": 100}, (90, 110), "fail"),  # It must not be partly visible.
        (MOVES, {"a0": 95, "a2": 105}, (50, 60), "fail"),  # g is visible before its commit.
        (MOVES, {"a0": 65, "a2": 105}, (150, 160), "fail"),  # h is visible, but never commits.
        (MOVES, {"a0": 100, "a2": 100}, (150, 160), "fail"),  # g is committed, but invisible.
        (MOVES, {"a0": 95}, (150, 160), "fail"),  # a2 is missing.
        (ORDER, {"sold/i0": 1, "revenue/i0": 7}, (90, 110), "pass"),
        (ORDER, {"sold/i0": 1, "revenue/i0": 0}, (90, 110), "fail"),  # A sale without its revenue.
        (f"{MOVES}; n2 committed gid=h", {"a0": 70, "a2": 100}, (90, 110), "pass"),  # One of two concurrent commits.
        (PREPARED_TWICE, {"a0": 91, "a2": 100}, (150, 160), "pass"),  # The last prepare counts.
        (PREPARED_TWICE, {"a0": 95, "a2": 100}, (150, 160), "fail"),
        (f"{MOVES}; !n2 started lost_syncs=1", {"a0": 1, "a2": 1}, (150, 160), "unknown"),  # The disk lost data.
        ("n2 committed gid=g", {"a0": 1, "a2": 1}, (150, 160), "unknown"),  # The effects of g are unknown.
    ],
)
def test_audit_includes_exactly_the_earlier_commits(events, balances, times_ms, verdict):
    assert verdict_on(events, balances, *times_ms) == verdict


def test_server_may_show_a_commit_early():
    early = {"a0": 95, "a2": 105}
    assert verdict_on(MOVES, early, 50, 60) == "fail"
    assert verdict_on(MOVES, early, 50, 60, backend="postgresql") == "pass"
    assert verdict_on(MOVES, {"a0": 95, "a2": 100}, 50, 60, backend="postgresql") == "fail"
    late = MOVES.replace("@100", "@end+10")  # After the end of the grace period, where final audits are taken.
    assert verdict_on(late, early, END_MS + 5, END_MS + 20, backend="postgresql") == "pass"


def test_server_may_have_unreported_commits():
    unreported = {"a0": 65, "a2": 105}
    assert verdict_on(MOVES, unreported, 150, 160) == "fail"
    assert verdict_on(MOVES, unreported, 150, 160, backend="mariadb") == "pass"
    assert verdict_on(MOVES, {"a0": 64, "a2": 105}, 150, 160, backend="mariadb") == "fail"


def test_audit_with_many_concurrent_commits_is_skipped():
    many = "; ".join(f'n2 prepared gid=g{item} effects={{"a0":-1}}; n2 committed gid=g{item}' for item in range(11))
    assert verdict_on(many, {"a0": 7}, 0, 100) == "unknown"
    assert verdict_on(many, {"a0": 7}, 90, 100) == "fail"


def test_every_audit_counts():
    story = Story(MOVES, options=OPTIONS)
    story.call("audit", 50, 60, node="n2", result={"a0": 95, "a2": 105})
    story.call("audit", 150, 160, node="n2", result={"a0": 95, "a2": 105}, final=True)
    result = story.check("local-conservation")
    assert result.why == "An audit of n2 found a0 -5, a2 +5, but the commits of n2 do not explain this."
    assert [item.operations for item in result.evidence] == [(1,)]


def test_unknown_without_audits_or_options():
    assert Story(MOVES, options=OPTIONS).check("local-conservation").valid == "unknown"
    story = Story(MOVES).call("audit", 150, 160, node="n2", result={"a0": 95, "a2": 105})
    assert story.check("local-conservation").valid == "unknown"
