"""What each promise of a service allows, and what it still forbids.

`parse_store_history` explains the notation of reads and writes, which all use one key.
"""

import pytest

from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.support.units import NS_PER_S
from tests.analysis.checks.recording_builder import RecordingBuilder


def parse_store_history(text, **info):
    """Parse `w1 r1 r R1`: a write, a read, a miss, a final read. `@n2` names the node, and `?` means no answer."""
    run = RecordingBuilder(**info)
    for word in text.split():
        operation, _, node = word.partition("@")
        number = int(operation[1]) if operation[1:] else None
        is_write = word.startswith("w")
        run.then(
            "write" if is_write else "read",
            is_answered="?" not in word,
            value=[0, number if is_write else None],
            result=[0, number],
            node=node or "n1",
            final=word[0] == "R",
        )
    return run.recording()


@pytest.mark.parametrize(
    ("text", "as_cache", "as_eventual_store"),
    [
        ("w1 w2 r2 R2", "pass", "pass"),
        ("w1 r1 R", "pass", "fail"),  # The value is gone at the end.
        ("w1 w2 r1 R2", "fail", "pass"),  # A stale read.
        ("w1 w2 R1", "fail", "fail"),  # An overwritten value stays.
        ("w1 w2@n2 R1 R1@n2", "fail", "pass"),  # Of writes on two nodes, either may win.
        ("w1 w2@n2 R1 R2@n2", "fail", "fail"),  # The nodes disagree at the end.
        ("w1? w2 R1", "pass", "pass"),  # An unanswered write may take effect late.
        ("w1 r1 w1 R1", "pass", "pass"),  # The read saw the first of two equal writes.
        ("w1 w2 w1 R2", "fail", "fail"),  # The second write of 1 is newer than 2.
        ("w1@n2 w1 w2 R1", "fail", "pass"),  # The write through n2 may win.
        ("w1 r7 R1", "fail", "fail"),  # No client wrote 7.
    ],
)
def test_a_cache_may_forget_and_an_eventual_store_may_lag(text, as_cache, as_eventual_store):
    assert judge_check("cache-reads", parse_store_history(text)).result == as_cache
    assert judge_check("eventual-consistency", parse_store_history(text)).result == as_eventual_store


@pytest.mark.parametrize(
    ("text", "shares_database", "verdict"),
    [
        ("w1 w2@n2 R1 R1@n2", False, "pass"),  # The write of 2 has lost a conflict.
        ("w1 w2@n2 R1 R1@n2", True, "fail"),
        ("w1 w2 R1 R1@n2", False, "fail"),
        ("w1 R R@n2", False, "fail"),  # Nobody else wrote this key.
    ],
)
def test_an_eventual_store_may_lose_only_the_loser_of_a_conflict(text, shares_database, verdict):
    info = {"workload": "key-value", "promises": ("eventual",), "shares_database": shares_database}
    recording = parse_store_history(text, **info)
    for row in recording.operations:
        row.time += 10 * NS_PER_S * row.final  # The replicas have had time to settle.
    assert lost_writes(recording).lost_count == 1
    assert judge_check("durability", recording).result == verdict
    assert judge_check("eventual-consistency", recording).result == verdict


@pytest.mark.parametrize(
    ("text", "lost_count"),
    [
        ("w1 w2 R2 R1@n2", 0),  # The cache of n2 is stale.
        ("w1 w2 w3 R2 R1@n2", 1),  # No replica shows 3.
        ("w1 w2 R1 R1@n2", 1),
    ],
)
def test_a_write_that_one_replica_on_a_shared_database_shows_fails_but_is_not_counted_as_lost(text, lost_count):
    recording = parse_store_history(text, workload="key-value", shares_database=True)
    for row in recording.operations:
        row.time += 10 * NS_PER_S * row.final
    losses = lost_writes(recording)
    assert (losses.lost_count, judge_check("durability", recording).result) == (lost_count, "fail")
    assert losses.lost_count or losses.perhaps_count != 0  # A cache may also show what the database has lost.


@pytest.mark.parametrize(
    ("text", "lost_count"),
    [("w1 w2 R2 R1@n2", 0), ("w1 w2 w3 R3 R1@n2", 0), ("w1 w2 w3 R2 R1@n2", 1), ("w1 w2 R1 R1@n2", 1)],
)
def test_real_programs_may_share_storage_which_lowers_only_the_lower_bound_of_a_loss(text, lost_count):
    upper_bounds = []
    for subject_kind in ("pattern", "service"):
        recording = parse_store_history(text, workload="key-value", subject_kind=subject_kind)
        for row in recording.operations:
            row.time += 10 * NS_PER_S * row.final
        losses = lost_writes(recording)
        upper_bounds.append(losses.lost_count + losses.perhaps_count)
        assert judge_check("durability", recording).result == "fail"
    assert losses.lost_count == lost_count
    assert upper_bounds[0] == upper_bounds[1]


@pytest.mark.parametrize(
    ("text", "verdict"),
    [("w1 w2 r1 R", "pass"), ("w1 w2 R1 R2@n2", "pass"), ("w1 r7 R", "fail")],
)
def test_an_eventual_cache_may_both_lag_and_forget(text, verdict):
    recording = parse_store_history(text, promises=("eventual", "cache"))
    assert judge_check("eventual-consistency", recording).result == verdict


def test_a_cache_that_forgets_has_lost_no_write():
    assert not lost_writes(parse_store_history("w1 r1 R", workload="key-value", promises=("cache",))).writes


@pytest.mark.parametrize(
    ("text", "valid"),
    [
        ("+1 =1 +2 =3", "pass"),
        ("+1 +2 =1 =3", "fail"),  # The first read lacks an acknowledged add.
        ("+1 +4? =1 =5", "pass"),
        ("+1 +4? =5 =1", "fail"),  # An add that was seen disappears.
        ("+4? =4 +2 =4", "fail"),  # 4 is in the possible range, but the add of 2 is missing.
    ],
)
def test_indeterminate_adds_do_not_hide_a_lost_one(text, valid):
    """`+1` adds 1, `+4?` is an add without an answer, and `=3` reads 3."""
    run = RecordingBuilder()
    for word in text.split():
        number = int(word.strip("+=?"))
        if word.startswith("+"):
            run.then("add", is_answered="?" not in word, value=number, result=number)
        else:
            run.then("read", result=number)
    assert run.check("counter-no-stale-reads").result == valid


@pytest.mark.parametrize(
    ("is_acknowledged", "first_read", "valid"),
    [(True, [1, 2], "pass"), (True, [1], "fail"), (False, [1], "pass")],
)
def test_a_set_must_return_each_acknowledged_element_at_once(is_acknowledged, first_read, valid):
    run = RecordingBuilder(workload="g-set").then("add", value=1, result=1)
    run.then("add", is_answered=is_acknowledged, value=2, result=2)
    run.then("read", result=first_read).then("read", result=[1, 2])
    assert run.check("set-no-stale-reads").result == valid


@pytest.mark.parametrize(
    ("initial", "read", "valid"),
    [(10, 15, "pass"), (10, 10, "fail"), (-10, -5, "pass"), (-10, -10, "fail")],
)
def test_a_current_counter_counts_from_its_initial_value(initial, read, valid):
    run = RecordingBuilder(initial=initial).then("add", value=5, result=5).then("read", result=read)
    assert run.check("counter-no-stale-reads").result == valid


@pytest.mark.parametrize(
    ("text", "info", "is_called_lost"),
    [
        ("w1 r1 r1@n2 w2 R1 R1@n2", {"shares_database": True}, False),  # Both replicas may have cached 1.
        ("w1 r1 r1@n2 w2 R1 R1@n2", {}, True),
        ("w1 r1 w2 R1 R1@n2", {"shares_database": True}, True),  # n2 has asked the database.
        ("w1 r r@n2 R R@n2", {"shares_database": True}, True),
        ("w1 r1 w2 R1", {"subject_kind": "service"}, False),  # Its own file may have the 2.
        ("w1 r1 w2 R1", {"subject_kind": "service", "peers": ("n1", "n2", "n3")}, True),
    ],
)
def test_writes_that_stale_caches_may_hide_fail_but_are_not_called_lost(text, info, is_called_lost):
    recording = parse_store_history(text, workload="key-value", **info)
    for row in recording.operations:
        row.time += 10 * NS_PER_S * row.final
    result = judge_check("durability", recording)
    assert (result.result, "lost" in result.why) == ("fail", is_called_lost)
