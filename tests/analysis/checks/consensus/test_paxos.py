"""Checks of consensus and of the rules of Paxos.

A value is chosen once a quorum, here two of three acceptors, has accepted it under one ballot.

Each event is written as `node event field=value`. `n1/1` is n1 after a restart, and `2n1` is the ballot 2.n1.
"""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder, ballot

CHOSEN_1 = "n1 accepted ballot=1n1 value=1; n2 accepted ballot=1n1 value=1"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 learned ballot=1n1 value=1; n2 learned ballot=2n2 value=1", "pass"),
        ("n1 learned value=1; n2 learned value=2", "fail"),
        ("n1 learned slot=0 value=1; n2 learned slot=1 value=2", "pass"),
        ("n1 learned value=1; n2 chosen_seen value=2", "fail"),
        (CHOSEN_1, "pass"),
        # Two values are chosen, although no learner notices:
        (f"{CHOSEN_1}; n2/1 accepted ballot=2n3 value=2; n3 accepted ballot=2n3 value=2", "fail"),
        # One value under two ballots is not chosen, so the other may be:
        (
            "n1 accepted ballot=1n1 value=1; n2 accepted ballot=3n1 value=1;"
            "n1 accepted ballot=4n2 value=2; n3 accepted ballot=4n2 value=2",
            "pass",
        ),
        # A repeated event counts as one acceptance:
        (f"{CHOSEN_1}; n3 accepted ballot=2n3 value=2; n3/1 accepted ballot=2n3 value=2", "pass"),
        (f"{CHOSEN_1}; n3 learned value=2", "fail"),
        ("n1 learned value=null; n2 learned value=0", "fail"),
        ("n1 accepted ballot=1n1 value=1", "unknown"),
    ],
)
def test_one_value_is_chosen(events, verdict):
    assert RecordingBuilder(events).check("agreement").result == verdict


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ([("propose", 1, 1), ("propose", 2, 1), ("learn", None, 1), ("learn", None, None)], "pass"),
        ([("propose", 1, 1), ("propose", 2, 2)], "fail"),
        ([("propose", 1, 1), ("learn", None, 2)], "fail"),
        ([("learn", None, None)], "unknown"),
    ],
)
def test_clients_receive_one_value(answers, verdict):
    """Each answer is (operation, proposed value, returned value)."""
    run = RecordingBuilder(workload="consensus")
    for f, value, result in answers:
        run.then(f, value=value, result=result)
    assert run.check("agreement").result == verdict


def test_evidence_shows_both_learners():
    events = f"{CHOSEN_1}; n1 learned ballot=1n1 value=1; n2 learned ballot=1n1 value=1; n3 learned ballot=2n3 value=2"
    result = RecordingBuilder(events).check("agreement")
    assert result.why == "Two values were chosen for slot 0: 1 and 2."
    assert [item.text for item in result.evidence] == [
        "n1 learned 1 under ballot 1.n1 at 0.003 s",
        "n3 learned 2 under ballot 2.n3 at 0.005 s",
    ]


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 learned value=1", "pass"),
        ("n1 learned value=2", "pass"),  # Proposed, but never answered.
        ("n1 learned value=3", "fail"),
        ("n1 learned value=null", "fail"),
        ("n1 accepted ballot=1n1 value=3; n2 accepted ballot=1n1 value=3", "fail"),
        ("n1 accepted ballot=1n1 value=3", "unknown"),
    ],
)
def test_only_proposed_values_are_chosen(events, verdict):
    run = RecordingBuilder(events).call("propose", 0, 1, value=1, result=1).call("propose", 0, None, value=2)
    assert run.check("validity").result == verdict


def test_unknown_without_proposals():
    assert RecordingBuilder("n1 learned value=1").check("validity").result == "unknown"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 promised ballot=1n1; n1 accepted ballot=1n1 value=1", "pass"),
        ("n1 promised ballot=2n2; n1 accepted ballot=1n1 value=1", "fail"),
        ("n1 promised ballot=2n2; n1/1 accepted ballot=1n1 value=1", "fail"),  # Forgot its promise in a crash.
        ("n1 promised ballot=2n2; n2 accepted ballot=1n1 value=1", "pass"),  # Another acceptor.
        ("n1 accepted ballot=1n1 value=1; n1 promised ballot=2n2", "pass"),
        ("n1 promised ballot=2n2; n1 accepted slot=7 ballot=1n1 value=1", "fail"),  # The promise covers all slots.
        ("n1 promised slot=1 ballot=2n2; n1 accepted slot=7 ballot=1n1 value=1", "pass"),  # Another slot.
        ("n1 promised ballot=1n2; n1 accepted ballot=1n1 value=1", "fail"),  # Equal rounds are ordered by the id.
        ("n1 promised ballot=10n1; n1 accepted ballot=9n2 value=1", "fail"),  # Numbers, not text.
        # A promise below another, without lowering it, is harmless:
        ("n1 promised ballot=3n1; n1 promised ballot=2n2; n1 accepted ballot=3n1 value=1", "pass"),
        ("n1 promised ballot=3n1; n1 promised ballot=2n2; n1 accepted ballot=2n2 value=1", "fail"),
        # To accept a ballot is to promise it, but only for that slot:
        ("n1 promised ballot=1n1; n1 accepted ballot=2n2 value=2; n1 accepted ballot=1n1 value=1", "fail"),
        ("n1 promised ballot=1n1; n1 accepted ballot=2n2 value=2; n1/1 accepted ballot=1n1 value=1", "fail"),
        ("n1 promised ballot=1n1; n1 accepted ballot=2n2 value=2; n1 accepted ballot=2n2 value=2", "pass"),
        (
            "n1 promised ballot=1n1; n1 accepted slot=1 ballot=2n2 value=2; n1 accepted slot=2 ballot=1n1 value=1",
            "pass",
        ),
        ("n1 promised ballot=3n1", "unknown"),
    ],
)
def test_promises_are_kept(events, verdict):
    assert RecordingBuilder(events).check("promise-kept").result == verdict


def test_resent_promise_keeps_its_position():
    late = RecordingBuilder("n1/1 accepted ballot=3n1 value=1; n1 promised ballot=1n1; n1 accepted ballot=1n1 value=2")
    assert late.check("promise-kept").result == "pass"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 proposed ballot=1n1 value=1; n2 proposed ballot=1n2 value=2", "pass"),
        ("n1 proposed ballot=1n1 value=1; n1 proposed ballot=1n1 value=1", "pass"),  # Reported twice.
        ("n1 proposed ballot=1n1 value=1; n1 proposed ballot=1n1 value=2", "fail"),
        ("n1 proposed ballot=1n1 value=1; n1/1 proposed ballot=1n1 value=1", "fail"),  # Reused after a crash.
        ("n1 proposed ballot=1n9 value=1; n2 proposed ballot=1n9 value=1", "fail"),
        ("n1 proposed ballot=1n1 value=1; n2 accepted ballot=1n1 value=2", "fail"),
        ("n1 accepted ballot=1n1 value=1", "unknown"),
    ],
)
def test_ballots_are_unique(events, verdict):
    assert RecordingBuilder(events).check("unique-ballots").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{CHOSEN_1}; n3 learned value=1", "pass"),
        (f"{CHOSEN_1}; n3 chosen_seen ballot=1n1 value=1", "pass"),
        ("n1 accepted ballot=1n1 value=1; n3 learned value=1; n2 accepted ballot=1n1 value=1", "fail"),  # Too early.
        ("n1 accepted ballot=1n1 value=1; n2 accepted ballot=2n1 value=1; n3 learned value=1", "fail"),  # Two ballots.
        # One acceptor:
        ("n1 accepted ballot=1n1 value=1; n1/1 accepted ballot=1n1 value=1; n3 learned value=1", "fail"),
        (f"{CHOSEN_1}; n3 learned value=2", "fail"),
        (CHOSEN_1, "unknown"),
    ],
)
def test_learned_value_needs_a_quorum(events, verdict):
    assert RecordingBuilder(events).check("learned-is-chosen").result == verdict


def test_only_acceptors_count():
    run = RecordingBuilder(f"{CHOSEN_1}; n3 learned value=1", placement={"acceptor": ("n1", "n3")})
    assert run.check("learned-is-chosen").result == "fail"


@pytest.mark.parametrize(
    ("promises", "value", "verdict"),
    [
        ("n1 -, n2 -", 7, "pass"),
        ("n1 1n1=1, n2 -", 1, "pass"),
        ("n1 1n1=1, n2 -", 7, "fail"),  # Ignores the accepted value.
        ("n1 1n1=1, n2 2n2=2", 2, "pass"),
        ("n1 1n1=1, n2 2n2=2", 1, "fail"),  # Not the highest ballot's.
        ("n1 1n1=1, n2 2n2=2, n3 -", 1, "pass"),  # The quorum may have been n1 and n3.
        ("n1 1n1=1, n2 -, n3 -", 7, "pass"),  # The quorum may have been n2 and n3.
        ("n1 -", 7, "fail"),  # No quorum.
        ("n1 -, n1 -", 7, "fail"),  # One acceptor's answer counted twice.
        ("n1 - x2", 7, "fail"),  # The network duplicated the promise.
        ("n1 -, n2 - x0", 7, "fail"),  # The second promise was lost.
        ("n1 -, n2 - old", 7, "fail"),  # The second promise is for an older ballot.
        ("n1 -, n1 1n1=1, n2 -", 1, "pass"),  # Answered twice: either answer may have been used.
    ],
)
def test_proposal_adopts_the_highest_value(promises, value, verdict):
    """A promise is the acceptor and its accepted `ballot=value`, or `-`. `x2` delivers it twice."""
    run = RecordingBuilder(placement={"acceptor": ("n1", "n2", "n3")})
    for promise in promises.split(", "):
        node, report, *rest = promise.split()
        accepted_ballot, _, reported = report.partition("=")
        accepted = {"ballot": ballot(accepted_ballot), "value": int(reported)} if reported else None
        deliveries = next((int(word[1:]) for word in rest if word.startswith("x")), 1)
        promised_ballot = ballot("4n3" if "old" in rest else "5n3")
        run.message(node, "n3", "promise", deliveries, ballot=promised_ballot, accepted=accepted)
    run.message("n3", "n1", "accept", ballot=ballot("5n3"), value=value)
    assert run.check("adoption").result == verdict


@pytest.mark.parametrize(
    ("events", "reported", "verdict"),
    [
        ("n1 accepted ballot=2n2 value=7", "2n2", "pass"),
        ("n1 accepted ballot=2n2 value=7", None, "fail"),
        ("n1 accepted ballot=1n1 value=7; n1 accepted ballot=2n2 value=7", "1n1", "fail"),
        ("n3 accepted ballot=2n2 value=7", None, "pass"),  # Another acceptor.
        ("n1 accepted ballot=5n3 value=7", None, "pass"),  # The same ballot, whose prepare came twice.
    ],
)
def test_promise_reports_the_highest_acceptance(events, reported, verdict):
    run = RecordingBuilder(events, placement={"acceptor": ("n1", "n2", "n3")})
    accepted = {"ballot": ballot(reported), "value": 7} if reported else None
    run.message("n2", "n3", "promise", ballot=ballot("5n3"))
    run.message("n1", "n3", "promise", ballot=ballot("5n3"), accepted=accepted)  # At 2 ms, after the events.
    run.message("n3", "n1", "accept", ballot=ballot("5n3"), value=7)
    assert run.check("adoption").result == verdict


PROMISED = "n1 promised ballot=5n3; n2 promised ballot=5n3"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (PROMISED, "pass"),
        (f"n1 accepted slot=4 ballot=1n1 value=7; {PROMISED}", "pass"),
        (f"n1 accepted slot=4 ballot=1n1 value=1; {PROMISED}", "fail"),
        (f"n1 accepted slot=4 ballot=1n1 value=1; !n1 started wiped=true; {PROMISED}", "pass"),
        (f"n1 accepted slot=3 ballot=1n1 value=1; {PROMISED}", "pass"),  # Another slot.
        (f"n3 accepted slot=4 ballot=1n1 value=1; {PROMISED}", "pass"),  # Not of the quorum.
        (f"n1 accepted slot=4 ballot=1n1 value=1; n2 accepted slot=4 ballot=2n2 value=7; {PROMISED}", "pass"),
        (f"n1 accepted slot=4 ballot=1n1 value=7; n2 accepted slot=4 ballot=2n2 value=1; {PROMISED}", "fail"),
        (f"{PROMISED}; n1 accepted slot=4 ballot=6n1 value=1", "pass"),  # A higher ballot.
        ("n1 promised ballot=5n3; n2 promised ballot=4n3", "fail"),  # It counted the promise of an old ballot.
        (f"{PROMISED}; n3 proposed slot=1 ballot=6n3 value=1", "fail"),  # A ballot without phase 1.
    ],
)
def test_leader_adopts_the_highest_value_of_its_quorum(events, verdict):
    run = RecordingBuilder(events)
    run.events('n3 became_leader term=5 ballot=5n3 votes=["n1","n2"]; n3 proposed slot=4 ballot=5n3 value=7')
    assert run.check("log-adoption").result == verdict


def test_late_promise_does_not_count():
    run = RecordingBuilder().message("n1", "n3", "promise", ballot=ballot("5n3"))
    run.message("n3", "n1", "accept", ballot=ballot("5n3"), value=7)
    run.message("n2", "n3", "promise", ballot=ballot("5n3"))
    result = run.check("adoption")
    assert result.result == "fail"
    assert result.why == "n3 proposed 7 under 5.n3 with 1 of 2 required promises."


def test_adoption_is_unknown_without_messages():
    assert RecordingBuilder("n1 proposed ballot=1n1 value=1").check("adoption").result == "unknown"
    assert RecordingBuilder().message("n1", "n2", "prepare").check("adoption").result == "unknown"


def test_malformed_event_gives_unknown():
    result = RecordingBuilder("n1 promised ballot=1n1; n1 accepted value=1").check("promise-kept")
    assert result.result == "unknown"
    assert "missing required field `ballot`" in result.why


@pytest.mark.parametrize(
    ("members", "events", "check", "verdict"),
    [
        ('["n3"]', "n3 accepted ballot=1n3 value=2", "learned-is-chosen", "pass"),
        ('["n3"]', "n1 accepted ballot=1n3 value=2", "learned-is-chosen", "fail"),
        ('["n3"]', CHOSEN_1, "agreement", "pass"),  # Removed acceptors choose nothing.
        ('["n1","n2"]', CHOSEN_1, "agreement", "fail"),
    ],
)
def test_a_quorum_follows_the_reported_members(members, events, check, verdict):
    run = RecordingBuilder(f"n3 members_changed members={members}; {events}; n3 learned value=2")
    assert run.check(check).result == verdict
