"""Checks of consensus and of the rules of Paxos."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story, ballot

PASS, FAIL, UNKNOWN = "pass", "fail", "unknown"
CHOSEN_1 = "n1 accepted ballot=1n1 value=1; n2 accepted ballot=1n1 value=1"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 learned ballot=1n1 value=1; n2 learned ballot=2n2 value=1", PASS),
        ("n1 learned value=1; n2 learned value=2", FAIL),
        ("n1 learned slot=0 value=1; n2 learned slot=1 value=2", PASS),
        ("n1 learned value=1; n2 chosen_seen value=2", FAIL),
        (CHOSEN_1, PASS),
        # Two values are chosen, although no learner notices:
        (f"{CHOSEN_1}; n2/1 accepted ballot=2n3 value=2; n3 accepted ballot=2n3 value=2", FAIL),
        # One value under two ballots is not chosen, so the other may be:
        (
            "n1 accepted ballot=1n1 value=1; n2 accepted ballot=3n1 value=1;"
            "n1 accepted ballot=4n2 value=2; n3 accepted ballot=4n2 value=2",
            PASS,
        ),
        # A repeated event counts as one acceptance:
        (f"{CHOSEN_1}; n3 accepted ballot=2n3 value=2; n3/1 accepted ballot=2n3 value=2", PASS),
        (f"{CHOSEN_1}; n3 learned value=2", FAIL),
        ("n1 learned value=null; n2 learned value=0", FAIL),
        ("n1 accepted ballot=1n1 value=1", UNKNOWN),
    ],
)
def test_one_value_is_chosen(events, verdict):
    assert judge_check("agreement", Story(events).recording()).valid == verdict


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ([("propose", 1, 1), ("propose", 2, 1), ("learn", None, 1), ("learn", None, None)], PASS),
        ([("propose", 1, 1), ("propose", 2, 2)], FAIL),
        ([("propose", 1, 1), ("learn", None, 2)], FAIL),
        ([("learn", None, None)], UNKNOWN),
    ],
)
def test_clients_receive_one_value(answers, verdict):
    story = Story(workload="consensus")
    for number, (f, value, result) in enumerate(answers):
        story.call(f, number * 10, number * 10 + 5, value=value, result=result)
    assert judge_check("agreement", story.recording()).valid == verdict


def test_evidence_shows_both_learners():
    events = f"{CHOSEN_1}; n1 learned ballot=1n1 value=1; n2 learned ballot=1n1 value=1; n3 learned ballot=2n3 value=2"
    finding = judge_check("agreement", Story(events).recording())
    assert finding.why == "Two values were chosen for slot 0: 1 and 2."
    assert [one.text for one in finding.evidence] == [
        "n1 learned 1 under ballot (1, n1) at 0.003 s",
        "n3 learned 2 under ballot (2, n3) at 0.005 s",
    ]


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 learned value=1", PASS),
        ("n1 learned value=2", PASS),  # whose client never got an answer
        ("n1 learned value=3", FAIL),
        ("n1 learned value=null", FAIL),
        ("n1 accepted ballot=1n1 value=3; n2 accepted ballot=1n1 value=3", FAIL),
        ("n1 accepted ballot=1n1 value=3", UNKNOWN),
    ],
)
def test_only_proposed_values_are_chosen(events, verdict):
    story = Story(events).call("propose", 0, 1, value=1, result=1).call("propose", 0, None, value=2)
    assert judge_check("validity", story.recording()).valid == verdict


def test_unknown_without_proposals():
    assert judge_check("validity", Story("n1 learned value=1").recording()).valid == UNKNOWN


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 promised ballot=1n1; n1 accepted ballot=1n1 value=1", PASS),
        ("n1 promised ballot=2n2; n1 accepted ballot=1n1 value=1", FAIL),
        ("n1 promised ballot=2n2; n1/1 accepted ballot=1n1 value=1", FAIL),  # forgot its promise in a crash
        ("n1 promised ballot=2n2; n2 accepted ballot=1n1 value=1", PASS),  # another acceptor's
        ("n1 accepted ballot=1n1 value=1; n1 promised ballot=2n2", PASS),
        ("n1 promised ballot=2n2; n1 accepted slot=7 ballot=1n1 value=1", FAIL),  # a promise of no slot is for all
        ("n1 promised slot=1 ballot=2n2; n1 accepted slot=7 ballot=1n1 value=1", PASS),  # another slot's
        ("n1 promised ballot=1n2; n1 accepted ballot=1n1 value=1", FAIL),  # equal rounds are ordered by the id
        ("n1 promised ballot=10n1; n1 accepted ballot=9n2 value=1", FAIL),  # numbers, not text
        # A promise below another, without lowering it, is harmless:
        ("n1 promised ballot=3n1; n1 promised ballot=2n2; n1 accepted ballot=3n1 value=1", PASS),
        ("n1 promised ballot=3n1; n1 promised ballot=2n2; n1 accepted ballot=2n2 value=1", FAIL),
        ("n1 promised ballot=3n1", UNKNOWN),
    ],
)
def test_promises_are_kept(events, verdict):
    assert judge_check("promise-kept", Story(events).recording()).valid == verdict


def test_resent_promise_keeps_its_position():
    late = Story("n1/1 accepted ballot=3n1 value=1; n1 promised ballot=1n1; n1 accepted ballot=1n1 value=2")
    assert judge_check("promise-kept", late.recording()).valid == PASS


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 proposed ballot=1n1 value=1; n2 proposed ballot=1n2 value=2", PASS),
        ("n1 proposed ballot=1n1 value=1; n1 proposed ballot=1n1 value=1", PASS),  # told twice
        ("n1 proposed ballot=1n1 value=1; n1 proposed ballot=1n1 value=2", FAIL),
        ("n1 proposed ballot=1n1 value=1; n1/1 proposed ballot=1n1 value=1", FAIL),  # a round used over a crash
        ("n1 proposed ballot=1n9 value=1; n2 proposed ballot=1n9 value=1", FAIL),
        ("n1 proposed ballot=1n1 value=1; n2 accepted ballot=1n1 value=2", FAIL),
        ("n1 accepted ballot=1n1 value=1", UNKNOWN),
    ],
)
def test_ballots_are_unique(events, verdict):
    assert judge_check("one-value-a-ballot", Story(events).recording()).valid == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{CHOSEN_1}; n3 learned value=1", PASS),
        (f"{CHOSEN_1}; n3 chosen_seen ballot=1n1 value=1", PASS),
        ("n1 accepted ballot=1n1 value=1; n3 learned value=1; n2 accepted ballot=1n1 value=1", FAIL),  # too early
        ("n1 accepted ballot=1n1 value=1; n2 accepted ballot=2n1 value=1; n3 learned value=1", FAIL),  # two ballots
        ("n1 accepted ballot=1n1 value=1; n1/1 accepted ballot=1n1 value=1; n3 learned value=1", FAIL),  # one acceptor
        (f"{CHOSEN_1}; n3 learned value=2", FAIL),
        (CHOSEN_1, UNKNOWN),
    ],
)
def test_learned_value_needs_a_quorum(events, verdict):
    assert judge_check("learned-is-chosen", Story(events).recording()).valid == verdict


def test_only_acceptors_count():
    story = Story(f"{CHOSEN_1}; n3 learned value=1", placement={"acceptor": ("n1", "n3")})
    assert judge_check("learned-is-chosen", story.recording()).valid == FAIL


@pytest.mark.parametrize(
    ("promises", "value", "verdict"),
    [
        ("n1 -, n2 -", 7, PASS),
        ("n1 1n1=1, n2 -", 1, PASS),
        ("n1 1n1=1, n2 -", 7, FAIL),  # its own value, whatever was reported
        ("n1 1n1=1, n2 2n2=2", 2, PASS),
        ("n1 1n1=1, n2 2n2=2", 1, FAIL),  # not the highest ballot's
        ("n1 1n1=1, n2 2n2=2, n3 -", 1, PASS),  # the quorum may have been n1 and n3
        ("n1 1n1=1, n2 -, n3 -", 7, PASS),  # or n2 and n3
        ("n1 -", 7, FAIL),  # no quorum
        ("n1 -, n1 -", 7, FAIL),  # one acceptor's answer counted twice
        ("n1 - x2", 7, FAIL),  # one that the network doubled
        ("n1 -, n2 - x0", 7, FAIL),  # one that never arrived
        ("n1 -, n2 - old", 7, FAIL),  # one for an older ballot
        ("n1 -, n1 1n1=1, n2 -", 1, PASS),  # answered twice: either answer may have been used
    ],
)
def test_proposal_adopts_the_highest_value(promises, value, verdict):
    story = Story(placement={"acceptor": ("n1", "n2", "n3")})
    for promise in promises.split(", "):
        node, report, *rest = promise.split()
        below, _, reported = report.partition("=")
        accepted = {"ballot": ballot(below), "value": int(reported)} if reported else None
        times = next((int(word[1:]) for word in rest if word.startswith("x")), 1)
        mine = ballot("4n3" if "old" in rest else "5n3")
        story.message(node, "n3", "promise", times, ballot=mine, accepted=accepted)
    story.message("n3", "n1", "accept", ballot=ballot("5n3"), value=value)
    assert judge_check("adoption", story.recording()).valid == verdict


def test_late_promise_does_not_count():
    story = Story().message("n1", "n3", "promise", ballot=ballot("5n3"))
    story.message("n3", "n1", "accept", ballot=ballot("5n3"), value=7)
    story.message("n2", "n3", "promise", ballot=ballot("5n3"))
    finding = judge_check("adoption", story.recording())
    assert finding.valid == FAIL
    assert finding.why == "n3 proposed 7 under (5, n3) with 1 of 2 required promises."


def test_adoption_is_unknown_without_messages():
    assert judge_check("adoption", Story("n1 proposed ballot=1n1 value=1").recording()).valid == UNKNOWN
    assert judge_check("adoption", Story().message("n1", "n2", "prepare").recording()).valid == UNKNOWN


def test_malformed_event_gives_unknown():
    finding = judge_check("promise-kept", Story("n1 promised ballot=1n1; n1 accepted value=1").recording())
    assert finding.valid == UNKNOWN
    assert "missing required field `ballot`" in finding.why
