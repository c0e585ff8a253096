"""Metrics of Paxos: beliefs that came before a quorum, and ballots that decided nothing.

Two proposers compete for one value. There are three acceptors, so two are a quorum. A ballot is [round, proposer].
"""

import pytest

from tests.analysis.metrics.run_builder import RunBuilder
from tests.analysis.metrics.values import AtLeast, claim, claim_of


def paxos_run(*events, **info_fields):
    """Return a run of Paxos for one value. Events are (time in ms, node, name, ballot)."""
    run = RunBuilder(leader_event=None, **info_fields)
    for at_ms, node, event, ballot in events:
        run.event(at_ms, node, event, role="acceptor", slot=0, ballot=ballot, value="a")
    return run


DUEL = (
    (10, "n1", "promised", [1, "n1"]),
    (20, "n2", "promised", [2, "n2"]),
    (30, "n2", "refused", [1, "n1"]),
    (40, "n1", "accepted", [2, "n2"]),
)
"""Ballot 2 displaces ballot 1, and gets its first acceptance."""


SECOND_ACCEPTANCE = (50, "n2", "accepted", [2, "n2"])
"""It completes the quorum of ballot 2."""


BELIEF = (60, "n2", "chosen_seen", [2, "n2"])
"""n2 concludes that its value is chosen."""


def test_a_belief_after_a_quorum_is_not_premature():
    assert paxos_run(*DUEL, SECOND_ACCEPTANCE, BELIEF).value("premature-decisions") == 0


def test_a_belief_before_a_quorum_is_premature():
    assert paxos_run(*DUEL, BELIEF).value("premature-decisions") == 1


def test_beliefs_are_not_measured_without_a_quorum_size():
    assert paxos_run(*DUEL, BELIEF, quorum=None).metric("premature-decisions") is None


def test_a_displaced_ballot_is_wasted():
    assert paxos_run(*DUEL, SECOND_ACCEPTANCE, BELIEF).value("failed-ballots") == 1


def test_no_ballot_is_wasted_before_a_node_knows_the_decision():
    assert paxos_run(*DUEL, SECOND_ACCEPTANCE).metric("failed-ballots") is None


def test_only_beliefs_that_name_a_ballot_are_samples():
    run = paxos_run(*DUEL).event(50, "n3", "learned", value="a")
    assert claim(run, "premature-decisions") is None
    run.event(60, "n2", "learned", ballot=[2, "n2"], value="a")
    assert run.metric("premature-decisions").samples == 1


@pytest.mark.parametrize(("slot", "wasted"), [(0, 1), (None, 1), (1, 0)])
def test_a_ballot_is_wasted_only_in_a_decided_slot(slot, wasted):
    run = paxos_run(BELIEF).event(70, "n1", "promised", slot=slot, ballot=[3, "n1"])
    assert claim(run, "failed-ballots") == wasted


@pytest.mark.parametrize(
    ("events", "outcome", "expected"),
    [
        pytest.param([*DUEL, SECOND_ACCEPTANCE], "info", 0.045, id="chosen"),
        pytest.param(DUEL, "info", AtLeast(9.995), id="never chosen"),
        pytest.param([], "ok", None, id="the acceptors report nothing"),
    ],
)
def test_time_to_consensus_runs_from_the_first_proposal_to_the_quorum(events, outcome, expected):
    run = paxos_run(*events, workload="consensus").call(0, 1, f="read")
    run.call(5, 100, outcome, f="propose").call(8, 100, "info", f="propose")
    assert claim(run, "time-to-consensus") == expected


@pytest.mark.parametrize(
    ("first", "second", "expected"), [("ok", "ok", 30), ("ok", "info", 100), ("info", "info", AtLeast(100))]
)
def test_decision_latency_runs_from_the_first_proposal_to_the_first_response(first, second, expected):
    run = paxos_run(workload="consensus").call(10, 100, first, f="propose").call(20, 20, second, f="propose")
    latency = run.metric("decision-latency")
    assert (claim_of(latency), latency.samples) == (expected, 1)


@pytest.mark.parametrize(
    ("workload", "quorum", "f", "measured"),
    [
        ("consensus", None, "propose", {"decision-latency"}),
        ("consensus", 2, "read", set()),
        ("log", 2, "propose", set()),
    ],
)
def test_times_of_a_decision_need_a_proposal_for_a_single_value(workload, quorum, f, measured):
    run = paxos_run(workload=workload, quorum=quorum).call(10, 100, "info", f=f)
    assert {"time-to-consensus", "decision-latency"}.intersection(run.metrics()) == measured
