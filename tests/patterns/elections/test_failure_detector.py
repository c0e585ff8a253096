"""Failure detectors: each rule, the monitor, and the metrics against Chen's closed form.

chaosctl/patterns/elections/suspicion.py explains the rules. Times are in seconds. `record_heartbeat(now,
number)` reports a heartbeat, and the node is suspected after `fresh_until`. A mistake is a suspicion of a running node.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import math

import pytest

from benchmarks.failure_detectors import closed_form, simulated
from chaosctl.patterns.elections.failure_detector import Heartbeat, Monitor, Suspects, SuspectsOk
from chaosctl.patterns.elections.suspicion import FixedTimeout, NfdOptions, NfdS, PhiAccrual
from tests.patterns.fake_calls import FakeCalls


def phi_after(intervals: list[float], threshold: float = 8.0) -> PhiAccrual:
    """Return a detector that has heard heartbeats at these intervals."""
    now = 0.0
    detector = PhiAccrual(threshold, 0.1, now=now)
    for interval in intervals:
        now += interval
        detector.record_heartbeat(now)
    return detector


def make_monitor(calls: FakeCalls) -> Monitor:
    calls.placement = {"monitor": ("n1",), "watched": ("n1", "n2", "n3")}
    return Monitor(calls)


# The detectors and the monitor.


def test_fixed_timeout_counts_from_when_the_last_heartbeat_came():
    detector = FixedTimeout(0.25, now=1.0)
    assert detector.fresh_until == 1.25
    detector.record_heartbeat(1.1, 7)
    assert detector.fresh_until == 1.35


def test_nfd_s_counts_from_the_scheduled_send_time():
    detector = NfdS(0.1, 0.05, now=0.0)
    detector.record_heartbeat(0.19, 1)
    assert detector.fresh_until == pytest.approx(0.25)
    detector.record_heartbeat(0.31, 3)
    detector.record_heartbeat(0.32, 2)  # An older heartbeat changes nothing.
    assert detector.fresh_until == pytest.approx(0.45)


def test_phi_accrual_timeout_matches_its_threshold():
    detector = phi_after([0.08, 0.12] * 100, threshold=3.0)
    mean_interval_s = 0.1
    standard_deviation_s = 0.02
    z_score = (detector.fresh_until - detector.last_heartbeat_at - mean_interval_s) / standard_deviation_s
    chance_of_a_longer_interval = 0.5 * math.erfc(z_score / math.sqrt(2))
    assert chance_of_a_longer_interval == pytest.approx(1e-3, rel=1e-6)  # 10 ** -threshold


def test_phi_accrual_waits_longer_for_irregular_heartbeats():
    even, uneven = phi_after([0.1] * 200), phi_after([0.02, 0.18] * 100)
    assert 0.1 < even.timeout() < uneven.timeout() / 2


def test_the_heartbeat_that_starts_phi_accrual_is_no_interval_of_zero():
    assert phi_after([0.0]).timeout() == phi_after([]).timeout()


def test_outage_does_not_inflate_the_phi_accrual_timeout():
    assert phi_after([0.1] * 150 + [60.0, 0.1]).timeout() < 2 * phi_after([0.1] * 152).timeout()


@pytest.mark.trio
async def test_monitor_suspects_a_silent_node_until_its_next_heartbeat():
    calls = FakeCalls("n1", ["n1", "n2", "n3"], NfdOptions(), [])
    role = make_monitor(calls)
    await role.start()
    calls.time = 0.2
    await role.on_heartbeat(Heartbeat(src="n2", number=10))
    calls.time = 0.3
    for suspicion in role.suspicions.values():
        suspicion.is_suspected()
    await role.on_suspects(Suspects(src="c1"))
    await role.on_heartbeat(Heartbeat(src="n3", number=15))
    await role.on_suspects(Suspects(src="c1"))
    assert calls.replied == [SuspectsOk(suspected=["n3"]), SuspectsOk(suspected=[])]


@pytest.mark.thorough
def test_nfd_s_metrics_match_the_closed_form():
    shift_s = 0.05
    measured = simulated(shift_s, heartbeats=3_000)  # About 160 mistakes.
    formula = closed_form(shift_s)
    assert measured.recurrence_s == pytest.approx(formula.recurrence_s, rel=0.2)
    assert measured.duration_s == pytest.approx(formula.duration_s, rel=0.1)
    share_wrong = measured.duration_s / measured.recurrence_s
    assert share_wrong == pytest.approx(formula.duration_s / formula.recurrence_s, abs=0.01)


@pytest.mark.thorough
def test_closed_form_matches_a_hand_calculation():
    formula = closed_form(0.15)  # A mistake begins where two of two heartbeats are missing.
    interval_s = 0.1
    loss = 0.05

    def chance_of_missing(mean_delays: float) -> float:
        """Return the chance that a heartbeat is lost, or takes longer than this multiple of the mean delay."""
        return loss + (1 - loss) * math.exp(-mean_delays)

    chance_of_mistake = (1 - chance_of_missing(25)) * chance_of_missing(5) * chance_of_missing(15)
    assert formula.recurrence_s == pytest.approx(interval_s / chance_of_mistake, rel=1e-3)


# Whole runs.


@pytest.mark.thorough
def test_detection_time_is_within_its_bound(simulate):
    heartbeat_ms = 20
    shift_ms = 30
    suspect_ms = 100
    round_trip_ms = 2
    nfd = simulate("failure-detector/crash", overrides=[f'system.options={{detector="nfd-s", shift="{shift_ms}ms"}}'])
    assert nfd.metric("detection-time") <= (heartbeat_ms + shift_ms) / 1000
    fixed = simulate("failure-detector/crash", overrides=[f'system.options={{failure_timeout="{suspect_ms}ms"}}'])
    assert fixed.metric("detection-time") <= (suspect_ms + round_trip_ms) / 1000


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", ["bully", "ring"])
def test_election_uses_the_configured_detector(pattern, simulate):
    detect_times = {}
    for detector in ("fixed", "phi-accrual"):
        overrides = [f"system.options.detector='{detector}'"]
        run = simulate(f"{pattern}/leader-crash", seed=1, overrides=overrides)
        assert run.verdict == "pass"
        assert run.events("suspected")
        detect_times[detector] = run.metric("detection-time")
    assert detect_times["phi-accrual"] < detect_times["fixed"]  # Regular heartbeats give phi accrual a short timeout.
