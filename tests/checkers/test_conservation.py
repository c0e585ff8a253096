"""Audits during a run must fit the commits of their node."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story

PASS, FAIL, UNKNOWN = "pass", "fail", "unknown"

ORDER = 'n2 prepared gid=g effects={"sold/i0":1,"revenue/i0":7}; @100 n2 committed gid=g'
MOVES = 'n2 prepared gid=g effects={"a0":-5,"a2":5}; n2 prepared gid=h effects={"a0":-30}; @100 n2 committed gid=g'
AGAIN = 'n2 prepared gid=g effects={"a0":-5}; n2 aborted gid=g; n2 prepared gid=g effects={"a0":-9}; n2 committed gid=g'
OPTIONS = {"accounts": 3, "balance": 100, "items": 1, "units": 9}


def verdict_on(events, found, begin_ms, end_ms, **options):
    """Return what the check says of one audit of n2, asked for and answered then."""
    story = Story(events, options=OPTIONS | options).call("audit", begin_ms, end_ms, node="n2", result=found)
    return str(judge_check("local-conservation", story.recording()).valid)


@pytest.mark.parametrize(
    ("events", "found", "times_ms", "verdict"),
    [
        (MOVES, {"a0": 100, "a2": 100}, (50, 60), PASS),  # before the commit
        (MOVES, {"a0": 95, "a2": 105}, (150, 160), PASS),  # after it
        (MOVES, {"a0": 100, "a2": 100}, (90, 110), PASS),  # while it came,
        (MOVES, {"a0": 95, "a2": 105}, (90, 110), PASS),  # either way,
        (MOVES, {"a0": 95, "a2": 100}, (90, 110), FAIL),  # and no half of it
        (MOVES, {"a0": 95, "a2": 105}, (50, 60), FAIL),  # what is undecided is not to be seen,
        (MOVES, {"a0": 65, "a2": 105}, (150, 160), FAIL),  # nor what never is decided
        (MOVES, {"a0": 100, "a2": 100}, (150, 160), FAIL),  # what was committed has to be
        (MOVES, {"a0": 95}, (150, 160), FAIL),  # a2 is missing
        (ORDER, {"sold/i0": 1, "revenue/i0": 7}, (90, 110), PASS),
        (ORDER, {"sold/i0": 1, "revenue/i0": 0}, (90, 110), FAIL),  # sold, and not earned
        (f"{MOVES}; n2 committed gid=h", {"a0": 70, "a2": 100}, (90, 110), PASS),  # of two that came either alone
        (AGAIN, {"a0": 91, "a2": 100}, (150, 160), PASS),  # what was prepared last is what is committed
        (AGAIN, {"a0": 95, "a2": 100}, (150, 160), FAIL),
        (f"{MOVES}; !n2 started lost_syncs=1", {"a0": 1, "a2": 1}, (150, 160), UNKNOWN),  # what it forgot nobody knows
        ("n2 committed gid=g", {"a0": 1, "a2": 1}, (150, 160), UNKNOWN),  # nobody said what that changed
    ],
)
def test_audit_includes_exactly_the_earlier_commits(events, found, times_ms, verdict):
    assert verdict_on(events, found, *times_ms) == verdict


def test_server_may_show_a_commit_early():
    early = {"a0": 95, "a2": 105}
    assert verdict_on(MOVES, early, 50, 60) == FAIL
    assert verdict_on(MOVES, early, 50, 60, backend="postgresql") == PASS
    assert verdict_on(MOVES, {"a0": 95, "a2": 100}, 50, 60, backend="postgresql") == FAIL
    late = MOVES.replace("@100", "@10010")  # After the end of the grace period, where final audits are taken.
    assert verdict_on(late, early, 10_005, 10_020, backend="postgresql") == PASS


def test_server_may_have_unreported_commits():
    untold = {"a0": 65, "a2": 105}
    assert verdict_on(MOVES, untold, 150, 160) == FAIL
    assert verdict_on(MOVES, untold, 150, 160, backend="mariadb") == PASS
    assert verdict_on(MOVES, {"a0": 64, "a2": 105}, 150, 160, backend="mariadb") == FAIL


def test_audit_with_many_concurrent_commits_is_skipped():
    many = "; ".join(f'n2 prepared gid=g{one} effects={{"a0":-1}}; n2 committed gid=g{one}' for one in range(11))
    assert verdict_on(many, {"a0": 7}, 0, 100) == UNKNOWN
    assert verdict_on(many, {"a0": 7}, 90, 100) == FAIL


def test_every_audit_counts():
    story = Story(MOVES, options=OPTIONS)
    story.call("audit", 50, 60, node="n2", result={"a0": 95, "a2": 105})
    story.call("audit", 150, 160, node="n2", result={"a0": 95, "a2": 105}, final=True)
    finding = judge_check("local-conservation", story.recording())
    assert finding.why == "An audit of n2 found a0 -5, a2 +5, but the commits of n2 do not explain this."
    assert [one.operations for one in finding.evidence] == [(1,)]


def test_unknown_without_audits_or_options():
    assert judge_check("local-conservation", Story(MOVES, options=OPTIONS).recording()).valid == UNKNOWN
    story = Story(MOVES).call("audit", 150, 160, node="n2", result={"a0": 95, "a2": 105})
    assert judge_check("local-conservation", story.recording()).valid == UNKNOWN
