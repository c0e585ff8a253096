"""Checks of elections and leaders.

Each event is written as `node event field=value`. `@100` sets its time in ms, `@end-10` is 10 ms before the run ends,
`@grace` is 2 s before it ends, `n1/1` is n1 after a restart, and `!` marks an event that the runner recorded. A run
has three nodes, so two are a quorum.
"""

import pytest

from chaosctl import Facts
from tests.analysis.checks.recording_builder import RecordingBuilder


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 became_leader term=1; n2 became_leader term=2", "pass"),
        ("n1 became_leader term=1; n1/1 became_leader term=1", "pass"),  # The same node won twice.
        ("n1 became_leader term=1; n2 became_leader term=1", "fail"),
        ("n1 became_leader term=1; n2 became_leader term=2; n3 became_leader term=1", "fail"),
        ("n1 voted term=1 candidate=n1", "unknown"),
    ],
)
def test_one_leader_per_term(events, verdict):
    assert RecordingBuilder(events).check("election-safety").result == verdict


def test_evidence_shows_both_leaders():
    result = RecordingBuilder("@5 n1 became_leader term=7; @9 n2 became_leader term=7").check("election-safety")
    assert result.why == "n1 and n2 both became leader of term 7."
    assert [item.text for item in result.evidence] == [
        "n1 became leader of term 7 at 0.005 s",
        "n2 became leader of term 7 at 0.009 s",
    ]
    assert [item.events for item in result.evidence] == [("n1/0/1",), ("n2/0/1",)]


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 voted term=1 candidate=n1; n1 voted term=2 candidate=n2", "pass"),
        ("n1 voted term=1 candidate=n2; n1/1 voted term=1 candidate=n2", "pass"),  # The request came twice.
        ("n1 voted term=1 candidate=n2; n1 voted term=1 candidate=n3", "fail"),
        ("n1 voted term=1 candidate=n2; n1/1 voted term=1 candidate=n3", "fail"),  # Forgot its vote in a crash.
        ("n1 became_leader term=1", "unknown"),
    ],
)
def test_one_vote_per_term(events, verdict):
    assert RecordingBuilder(events).check("one-vote-per-term").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 voted term=1 candidate=n1; n1 voted term=3 candidate=n2; n2 voted term=1 candidate=n1", "pass"),
        ("n1 voted term=3 candidate=n2; n1/1 voted term=2 candidate=n3", "fail"),
        ("n1 voted term=3 candidate=n1; n1 became_leader term=3; n1/1 voted term=2 candidate=n3", "fail"),
        ("n1 became_candidate term=3; n1 voted term=2 candidate=n2", "fail"),
        ("n1 leader_seen term=3 leader=n3; n1/1 voted term=4 candidate=n1", "pass"),
        ("n1 leader_seen term=3 leader=n3; n1/1 voted term=2 candidate=n1", "fail"),  # Forgot whom it followed.
        # A candidacy that a crash undid before it was on disk:
        ("n1 voted term=1 candidate=n1; n1 became_candidate term=3; n1/1 voted term=2 candidate=n2", "pass"),
        ("n1 stepped_down term=1", "unknown"),
    ],
)
def test_terms_grow_across_restarts(events, verdict):
    assert RecordingBuilder(events).check("monotonic-terms").result == verdict


def test_resent_vote_is_no_decrease():
    run = RecordingBuilder("n1 voted term=1 candidate=n1; n1/1 voted term=2 candidate=n2").resend_event(0)
    assert run.check("monotonic-terms").result == "pass"


def test_vote_that_arrives_after_a_restart_is_no_decrease():
    run = RecordingBuilder("n1/1 voted term=2 candidate=n2; n1 voted term=1 candidate=n1")
    assert run.check("monotonic-terms").result == "pass"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 voted term=1 candidate=n1; n2 voted term=1 candidate=n1; n1 became_leader term=1 votes=n1+n2", "pass"),
        ("n1 voted term=1 candidate=n1; n1 became_leader term=1 votes=n1+n2; n2 voted term=1 candidate=n1", "pass"),
        ("n1 voted term=1 candidate=n1; n1 became_leader term=1; n2 voted term=1 candidate=n1", "pass"),
        ("n1 voted term=1 candidate=n1; n1 became_leader term=1 votes=n1+n2", "fail"),
        ("n1 voted term=1 candidate=n1; n2 voted term=2 candidate=n1; n1 became_leader term=1 votes=n1+n2", "fail"),
        ("n1 voted term=1 candidate=n1; n2 voted term=1 candidate=n3; n1 became_leader term=1 votes=n1+n2", "fail"),
        # n2's answer came twice, n3's vote was cast and never counted:
        (
            "n1 voted term=1 candidate=n1; n1 became_leader term=1 votes=n1/0+n1/1; n2 voted term=1 candidate=n1",
            "fail",
        ),
        ("n1 voted term=1 candidate=n1", "unknown"),
    ],
)
def test_leader_needs_a_quorum(events, verdict):
    assert RecordingBuilder(events).check("elected-by-quorum").result == verdict


def test_repeated_vote_counts_once():
    run = RecordingBuilder("n1 voted term=1 candidate=n1; n1/1 voted term=1 candidate=n1; n1 became_leader term=1")
    assert run.resend_event(0).check("elected-by-quorum").result == "fail"


def test_votes_of_non_members_do_not_count():
    events = "n1 voted term=1 candidate=n1; n4 voted term=1 candidate=n1; n1 became_leader term=1"
    run = RecordingBuilder(events, nodes=4, quorum=2, placement={"voter": ("n1", "n2", "n3")})
    assert run.check("elected-by-quorum").result == "fail"


def test_votes_are_not_counted_without_a_quorum_size():
    assert RecordingBuilder("n1 became_leader term=1", quorum=None).check("elected-by-quorum").result == "unknown"


def test_votes_are_not_counted_in_an_incomplete_recording():
    incomplete = RecordingBuilder("n1 became_leader term=1")
    incomplete.complete = False
    assert incomplete.check("elected-by-quorum").result == "unknown"


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ("0-10 n1/1, 20-30 n2/2", "pass"),
        ("0-30 n1/1, 10-20 n2/2", "pass"),  # The requests are concurrent.
        ("0-10 n2/2, 5-30 n1/1", "pass"),  # Invoked before the newer one completed.
        ("0-10 n2/2, 20-30 n1/1", "fail"),
        ("0-10 n1/1, 5-15 n2/1", "fail"),  # One term, two leaders.
        ("0-10 n2/2, 11-20 n3/3, 30-40 n2/2", "fail"),
    ],
)
def test_clients_never_see_an_old_leader(answers, verdict):
    assert _parse_leader_queries(answers).check("fencing").result == verdict


def test_refusals_are_not_answers():
    run = RecordingBuilder().call("who-leads", 0, 10, "fail:temporarily-unavailable").call("who-leads", 20, None)
    assert run.check("fencing").result == "unknown"


LEADER_EVENTS = {"leader_event": "became_leader", "stepped_down_event": "stepped_down"}


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("@100 n1 became_leader term=1", "pass"),
        ("@100 n1 became_leader term=1; n1 stepped_down term=1; @grace-1000 n2 became_leader term=2", "pass"),
        ("@100 n1 became_leader term=1; @end-10 n2 became_leader term=2", "pass"),  # A brief overlap at the end.
        ("@100 n1 became_leader term=1; @end-200 n1 stepped_down term=1", "pass"),
        ("@100 n1 became_leader term=1; @grace-1000 n2 became_leader term=2", "fail"),  # Two leaders for three seconds.
        ("@100 n1 became_leader term=1; @5000 n1 stepped_down term=1", "fail"),
        ("@100 n1 voted term=1 candidate=n2", "fail"),
        ("@100 n1 became_leader term=1; @5000 !n1 killed incarnation=0; @5100 !n1 started; @5200 !n1 ready", "fail"),
        # An event that arrives after the node's crash does not make it leader:
        ("@100 !n1 killed incarnation=0; @101 n1 became_leader term=1; @200 !n1 started; @300 !n1 ready", "fail"),
        ("@100 n1 became_leader term=1; @5000 !n1 killed incarnation=0", "unknown"),  # n1 did not come back.
        ("@100 !n1 ready", "unknown"),  # Nodes that emit nothing.
    ],
)
def test_one_leader_at_the_end(events, verdict):
    assert RecordingBuilder(events, **LEADER_EVENTS).check("eventual-leader").result == verdict


def test_unknown_without_leader_event():
    assert RecordingBuilder("n1 became_leader term=1").check("eventual-leader").result == "unknown"


def _parse_leader_queries(answers: str) -> RecordingBuilder:
    """Parse `0-10 n1/1`: asked at 0 ms, answered at 10 ms that n1 leads term 1."""
    run = RecordingBuilder()
    for answer in answers.split(", "):
        span, leading = answer.split()
        begin, end = span.split("-")
        leader, term = leading.split("/")
        run.call("who-leads", float(begin), float(end), result={"leader": leader, "term": int(term)})
    return run


ALL_FOLLOW_N3 = "n3 became_leader term=2; n1 leader_seen term=2 leader=n3; n2 leader_seen term=2 leader=n3"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (ALL_FOLLOW_N3, "pass"),
        ("n1 leader_seen term=2 leader=n3; n3 became_leader term=2; n2 leader_seen term=2 leader=n3", "pass"),
        ("n3 became_leader term=2; n1 leader_seen term=2 leader=n3", "fail"),  # n2 knows no leader.
        ("n3 became_leader term=2; n1 leader_seen term=2 leader=n3; n2 leader_seen term=1 leader=n1", "fail"),
        (f"{ALL_FOLLOW_N3}; @5000 n3 stepped_down term=2", "fail"),  # The agreed leader has stepped down.
        (f"{ALL_FOLLOW_N3}; @5000 !n1 killed incarnation=0; !n1 started; !n1 ready", "fail"),  # n1 forgot it.
        (f"{ALL_FOLLOW_N3}; @5000 !n1 killed incarnation=0", "pass"),  # Only running nodes have to agree.
        (f"{ALL_FOLLOW_N3}; @5000 !n3 killed incarnation=0", "unknown"),  # The agreed leader is down.
        ("n3 became_leader term=2", "unknown"),
    ],
)
def test_members_agree_on_a_running_leader(events, verdict):
    assert RecordingBuilder(events, **LEADER_EVENTS).check("leader-agreement").result == verdict


@pytest.mark.parametrize(
    ("query", "groups", "verdict"),
    [
        ((1100, 1150, "n1"), [["n1"], ["n2", "n3"]], "fail"),
        ((1100, 1150, "n2"), [["n1"], ["n2", "n3"]], "unknown"),  # The minority got no request.
        ((990, 1150, "n1"), [["n1"], ["n2", "n3"]], "unknown"),  # Sent before the partition.
        ((1100, 2050, "n1"), [["n1"], ["n2", "n3"]], "pass"),  # Answered after the partition healed.
        ((1100, 1150, "n1"), [], "unknown"),  # A bridge or a one-way cut has no sides.
        ((1100, 1150, "n1"), [["n1"], ["n2"], ["n3"]], "fail"),
    ],
)
def test_minority_does_not_serve(query, groups, verdict):
    """A query is (start in ms, end in ms, node). The partition lasts from 1000 to 2000 ms."""
    start_ms, end_ms, node = query
    run = RecordingBuilder().fault(1000, 2000, groups=groups)
    run.call("who-leads", start_ms, end_ms, node=node)
    assert run.check("no-minority-progress").result == verdict


@pytest.mark.parametrize(("node", "verdict"), [("n1", "pass"), ("n3", "fail")])
def test_tie_breaker_decides_between_halves(node, verdict):
    run = RecordingBuilder(nodes=4, facts=Facts(tie_breaker="n2"))
    run.fault(1000, 2000, groups=[["n1", "n2"], ["n3", "n4"]])
    run.call("who-leads", 1100, 1150, node=node).call("who-leads", 1200, 1250, "fail:abort", node="n3")
    assert run.check("no-minority-progress").result == verdict


def test_the_size_of_a_minority_counts_only_voters():
    run = RecordingBuilder(nodes=5, members=("n1", "n2", "n3")).call("who-leads", 1100, 1150, node="n4")
    run.fault(1000, 2000, groups=[["n1", "n4", "n5"], ["n2", "n3"]])
    assert run.check("no-minority-progress").why.endswith("had no majority (1 of 3 voters).")


def test_followers_reveal_a_second_leader():
    run = RecordingBuilder("n1 became_leader term=1; n2 leader_seen term=1 leader=n3")
    assert run.check("election-safety").result == "fail"


def test_grants_grow_across_restarts():
    run = RecordingBuilder("n1 granted term=9 candidate=n2; n1/1 granted term=5 candidate=n3")
    assert run.check("monotonic-terms").result == "fail"


@pytest.mark.parametrize(
    ("leader", "behind", "verdict"),
    [("n1", [], "pass"), ("n2", ["n1"], "pass"), ("n1", ["n1"], "fail"), ("n1", ["n1", "n2"], "pass")],
)
def test_leader_has_committed_entries(leader, behind, verdict):
    run = RecordingBuilder(f"{leader} became_leader term=1", nodes=3, facts=Facts(nodes_behind=tuple(behind)))
    assert run.check("leader-completeness").result == verdict


def test_each_role_has_its_own_terms():
    run = RecordingBuilder("n1 granted term=9 candidate=n2; n1 became_leader term=5")
    assert run.check("monotonic-terms").result == "pass"
