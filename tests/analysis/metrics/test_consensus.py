"""Metrics of Paxos: beliefs that came before a quorum, and ballots that decided nothing.

Two proposers compete for one value. There are three acceptors, so two are a quorum. A ballot is [round, proposer].
"""

from tests.analysis.metrics.run_builder import RunBuilder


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
    assert paxos_run(*DUEL, SECOND_ACCEPTANCE, BELIEF).value("premature-beliefs") == 0


def test_a_belief_before_a_quorum_is_premature():
    assert paxos_run(*DUEL, BELIEF).value("premature-beliefs") == 1


def test_beliefs_are_not_measured_without_a_quorum_size():
    assert paxos_run(*DUEL, BELIEF, quorum=None).metric("premature-beliefs") is None


def test_a_displaced_ballot_is_wasted():
    assert paxos_run(*DUEL, SECOND_ACCEPTANCE, BELIEF).value("ballots-wasted") == 1


def test_no_ballot_is_wasted_before_a_node_knows_the_decision():
    assert paxos_run(*DUEL, SECOND_ACCEPTANCE).metric("ballots-wasted") is None
