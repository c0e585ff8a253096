"""Checks of leases and fencing tokens.

A lease expires `at_most` seconds after its event. Its holder writes to a shared resource with a fencing token,
which grows with each lease. The position of a write is its place in the order in which the resource applied them.

Each event is written as `node event field=value`. `@100` sets its time in ms, `n1/1` is n1 after a restart, and `!`
marks an event that the runner recorded.
"""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.verdict.runner_events import machine_busy


def with_writes(*writes: tuple[int, int]) -> RecordingBuilder:
    """Return a run with acknowledged work, given as (position, token)."""
    run = RecordingBuilder()
    for position, token in writes:
        result = {"holder": "n1", "token": token, "position": position}
        run.then("work", result=result)
    return run


@pytest.mark.parametrize(
    ("writes", "verdict"),
    [
        ([(1, 5), (2, 5), (3, 9)], "pass"),
        ([(1, 5), (3, 9), (2, 5)], "pass"),  # Applied in order, but answered out of order.
        ([(1, 5), (2, 9), (3, 5)], "fail"),
        ([(2, 9), (7, 5)], "fail"),  # Gaps between positions do not matter.
        ([], "unknown"),
    ],
)
def test_writes_follow_token_order(writes, verdict):
    assert with_writes(*writes).check("fencing").result == verdict


def test_unanswered_writes_count():
    run = with_writes((1, 5), (3, 9)).events("n6 written token=12 holder=n2 position=2")
    result = run.check("fencing")
    assert result.result == "fail"
    assert [item.text.partition(",")[0] for item in result.evidence] == [
        "the resource accepted write 2 of n2 with token 12",
        "the resource accepted write 3 of n1 with token 9",
    ]


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("@100 n1 became_leader term=5 at_most=0.4; @600 n2 became_leader term=6 at_most=0.4", "pass"),
        ("@100 n1 became_leader term=5 at_most=0.4; @300 n2 became_leader term=6 at_most=0.4", "fail"),
        # Stopped early, so another may begin:
        (
            "@100 n1 became_leader term=5 at_most=0.4; @200 n1 stepped_down term=5;"
            "@300 n2 became_leader term=6 at_most=0.4",
            "pass",
        ),
        # The lease expired, although the paused holder reports that late:
        (
            "@100 n1 became_leader term=5 at_most=0.4; @600 n2 became_leader term=6 at_most=0.4;"
            "@900 n1 stepped_down term=5",
            "pass",
        ),
        # Renewed:
        (
            "@100 n1 became_leader term=5 at_most=0.4; @400 n1 renewed term=10 at_most=0.4;"
            "@600 n2 became_leader term=6 at_most=0.4",
            "fail",
        ),
        ("@100 n1 became_leader term=5 at_most=0.4; @300 n1/1 became_leader term=10 at_most=0.4", "pass"),
        # A crash ends the lease, even if the holder's event arrives later:
        (
            "@100 n1 became_leader term=5 at_most=0.4; @150 !n1 killed incarnation=0;"
            "@300 n2 became_leader term=6 at_most=0.4",
            "pass",
        ),
        (
            "@100 !n1 killed incarnation=0; @101 n1 became_leader term=5 at_most=0.4;"
            "@300 n2 became_leader term=6 at_most=0.4",
            "pass",
        ),
        ("@100 n1 stepped_down term=5", "unknown"),
    ],
)
def test_leases_do_not_overlap(events, verdict):
    assert RecordingBuilder(events).check("no-overlapping-leases").result == verdict


@pytest.mark.parametrize(
    ("drifts", "expiry_ms"),
    [
        ([], 460),
        ([("n1", 0, None, -0.1)], 500),
        ([("n1", 0, None, 1.0)], 280),
        ([("n1", 0, 300, -0.5)], 560),  # It loses 100 ms while it holds the lease.
        ([("n1", 400, 2000, -0.8)], 700),  # The last 60 ms take five times as long.
        ([("n1", 0, None, -0.5), ("n1", 200, 600, -0.5)], 1020),
        ([("n2", 0, None, -0.8)], 460),
    ],
)
@pytest.mark.parametrize(("after_expiry_ms", "verdict"), [(-1, "fail"), (1, "pass")])
def test_a_lease_expires_by_the_clock_of_its_holder(drifts, expiry_ms, after_expiry_ms, verdict):
    """The lease lasts for 360 ms of the holder's clock, which it reports as at most 400 ms."""
    run = RecordingBuilder("@100 n1 became_leader term=5 at_most=0.4", tolerated_drift=0.1)
    run.events(f"@{expiry_ms + after_expiry_ms} n2 became_leader term=6 at_most=0.4")
    for node, from_ms, to_ms, drift in drifts:
        run.fault(from_ms, to_ms, kind="clock", keys={"target": node, "drift": drift}, targets=(node,))
    assert run.check("no-overlapping-leases").result == verdict


@pytest.mark.parametrize(
    ("delay_at_ms", "verdict"), [(1000, "fail"), (4599, "fail"), (4600, "unknown"), (5310, "unknown"), (5311, "fail")]
)
def test_only_a_delay_during_a_lease_or_one_duration_before_it_explains_an_overlap(delay_at_ms, verdict):
    """The leases overlap by 90 ms, which is exactly what a delay of 30 ms can explain."""
    run = RecordingBuilder("@5000 n1 became_leader term=5 at_most=0.4; @5310 n2 became_leader term=6 at_most=0.4")
    assert run.events(machine_busy((delay_at_ms, 30))).check("no-overlapping-leases").result == verdict
