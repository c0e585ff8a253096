"""How long it takes to detect that the leader has failed, and to replace it.

A takeover lasts from the fault that stops a leader until the next leader is elected. If none is elected by the end of
the run, the time is a lower bound. n1 leads from the start. Times are in ms, and metrics in seconds.
"""

import pytest

from tests.analysis.metrics.leaders import CRASH_MS, SECOND_LEADER, Election, with_crash, with_leaders
from tests.analysis.metrics.run_builder import END_MS, GRACE_MS


def test_takeover_lasts_from_the_leaders_crash_to_the_next_leader():
    run = with_crash(with_leaders(SECOND_LEADER))
    assert run.value("takeover-time") == pytest.approx(0.7)


def test_a_crash_of_a_follower_is_no_takeover():
    run = with_crash(with_leaders(SECOND_LEADER), node="n3")
    assert run.metric("takeover-time") is None


def test_unfinished_takeover_is_a_lower_bound():
    metric = with_crash(with_leaders()).metric("takeover-time")
    assert (metric.value, metric.is_lower_bound) == (pytest.approx((END_MS - CRASH_MS) / 1000), True)


def test_unfinished_takeover_may_outlast_a_longer_one_that_finished():
    run = with_crash(with_leaders(Election(6000, "n2", term=2)), at_ms=1000, node="n1", until_ms=1500)
    metric = with_crash(run, at_ms=END_MS - GRACE_MS - 100, node="n2", until_ms=END_MS).metric("takeover-time")
    assert (metric.value, metric.is_lower_bound) == (pytest.approx(5), True)


def test_no_takeover_if_the_leader_outlasts_its_pause():
    assert with_leaders().fault(1000, 1050, "pause", targets=["n1"]).metric("takeover-time") is None


def test_longest_takeover_counts_and_all_are_listed():
    run = with_leaders(Election(1200, "n2", term=2), Election(5900, "n3", term=3))
    run = with_crash(run, at_ms=1000, node="n1", until_ms=1500)
    run = with_crash(run, at_ms=5000, node="n2", until_ms=6000)
    metric = run.metric("takeover-time")
    assert (metric.value, metric.samples) == (pytest.approx(0.9), 2)
    assert [entry["seconds"] for entry in metric.extra["each"]] == [pytest.approx(0.2), pytest.approx(0.9)]


@pytest.mark.parametrize(
    ("fault", "is_takeover"),
    [
        pytest.param({"groups": [["n1"], ["n2", "n3"]]}, True, id="leader in the minority"),
        pytest.param({"groups": [["n1", "n2"], ["n3"]]}, False, id="leader in the majority"),
        pytest.param({"cuts": [["n1", "n2"], ["n3", "n1"]]}, True, id="each link blocked one way"),
        pytest.param({"cuts": [["n1", "n2"], ["n2", "n1"]]}, False, id="one link blocked both ways"),
        pytest.param(
            {"groups": [["n1", "c1"], ["n2", "n3"]], "cuts": [["n1", "n2"], ["n1", "n3"], ["c1", "n2"]]},
            True,
            id="a client is no part of a majority",
        ),
    ],
)
def test_partition_starts_a_takeover_only_if_the_leader_loses_its_majority(fault, is_takeover):
    run = with_leaders(Election(1500, "n2", term=2)).fault(1000, 3000, "partition", **fault)
    assert (run.metric("takeover-time") is not None) == is_takeover


def test_detection_lasts_to_the_first_election_begun_after_the_fault():
    run = (
        with_leaders(SECOND_LEADER)
        .event(CRASH_MS - 100, "n3", "became_candidate")
        .event(CRASH_MS + 400, "n2", "became_candidate")
    )
    assert with_crash(run).value("detect-time") == pytest.approx(0.4)


def test_only_suspecting_the_leader_counts_as_detection():
    run = (
        with_leaders(SECOND_LEADER)
        .event(CRASH_MS + 200, "n2", "suspected", of="n3")
        .event(CRASH_MS + 300, "n3", "suspected", of="n1")
    )
    assert with_crash(run).value("detect-time") == pytest.approx(0.3)


def test_a_node_restarted_may_lead_again():
    run = with_crash(with_leaders()).event(CRASH_MS + 1000, "n1", "became_leader", incarnation=1, term=5)
    assert run.value("takeover-time") == 1.0


def test_an_election_is_not_charged_to_a_fault_that_the_leader_survived():
    run = (
        with_leaders(Election(5300, "n2", term=2))
        .event(5200, "n2", "became_candidate")
        .fault(1000, 1050, "pause", targets=["n1"])
    )
    run.fault(5000, 6000, "loss")
    assert run.metric("takeover-time") is run.metric("detect-time") is None


@pytest.mark.parametrize(("earlier_fault", "seconds"), [("delay", 0.3), ("pause", 0.5)])
def test_takeover_starts_at_the_fault_that_stopped_the_leader(earlier_fault, seconds):
    """A pause already silences the leader. Under a delay it goes on, until it crashes."""
    run = with_leaders(Election(1500, "n2", term=2)).fault(1000, 3000, earlier_fault, targets=["n1"])
    run = with_crash(run, at_ms=1200)
    assert run.value("takeover-time") == pytest.approx(seconds)
