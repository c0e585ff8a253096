"""How long it takes to detect that the leader has failed, and to replace it.

A takeover lasts from the fault that stops a leader until the next leader is elected. If none is elected by the end of
the run, the time is a lower bound. n1 leads from the start. Times are in ms, and metrics in seconds.
"""

import pytest

from tests.analysis.metrics.leaders import CRASH_MS, SECOND_LEADER, Election, with_crash, with_leaders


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


@pytest.mark.parametrize(
    ("elected_ms", "under_delay", "seconds"), [(3000, False, 2), (3001, False, None), (3001, True, 2.501)]
)
def test_a_fault_explains_an_election_for_one_timeout_after_its_end(elected_ms, under_delay, seconds):
    run = with_leaders(Election(elected_ms, "n2", term=2))
    if under_delay:
        run.fault(500, 5000, "delay", targets=["n1"])
    assert run.fault(1000, 2000, "pause", targets=["n1"]).value("takeover-time") == seconds


def test_a_fault_that_has_ended_explains_no_election_after_the_next_fault():
    run = with_leaders(Election(2500, "n2", term=2)).fault(1000, 2000, "pause", targets=["n1"])
    assert run.fault(2100, 3000, "loss").metric("takeover-time") is None


def test_a_fault_that_the_leader_survives_can_be_detected():
    run = with_leaders().fault(1000, 2000, "pause", targets=["n1"]).event(1400, "n2", "suspected", of="n1")
    assert (run.value("detect-time"), run.value("takeover-time")) == (0.4, None)


def test_a_node_can_detect_a_crash_once_its_partition_has_healed():
    run = with_leaders(SECOND_LEADER).fault(500, CRASH_MS + 200, "partition", groups=[["n1", "n3"], ["n2"]])
    run.event(CRASH_MS + 100, "n2", "became_candidate").event(CRASH_MS + 200, "n2", "became_candidate")
    assert with_crash(run).value("detect-time") == 0.2


def test_nodes_that_report_no_reaction_have_no_detection_time():
    assert with_crash(with_leaders()).metric("detect-time") is None
    promoted = with_leaders(SECOND_LEADER).event(5000, "n3", "became_candidate")
    assert with_crash(promoted).metric("detect-time") is None


@pytest.mark.parametrize(("elected_ms", "expected"), [(5300, (0.3, False)), (7000, (1, True))])
def test_only_awaited_takeovers_count_if_there_are_any(elected_ms, expected):
    run = with_crash(with_leaders(Election(4000, "n2", term=2), Election(elected_ms, "n3", term=3)))
    measured = run.fault(5000, 6000, "pause", targets=["n2"], keys={"until": "takeover"}).metric("takeover-time")
    assert (measured.value, measured.is_lower_bound) == expected
