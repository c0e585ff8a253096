"""Audits during a run must fit the commits of their node.

An audit reads all balances of one node. The transactions g and h declare their `effects`, a change for each
balance, when they prepare. Every account opens with 100, and g usually commits at 100 ms.

Each event is written as `node event field=value`. `@100` sets its time in ms, `@end-10` is 10 ms before the run ends,
and `!` marks an event that the runner recorded.
"""

import pytest

from chaosctl.patterns.transactions.accounts import AccountOptions
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder

SALE = 'n2 prepared gid=g effects={"sold/i0":1,"revenue/i0":7}; @100 n2 committed gid=g'
TRANSFERS = 'n2 prepared gid=g effects={"a0":-5,"a2":5}; n2 prepared gid=h effects={"a0":-30}; @100 n2 committed gid=g'
"""g moves 5 from a0 to a2, and commits. h would take 30 from a0, but only prepares."""

PREPARED_TWICE = (
    'n2 prepared gid=g effects={"a0":-5}; n2 aborted gid=g; n2 prepared gid=g effects={"a0":-9}; n2 committed gid=g'
)
OPTIONS = {"accounts": 3, "balance": 100, "items": 1, "units": 9}


def judge_audit(events, balances, begin_ms, end_ms, **options):
    """Return the verdict for one audit of n2 that returned `balances`."""
    facts = AccountOptions(**OPTIONS | options).facts()
    run = RecordingBuilder(events, facts=facts, has_database_servers="backend" in options)
    run.call("audit", begin_ms, end_ms, node="n2", result=balances)
    return str(run.check("no-fractured-reads-per-node").result)


@pytest.mark.parametrize(
    ("events", "balances", "times_ms", "verdict"),
    [
        (TRANSFERS, {"a0": 100, "a2": 100}, (50, 60), "pass"),  # Before the commit.
        (TRANSFERS, {"a0": 95, "a2": 105}, (150, 160), "pass"),  # After the commit.
        (TRANSFERS, {"a0": 100, "a2": 100}, (90, 110), "pass"),  # A concurrent commit may be invisible.
        (TRANSFERS, {"a0": 95, "a2": 105}, (90, 110), "pass"),  # It may also be visible.
        (TRANSFERS, {"a0": 95, "a2": 100}, (90, 110), "fail"),  # It must not be partly visible.
        (TRANSFERS, {"a0": 95, "a2": 105}, (50, 60), "fail"),  # g is visible before its commit.
        (TRANSFERS, {"a0": 65, "a2": 105}, (150, 160), "fail"),  # h is visible, but never commits.
        (TRANSFERS, {"a0": 100, "a2": 100}, (150, 160), "fail"),  # g is committed, but invisible.
        (TRANSFERS, {"a0": 95}, (150, 160), "fail"),  # a2 is missing.
        (SALE, {"sold/i0": 1, "revenue/i0": 7}, (90, 110), "pass"),
        (SALE, {"sold/i0": 1, "revenue/i0": 0}, (90, 110), "fail"),  # A sale without its revenue.
        # One of two concurrent commits.
        (f"{TRANSFERS}; n2 committed gid=h", {"a0": 70, "a2": 100}, (90, 110), "pass"),
        (PREPARED_TWICE, {"a0": 91, "a2": 100}, (150, 160), "pass"),  # The last prepare counts.
        (PREPARED_TWICE, {"a0": 95, "a2": 100}, (150, 160), "fail"),
        (f"{TRANSFERS}; !n2 started lost_syncs=1", {"a0": 1, "a2": 1}, (150, 160), "unknown"),  # The disk lost data.
        ("n2 committed gid=g", {"a0": 1, "a2": 1}, (150, 160), "unknown"),  # The effects of g are unknown.
    ],
)
def test_audit_includes_exactly_the_earlier_commits(events, balances, times_ms, verdict):
    assert judge_audit(events, balances, *times_ms) == verdict


def test_server_may_show_a_commit_early():
    with_g = {"a0": 95, "a2": 105}
    assert judge_audit(TRANSFERS, with_g, 50, 60) == "fail"
    assert judge_audit(TRANSFERS, with_g, 50, 60, backend="postgresql") == "pass"
    assert judge_audit(TRANSFERS, {"a0": 95, "a2": 100}, 50, 60, backend="postgresql") == "fail"
    # After the end of the grace period, where final audits are taken.
    late_commit = TRANSFERS.replace("@100", "@end+10")
    assert judge_audit(late_commit, with_g, END_MS + 5, END_MS + 20, backend="postgresql") == "pass"


def test_server_may_have_unreported_commits():
    with_g_and_h = {"a0": 65, "a2": 105}
    assert judge_audit(TRANSFERS, with_g_and_h, 150, 160) == "fail"
    assert judge_audit(TRANSFERS, with_g_and_h, 150, 160, backend="mariadb") == "pass"
    assert judge_audit(TRANSFERS, {"a0": 64, "a2": 105}, 150, 160, backend="mariadb") == "fail"


def test_audit_with_many_concurrent_commits_is_skipped():
    eleven_commits = "; ".join(
        f'n2 prepared gid=g{item} effects={{"a0":-1}}; n2 committed gid=g{item}' for item in range(11)
    )
    assert judge_audit(eleven_commits, {"a0": 7}, 0, 100) == "unknown"  # All are concurrent with the audit.
    assert judge_audit(eleven_commits, {"a0": 7}, 90, 100) == "fail"  # All precede it.


def test_every_audit_counts():
    run = RecordingBuilder(TRANSFERS, facts=AccountOptions(**OPTIONS).facts())
    run.call("audit", 50, 60, node="n2", result={"a0": 95, "a2": 105})
    run.call("audit", 150, 160, node="n2", result={"a0": 95, "a2": 105}, final=True)
    result = run.check("no-fractured-reads-per-node")
    assert result.why == "An audit of n2 found a0 -5, a2 +5, but the commits of n2 do not explain this."
    assert [item.operations for item in result.evidence] == [(1,)]


def test_unknown_without_audits_or_options():
    assert (
        RecordingBuilder(TRANSFERS, facts=AccountOptions(**OPTIONS).facts()).check("no-fractured-reads-per-node").result
        == "unknown"
    )
    run = RecordingBuilder(TRANSFERS).call("audit", 150, 160, node="n2", result={"a0": 95, "a2": 105})
    assert run.check("no-fractured-reads-per-node").result == "unknown"
