"""Locks: histories with two owners at once, and with fencing tokens that do not grow.

`parse_lock_history` explains the notation.
"""

import pytest

from chaosctl.analysis.metrics import measure
from chaosctl.runner.workloads.lock import LockOptions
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
    run = RecordingBuilder(facts=LockOptions(**options).facts())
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
        ("a:0-70 b:60-65", {"lease": 0.05}, "pass"),  # The response to a took longer than its lease.
        ("a:30-70 b:60-65", {"lease": 0.05}, "fail"),
        ("b:0-1 b!2 a:5-10 b:15-20", {}, "fail"),  # An earlier release of b is no excuse.
        ("a:0-5 a!20- b:21-25", {}, "fail"),  # The service forgot that a held the lock.
        ("a:0-5 a!20x a!30 b:31-35", {}, "pass"),
        ("a:0-5 a!20? a!30- b:31-35", {}, "pass"),
        ("a:0-5 a!60- b:61-65", {"lease": 0.05}, "pass"),
        ("a:0-5 a!20", {}, "unknown"),
    ],
)
def test_a_lock_has_one_owner_at_a_time(text, options, verdict):
    assert parse_lock_history(text, **options).check("mutual-exclusion").result == verdict


@pytest.mark.parametrize(("options", "verdict"), [({}, "fail"), ({"lease": 0.05}, "unknown")])
def test_a_grant_after_the_end_of_a_lease_does_not_fail_linearizability(options, verdict):
    assert parse_lock_history("a:0-5 b:60-65", **options).check("linearizable").result == verdict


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


def leased(text: str, *refusals_ms: int) -> RecordingBuilder:
    """Return a history with a lease of 1 s, and an acquire that is refused at each of these times."""
    run = parse_lock_history(text, lease=1.0)
    for number, begin_ms in enumerate(refusals_ms):
        run.call("acquire", begin_ms, begin_ms + 5, REFUSED, value={"owner": f"z{number}"}, refused=True)
    return run


def overrun_ms(run: RecordingBuilder) -> int | None:
    value = measure(run.recording(), ["lease-overrun"]).find("lease-overrun")
    return None if value is None else round(1000 * value.value)


@pytest.mark.parametrize(
    ("text", "refusals_ms", "overrun", "verdict"),
    [
        ("a:0-5", (900,), None, "pass"),  # Nobody asked after the lease.
        ("a:0-5 b:1100-1105", (900,), 0, "pass"),
        ("a:0-5 b:2100-2105", (1305, 1905), 900, "pass"),
        ("a:0-5 b:2200-2205", (1305, 2105), 1100, "fail"),
        ("a:0-5", (2105,), 1100, "fail"),
        ("a:0-5 b:2100-2120", (2105,), 0, "pass"),  # b may have had the lock by then.
        ("a:0-5", (2105, 2106), None, "pass"),  # The two requests may have been in each other's way.
        ("a:0-5", (2105, 2106, 2205, 2206), 1201, "fail"),
        ("a:0-5 b:1100-1105 b!1200", (1300,), 0, "fail"),  # The grant to b has shown that a is gone.
    ],
)
def test_a_lock_must_be_free_a_whole_lease_after_its_lease(text, refusals_ms, overrun, verdict):
    run = leased(text, *refusals_ms)
    assert (overrun_ms(run), run.check("free-lock-granted").result) == (overrun, verdict)


@pytest.mark.parametrize(
    ("text", "refusals_ms", "verdict"),
    [
        ("a:0-5", (3100, 4000), "unknown"),  # The recovery is at 3105 ms, and may have renewed the lease.
        ("a:0-5", (3100, 4200), "fail"),
        ("a:0-5 b:4700-4705", (3100, 4600), "pass"),  # As etcd does.
        ("a:0-5 b:6300-6305", (3100, 6200), "fail"),
        ("a:0-5 b:3100-3105", (2900,), "pass"),  # The fault was still active.
    ],
)
def test_a_recovery_may_renew_a_lease(text, refusals_ms, verdict):
    assert leased(text, *refusals_ms).fault(500, 3000).check("free-lock-granted").result == verdict


@pytest.mark.parametrize(
    ("text", "refusals_ms", "overrun"),
    [
        ("a:0-5", (2500, 3400), None),  # b may have taken the lock at 2505 ms.
        ("a:0-5", (2500, 3605), 100),  # But only once.
        ("a:0-5 b!900-", (2500, 3400), 2395),
        ("a:900-905", (2500,), 595),  # The grant to a has shown that b is gone.
        ("a:0-5 b!700-", (2500, 3400), None),  # The fault may have held the acquire back until after this release.
    ],
)
def test_a_request_without_an_answer_explains_one_lease_unless_it_is_released(text, refusals_ms, overrun):
    run = leased(text, *refusals_ms).fault(500, 800).call("acquire", 550, 650, "info:net-timeout", value={"owner": "b"})
    assert overrun_ms(run) == overrun
