"""Checks of atomic commit and of bank balances."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story

PASS, FAIL, UNKNOWN = "pass", "fail", "unknown"

BEGAN = "n1 began gid=g participants=n2+n3"
PREPARED = 'n2 prepared gid=g effects={"a0":-5}; n3 prepared gid=g effects={"a1":5}'
DECIDED = "n1 decided gid=g decision=commit participants=n2+n3"
DONE = f"{BEGAN}; {PREPARED}; {DECIDED}; n2 committed gid=g; n3 committed gid=g"
OPTIONS = {"accounts": 2, "balance": 100}


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (DONE, PASS),
        (f"{DONE}; {BEGAN.replace('=g', '=h')}; n2 prepared gid=h effects={{}}; n2 aborted gid=h", PASS),
        (f"{BEGAN}; {PREPARED}; n2 aborted gid=g; n3 aborted gid=g", UNKNOWN),  # nothing was ever committed
        (f"{PREPARED}; n2 committed gid=g; n3 aborted gid=g", FAIL),
        (f"{PREPARED}; n2 aborted gid=g; n3 committed gid=g", FAIL),  # whatever the order
        (f"{PREPARED}; n2 committed gid=g; n2/1 aborted gid=g; n3 committed gid=g", FAIL),  # both on one node
        (f"{BEGAN}; n2 prepared gid=g effects={{}}; n3 voted_no gid=g; n2 committed gid=g", FAIL),
        # The first copy of the prepare found a locked row, the second did not, and that vote counted:
        (f"{BEGAN}; n3 voted_no gid=g; {PREPARED}; n2 committed gid=g; n3 committed gid=g", PASS),
        (f"{BEGAN}; n3 voted_no gid=g; {PREPARED}; @9990 n2 committed gid=g", PASS),  # n3 is about to
        # Who only read had said yes; a late copy of the prepare finds a locked row, and that no is nothing any more:
        (f"{BEGAN}; {PREPARED}; n4 read_only gid=g; n2 committed gid=g; n3 committed gid=g; n4 voted_no gid=g", PASS),
        (f"{BEGAN}; {PREPARED}; n4 read_only gid=h; n2 committed gid=g; n3 committed gid=g; n4 voted_no gid=g", FAIL),
        (f"{BEGAN}; {PREPARED}; n5 read_only gid=g; n2 committed gid=g; n3 committed gid=g; n4 voted_no gid=g", FAIL),
        (f"{BEGAN}; {PREPARED}; {DECIDED}; n2 committed gid=g", FAIL),  # n3 had ten seconds to
        (f"{BEGAN}; n2 prepared gid=g effects={{}}; n2 committed gid=g", FAIL),  # n3 never heard of it
        (f"{BEGAN}; {PREPARED}; @9980 {DECIDED}; n2 committed gid=g", PASS),  # decided as the run ended
        (f"@7000 {PREPARED}; {DECIDED}; n2 committed gid=g; @9000 !n3 killed incarnation=0", UNKNOWN),  # n3 is dead
        (f"{BEGAN}; {PREPARED}; n2 committed gid=g; n1 dead_lettered message=g", UNKNOWN),  # n3 may be told yet
        (f"{BEGAN}; {PREPARED}; n2 committed gid=g; n1 dead_lettered message=h", FAIL),  # another's
        ("n2 aborted gid=g", UNKNOWN),
        (f"{DONE}; n1 decided gid=g decision=abort participants=n2+n3", FAIL),  # a decision is not reversed
        (f"n1 decided gid=g decision=abort; {DONE}", FAIL),  # whatever the order
        (f"{DONE}; {DECIDED.replace('n1', 'n1/1')}", PASS),  # told again after a restart
        (f"{DONE}; n4 decided gid=g decision=abort", PASS),  # another's, who was not asked
        (f"{DONE}; !n1 started lost_syncs=1; n1/1 decided gid=g decision=abort", PASS),  # its disk forgot the first
    ],
)
def test_all_participants_commit_or_none(events, verdict):
    assert judge_check("atomic-commit", Story(events).recording()).valid == verdict


def test_crashed_node_hides_no_violation():
    half = f"{BEGAN}; {PREPARED}; n2 committed gid=g; "
    other = "n1 prepared gid=h effects={}; n2 prepared gid=h effects={}; n2 committed gid=h; n1 aborted gid=h"
    story = Story(f"{half}; {other}; @9000 !n3 killed incarnation=0")
    assert judge_check("atomic-commit", story.recording()).why == "n2 committed h, but n1 aborted it."


def test_evidence_of_a_partial_commit():
    story = Story(
        "@100 n2 prepared gid=g effects={}; n2 committed gid=g; @200 n3 prepared gid=g effects={}; n3/1 aborted gid=g"
    )
    finding = judge_check("atomic-commit", story.recording())
    assert finding.why == "n2 committed g, but n3 aborted it."
    assert [one.text for one in finding.evidence] == [
        "n2 committed g at 0.101 s",
        "n3 (after restart 1) aborted g at 0.201 s",
    ]


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (DONE, PASS),
        (f"{DONE}; n3 committed gid=g", FAIL),
        (f"{DONE}; n3/1 committed gid=g", FAIL),
        (f"{DONE}; !n3 started lost_syncs=1; n3/1 committed gid=g", UNKNOWN),  # its disk forgot the first
        (PREPARED, UNKNOWN),
    ],
)
def test_one_effect_per_participant(events, verdict):
    assert judge_check("single-effect", Story(events).recording()).valid == verdict


def test_resent_commit_counts_once():
    story = Story(DONE)
    assert judge_check("single-effect", story.again(-1).recording()).valid == PASS


@pytest.mark.parametrize(
    ("audited", "verdict"),
    [
        ({"n2": {"a0": 95}, "n3": {"a1": 105}}, PASS),
        ({"n2": {"a0": 90}, "n3": {"a1": 110}}, FAIL),  # applied twice, told once; the sum is right
        ({"n2": {"a0": 95}, "n3": {"a1": 100}}, FAIL),  # told, and not applied
    ],
)
def test_balances_follow_from_commits(audited, verdict):
    assert judge_check("single-effect", _audited(Story(DONE, options=OPTIONS), audited).recording()).valid == verdict


@pytest.mark.parametrize(
    ("name", "backend", "verdict"),
    [
        ("single-effect", "embedded", FAIL),
        ("single-effect", "mariadb", PASS),
        ("conservation", "embedded", FAIL),
        ("conservation", "mariadb", UNKNOWN),
    ],
)
def test_unreported_commit_is_no_violation(name, backend, verdict):
    story = Story(f'{DONE}; n2 prepared gid=h effects={{"a0":-7}}', options=OPTIONS | {"backend": backend})
    judged = judge_check(name, _audited(story, {"n2": {"a0": 88}, "n3": {"a1": 105}}).recording())
    assert judged.valid == verdict


def test_audit_may_include_a_concurrent_commit():
    for balance in (100, 95):
        story = Story(f"{BEGAN}; {PREPARED}; @10000 n2 committed gid=g", options=OPTIONS)
        assert judge_check("single-effect", _audited(story, {"n2": {"a0": balance}}).recording()).valid == PASS


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (DONE, PASS),
        (f"{PREPARED}; n2 committed gid=g; n3 aborted gid=g", PASS),  # atomic-commit's affair
        (f"{PREPARED}; n2 committed gid=g", FAIL),
        (f"@7500 {PREPARED}; n2 committed gid=g", FAIL),
        (f"@8500 {PREPARED}; n2 committed gid=g", PASS),  # prepared after the last heal, still under way
        # A late copy of the prepare after the abort, in doubt once more:
        (f"{PREPARED}; n2 committed gid=g; n3 aborted gid=g; n3 prepared gid=g effects={{}}", FAIL),
        (f"{PREPARED}; n2 committed gid=g; @9000 !n1 killed", UNKNOWN),  # whom n3 would ask is dead
        ("n2 voted_no gid=g", UNKNOWN),
    ],
)
def test_nothing_stays_in_doubt(events, verdict):
    assert judge_check("nothing-in-doubt", Story(events).recording()).valid == verdict


@pytest.mark.parametrize(
    ("events", "audited", "verdict"),
    [
        (DONE, {"n2": {"a0": 95}, "n3": {"a1": 105}}, PASS),
        (DONE, {"n2": {"a0": 95}, "n3": {"a1": 100}}, FAIL),
        (DONE, {"n2": {"a0": 95}, "n3": {"a1": 110}}, FAIL),
        ("", {"n2": {"a0": 95}, "n3": {"a1": 105}}, PASS),  # a system that tells no events
        ("", {"n2": {"a0": 95}, "n3": {"a1": 100}}, FAIL),
        (f"{BEGAN}; {PREPARED}; n2 committed gid=g", {"n2": {"a0": 95}, "n3": {"a1": 100}}, FAIL),  # half, long ago
        # Decided as the run ended: n2 has committed, n3 is about to.
        (f"{BEGAN}; {PREPARED}; @9990 n2 committed gid=g", {"n2": {"a0": 95}, "n3": {"a1": 100}}, PASS),
        (f"{BEGAN}; {PREPARED}; @9990 n2 committed gid=g", {"n2": {"a0": 95}, "n3": {"a1": 99}}, UNKNOWN),
        (DONE, {"n2": {"a0": 95}}, UNKNOWN),  # n3 was not audited
        (DONE, {"n2": {"a0": 95, "a1": 105}, "n3": {"a1": 105}}, UNKNOWN),  # two say that they hold a1
        (DONE, {}, UNKNOWN),
    ],
)
def test_money_is_conserved(events, audited, verdict):
    story = _audited(Story(events, options=OPTIONS), audited)
    assert judge_check("conservation", story.recording()).valid == verdict


def test_unknown_without_opening_balances():
    story = _audited(Story(DONE), {"n2": {"a0": 95}, "n3": {"a1": 105}})
    assert judge_check("conservation", story.recording()).valid == UNKNOWN


@pytest.mark.parametrize(
    ("balance", "events", "verdict"),
    [
        (0, "", PASS),
        (-1, "", FAIL),
        (None, DONE, PASS),
        (None, DONE.replace("-5", "-100"), PASS),
        (None, DONE.replace("-5", "-101"), FAIL),
        (None, DONE.replace("-5", "-60") + '; n2 prepared gid=h effects={"a0":-60}; n2 committed gid=h', FAIL),
        (None, DONE.replace("-5", "-101") + "; !n2 started wiped=true", PASS),  # what was there nobody knows
        (None, "", UNKNOWN),
    ],
)
def test_no_account_is_overdrawn(balance, events, verdict):
    story = Story(events, options=OPTIONS)
    if balance is not None:
        story.call("audit", 50, 60, result={"a0": balance, "a1": 7})
    assert judge_check("no-overdraft", story.recording()).valid == verdict


MOVE = {"from": "a0", "to": "a1", "amount": 5}


@pytest.mark.parametrize(
    ("outcomes", "events", "verdict"),
    [
        (["ok"], DONE, PASS),
        (["ok", "fail:abort"], DONE, PASS),
        (["ok", "info:net-timeout"], DONE, PASS),
        (["ok"], f"{BEGAN}; {PREPARED}; n2 aborted gid=g; n3 aborted gid=g", FAIL),  # acknowledged, and undone
        (["ok", "ok"], DONE, FAIL),
        (["ok"], f"{BEGAN}; {PREPARED}; {DECIDED}; n2 committed gid=g", FAIL),  # half of it
        (["ok"], f"{BEGAN}; {PREPARED}; @9990 {DECIDED}", PASS),  # decided just now
        (["ok"], f"{BEGAN}; {PREPARED}; {DECIDED}; @9000 !n3 killed", UNKNOWN),  # n3 may yet
        (["fail:abort"], DONE, FAIL),  # refused, and done
        (["fail:abort", "ok"], DONE, PASS),
        (["info:net-timeout"], DONE, UNKNOWN),  # either is right, and nobody was told anything
        (["ok"], DONE + "; " + DONE.replace("=g", "=h").replace("5", "6"), FAIL),  # nobody asked for the second
        (["ok"], DONE + "; " + DONE.replace("=g", "=h"), FAIL),  # asked for once, and done twice
        (["ok", "info:net-timeout"], DONE + "; " + DONE.replace("=g", "=h"), PASS),
        (["ok"], DONE + "; n2 committed gid=h", UNKNOWN),  # nobody said what that moved
        (["ok"], "", UNKNOWN),
    ],
)
def test_answers_match_commits(outcomes, events, verdict):
    story = Story(events)
    for outcome in outcomes:
        story.call("transfer", 0, 20, outcome, value=MOVE, result=MOVE)
    assert judge_check("ack-truth", story.recording()).valid == verdict


@pytest.mark.parametrize(
    ("outcomes", "final", "verdict"),
    [
        (["ok"], {"a0": 95, "a1": 105}, PASS),
        (["ok"], {"a0": 100, "a1": 100}, FAIL),  # lost, as by a bank that keeps its accounts in memory
        (["ok"], {"a0": 90, "a1": 110}, FAIL),  # done twice
        (["ok", "info:net-timeout"], {"a0": 90, "a1": 110}, PASS),
        (["ok", "fail:abort"], {"a0": 90, "a1": 110}, FAIL),  # refused, and done
        (["info:net-timeout"], {"a0": 100, "a1": 100}, UNKNOWN),
    ],
)
def test_answers_match_final_balances(outcomes, final, verdict):
    story = Story(nodes=1).call("audit", 0, 5, node="n1", result={"a0": 100, "a1": 100})
    for outcome in outcomes:
        story.call("transfer", 10, 20, outcome, value=MOVE)
    assert judge_check("ack-truth", _audited(story, {"n1": final}).recording()).valid == verdict


def test_indeterminate_transfer_may_take_effect():
    for events in (DONE, f"{BEGAN}; {PREPARED}; n2 aborted gid=g; n3 aborted gid=g"):
        other = DONE.replace("=g", "=h").replace("5", "6")
        story = Story(f"{events}; {other}").call("transfer", 0, None, value=MOVE)
        story.call("transfer", 0, 20, value=MOVE | {"amount": 6})
        assert judge_check("ack-truth", story.recording()).valid == PASS


def test_transfers_are_matched_by_legs():
    story = Story(DONE).call("transfer", 0, 20, value={"from": "a1", "to": "a0", "amount": 5})
    finding = judge_check("ack-truth", story.recording())
    assert finding.valid == FAIL
    assert finding.why == "1 transfers of 5 from a1 to a0 were acknowledged, but only 0 took effect."


@pytest.mark.parametrize(
    ("final", "verdict"),
    [
        ({"n1": {"a0": 95}, "n2": {"a1": 105}}, PASS),
        ({"n1": {"a0": 95}, "n2": {"a1": 110}}, FAIL),
        ({"n1": {"a0": 95, "a1": 105}, "n2": {"a0": 95, "a1": 105}}, PASS),  # Replicas.
        ({"n1": {"a0": 95, "a1": 105}, "n2": {"a0": 95, "a1": 100}}, FAIL),
    ],
)
def test_early_audits_give_the_opening_balances(final, verdict):
    story = Story(nodes=2).call("audit", 0, 5, node="n1", result={"a0": 100})
    story.call("audit", 0, 5, node="n2", result={"a1": 100}).call("transfer", 10, 20, value=MOVE)
    assert judge_check("conservation", _audited(story, final).recording()).valid == verdict


@pytest.mark.parametrize("name", ["atomic-commit", "nothing-in-doubt", "ack-truth", "conservation"])
def test_incomplete_recording_does_not_fail(name):
    story = Story(f"{BEGAN}; {PREPARED}; {DECIDED}; n2 committed gid=g", options=OPTIONS)
    story.call("transfer", 0, 20, value=MOVE)
    story.complete = False
    assert judge_check(name, _audited(story, {"n2": {"a0": 95}, "n3": {"a1": 100}}).recording()).valid == UNKNOWN


def _audited(story: Story, audited: dict[str, dict[str, int]]) -> Story:
    for node, balances in audited.items():
        story.call("audit", 9995, 10_005, node=node, result=balances, final=True)
    return story


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n2 frozen accounts={}", "pass"),
        ('n2 frozen accounts={"a0":5}; n2 frozen accounts={}', "pass"),  # It was for a transaction under way.
        ('n2 frozen accounts={}; n2 frozen accounts={"a0":5}', "fail"),
        ('n2 frozen accounts={}; n2 frozen accounts={"a0":-5}', "fail"),  # Given back twice.
        ('n2 prepared gid=g effects={"a0":-5}; n2 frozen accounts={"a0":5}', "unknown"),  # In doubt.
        ('n1 frozen accounts={}; n2 frozen accounts={"a0":5}; n2 committed gid=g', "pass"),  # It went on at n2.
        ('n2 frozen accounts={"a0":5}; !n2 started lost_syncs=1', "unknown"),
    ],
)
def test_no_reservation_leaks(events, verdict):
    assert judge_check("nothing-reserved", Story(events).recording()).valid == verdict


ANTICIPATED = f"{BEGAN}; {PREPARED}; n2 heuristic_decision gid=g decision=abort; n2 aborted gid=g"
WRONGLY = f"{ANTICIPATED}; {DECIDED}; n3 committed gid=g"
TOLD = "n2 heuristic_mixed gid=g anticipated=abort decision=commit"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (DONE, PASS),
        (f"{WRONGLY}; {TOLD}", PASS),
        (WRONGLY, FAIL),
        (f"{WRONGLY}; {TOLD.replace('=g', '=h')}", FAIL),  # of another
        (ANTICIPATED, PASS),  # nobody decided, so it is aborted
        (f"{ANTICIPATED}; {TOLD}", FAIL),  # a false alarm
        (ANTICIPATED.replace("=abort", "=commit"), FAIL),  # presumed abort, and nobody asked
        (f"{WRONGLY}; @9000 !n1 killed", UNKNOWN),  # whom n2 would ask is dead
        (f"{WRONGLY}; !n2 started lost_syncs=1", UNKNOWN),
        (f"@9500 {WRONGLY}", PASS),  # no time to find out
    ],
)
def test_wrong_heuristic_decision_is_reported(events, verdict):
    assert judge_check("heuristics-told", Story(events).recording()).valid == verdict
