"""Locks: histories with two owners at once, and with fencing tokens that do not grow.

`parse_lock_history` explains the notation.
"""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder

REFUSED = "fail:precondition-failed"


def parse_lock_history(text: str, **options) -> RecordingBuilder:
    """Parse operations on one lock, separated by spaces.

    a:0-5     a requests the lock at 0 ms, and gets it at 5 ms
    a:0-5=7   the same, with fencing token 7
    a!20      a releases the lock at 20 ms
    a!20?     the release gets no answer
    a!20-     the release is refused: the service says that a does not hold the lock
    a!20x     the service aborts the release, which says nothing about the lock
    """
    run = RecordingBuilder(workload_options=options)
    for word in text.split():
        if "!" in word:
            add_release(run, word)
        else:
            add_acquire(run, word)
    return run


def add_acquire(run: RecordingBuilder, word: str) -> None:
    request, _, token = word.partition("=")
    owner, span = request.split(":")
    begin_ms, end_ms = map(int, span.split("-"))
    result = {"owner": owner, "token": int(token)} if token else {"owner": owner}
    run.call("acquire", begin_ms, end_ms, value={"owner": owner}, result=result)


def add_release(run: RecordingBuilder, word: str) -> None:
    owner, time = word.rstrip("?-x").split("!")
    begin_ms = int(time)
    end_ms = None if word.endswith("?") else begin_ms + 1
    outcome = {"-": REFUSED, "x": "fail:abort"}.get(word[-1], "ok")
    value = {"owner": owner}
    run.call("release", begin_ms, end_ms, outcome, value=value, result=value, refused=outcome == REFUSED)


@pytest.mark.parametrize(
    ("text", "options", "verdict"),
    [
        ("a:0-5 a!20 b:21-25", {}, "pass"),
        ("a:0-5 a!20 b:3-25", {}, "pass"),  # b waited for the lock.
        ("a:0-5 b:10-15 a!20", {}, "fail"),
        ("a:0-5 b:10-15", {}, "fail"),  # Never released.
        ("a:0-5 a!20 b:21-25 b!30 a!40", {}, "pass"),
        ("a:0-5 b:60-65 a!70", {"lease": 0.05}, "pass"),  # The lease of a ended after 50 ms.
        ("a:0-5 b:40-45 a!70", {"lease": 0.05}, "fail"),
        ("a:0-5 a!20- b:21-25", {}, "fail"),  # The service forgot that a held the lock.
        ("a:0-5 a!20x a!30 b:31-35", {}, "pass"),
        ("a:0-5 a!20? a!30- b:31-35", {}, "pass"),
        ("a:0-5 a!60- b:61-65", {"lease": 0.05}, "pass"),
        ("a:0-5 a!20", {}, "unknown"),
    ],
)
def test_a_lock_has_one_owner_at_a_time(text, options, verdict):
    assert parse_lock_history(text, **options).check("mutual-exclusion").result == verdict


@pytest.mark.parametrize(
    ("text", "verdict"),
    [
        ("a:0-5=1 b:10-15=2 c:20-25=9", "pass"),
        ("a:0-15=2 b:10-12=1", "pass"),  # Concurrent requests may be granted in either order.
        ("a:0-5=2 b:10-15=1", "fail"),
        ("a:0-5=3 b:1-6=2 c:7-9=4 d:10-15=3", "fail"),
        ("a:0-15=2 b:10-12=2", "fail"),
        ("a:0-5 b:10-15", "unknown"),
        ("a:0-5=1", "unknown"),
    ],
)
def test_fencing_tokens_grow_with_each_owner(text, verdict):
    assert parse_lock_history(text).check("fencing-tokens").result == verdict


@pytest.mark.parametrize(
    ("text", "verdict"),
    [
        ("a:0-5 a!20", "fail"),
        ("a:0-5", "pass"),  # Still held.
        ("a:0-5 a!20?", "pass"),  # The release is indeterminate.
        ("a:0-5 a!10? a!20-", "fail"),  # The second release shows that the first took effect.
        ("a:0-15 a!10-", "pass"),  # The release came before the grant.
        ("a:0-5 a!20 b:21-25 b!35", "pass"),  # b released it in the meantime.
        ("a:0-5 a!20 b:38-45", "pass"),  # Both requested it at the same time.
    ],
)
def test_a_free_lock_must_be_granted(text, verdict):
    run = parse_lock_history(text).call("acquire", 30, 40, REFUSED, value={"owner": "z"}, refused=True)
    assert run.check("free-lock-granted").result == verdict


def test_a_release_that_met_a_conflict_leaves_the_lock_with_its_owner():
    run = parse_lock_history("a:0-5").call("release", 10, 11, "fail:txn-conflict", value={"owner": "a"}, refused=True)
    run.call("acquire", 20, 21, REFUSED, value={"owner": "z"}, refused=True)
    assert run.check("free-lock-granted").result == "pass"
    add_release(run, "a!30")
    add_acquire(run, "b:40-45")
    assert run.check("mutual-exclusion").result == "pass"


def test_a_request_without_an_answer_may_hold_the_lock_for_ever():
    run = parse_lock_history("a:0-5 a!20").call("acquire", 21, None, value={"owner": "b"})
    run.call("acquire", 30, 40, REFUSED, value={"owner": "z"}, refused=True)
    assert run.check("free-lock-granted").result == "pass"


@pytest.mark.parametrize(
    ("refusals_ms", "verdict"),
    [
        ((30, 40), "pass"),  # The acquire of b arrived after its first release.
        ((70, 80), "pass"),  # It arrived even later.
        ((30, 70), "fail"),  # It cannot have taken the lock both before and after c.
    ],
)
def test_a_request_without_an_answer_takes_the_lock_only_once(refusals_ms, verdict):
    run = parse_lock_history("a:0-5 a!10 b!20- b!48 c:50-55 c!60")
    run.call("acquire", 12, 18, "info:net-timeout", value={"owner": "b"})
    for begin_ms in refusals_ms:
        run.call("acquire", begin_ms, begin_ms + 5, REFUSED, value={"owner": f"z{begin_ms}"}, refused=True)
    assert run.check("free-lock-granted").result == verdict
