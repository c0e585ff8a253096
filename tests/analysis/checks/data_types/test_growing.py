"""The checks for unique IDs, grow-only sets and counters.

`parse_operations` explains the notation of operations.
"""

from ast import literal_eval
from random import Random

import pytest

from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.recording.semantics import Semantics
from tests.analysis.checks.recording_builder import RecordingBuilder


def parse_operations(text, **builder_options):
    """Parse operations on two nodes, separated by semicolons. One starts every 100 ms and takes 5 ms.

    add 1              an acknowledged add
    add 2 fail:abort   an add with another outcome
    n1 [1]             a read of n1, and its answer
    final n1 [1, 3]    the final read of n1
    final n1 -         a final read without an answer
    """
    run = RecordingBuilder(nodes=2, **builder_options)
    for number, clause in enumerate(text.split(";")):
        begin_ms = 100 * number
        end_ms = begin_ms + 5
        match clause.split():
            case ["add", value]:
                run.call("add", begin_ms, end_ms, value=int(value), result=int(value))
            case ["add", value, outcome]:
                run.call("add", begin_ms, end_ms, outcome, value=int(value), result=int(value))
            case ["final", node, "-"]:
                run.call("read", begin_ms, end_ms, "info:net-timeout", node=node, final=True)
            case ["final", node, *answer]:
                run.call("read", begin_ms, end_ms, node=node, result=literal_eval("".join(answer)), final=True)
            case [node, *answer]:
                run.call("read", begin_ms, end_ms, node=node, result=literal_eval("".join(answer)))
    return run


@pytest.mark.parametrize(
    ("ids", "expected"),
    [([1, 2, "1"], "pass"), ([1, 2, 1], "fail"), ([[1, "n1"], [1, "n2"]], "pass"), ([{"a": 1}, {"a": 1}], "fail")],
)
def test_ids_are_compared_as_json(ids, expected):
    run = RecordingBuilder()
    for number, generated_id in enumerate(ids):
        run.call("generate", number, number + 1, result=generated_id)
    assert run.check("unique-ids").result == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("add 1; n1 [1]; final n1 [1]; final n2 [1]", "pass"),
        ("add 1; n2 []; final n1 [1]; final n2 [1]", "pass"),  # Stale, but not lost.
        ("add 1; final n1 [1]; final n2 []", "fail"),  # Maelstrom passes it where n1 is read last.
        ("add 1; final n2 []; final n1 [1]", "fail"),
        ("add 1; n1 [1]; n2 [1]; final n1 []; final n2 []", "fail"),
        ("add 1; add 2 info:net-timeout; final n1 [1]; final n2 [1]", "pass"),  # It may never have happened.
        ("add 1; add 2 info:net-timeout; n1 [1, 2]; final n1 [1]; final n2 [1]", "fail"),  # A read proved the add.
        ("add 1; add 2 info:net-timeout; final n1 [1, 2]; final n2 [1]", "fail"),
        ("add 1; add 2 info:net-timeout; final n2 [1]; final n1 [1, 2]", "unknown"),  # Perhaps added in between.
        ("add 1; final n1 [1, 1]; final n2 [1]", "fail"),  # Doubled.
        ("add 1; final n1 [1, 7]; final n2 [1, 7]", "fail"),  # No client added 7.
        ("n1 [1]; add 1; final n1 [1]; final n2 [1]", "fail"),  # Shown before it was added.
        ("add 1; add 2 fail:abort; final n1 [1, 2]; final n2 [1, 2]", "fail"),  # It was refused.
        ("add 1; final n1 [1]; final n2 -", "unknown"),
        ("add 1; final n1 []; final n2 -", "fail"),  # n1 lost it, whatever n2 would have said.
        ("add 1; n1 [1]", "unknown"),
        ("add 1 info:net-timeout; final n1 []; final n2 []", "unknown"),
        ("add 1; final n1 [True]; final n2 [1]", "fail"),  # JSON's true is not 1.
    ],
)
def test_lost_duplicate_and_unknown_elements_fail(text, expected):
    assert parse_operations(text).check("set-full").result == expected


@pytest.mark.parametrize(
    ("text", "why", "evidence"),
    [
        ("add 1; final n1 -; final n2 -", "n1, n2 completed no final read.", []),
        (
            "add 0; add 4; final n1 [0, 4]; final n2 [4]",
            "1 of 2 elements is missing from final reads. n2 never returned element 0.",
            ["n1 acknowledged element 0", "n2 returned its final read without element 0"],
        ),
        (
            "add 7 info:net-timeout; n2 [7]; add 4; final n1 []; final n2 []",
            "1 acknowledged element is missing from final reads. n1 lost element 4.",
            ["n1 acknowledged element 4", "n1 returned its final read without element 4"],
        ),
    ],
)
def test_evidence_and_reason_name_the_same_element(text, why, evidence):
    result = parse_operations(text).check("set-full")
    assert result.why == why
    assert [item.text.partition(" at ")[0] for item in result.evidence] == evidence


def test_staleness_is_measured():
    result = parse_operations("add 1; n2 []; n2 []; n2 [1]; final n1 [1]; final n2 [1]").check("set-full")
    assert (result.result, result.counts["stale"], result.counts["stable_ms_max"]) == ("pass", 1, 195)


def test_elements_on_a_crashed_node_are_not_lost():
    run = parse_operations("add 1; final n1 []; final n2 -", events="@500 !n2 killed")
    assert run.check("set-full").result == "unknown"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("add 2; add -1; n1 0; n1 2; final n1 1; final n2 1", "pass"),
        ("add 2; final n1 2; final n2 0", "fail"),
        ("add 2; n1 4; add 2; final n1 4; final n2 4", "fail"),  # Includes an add that was not yet sent.
        ("add 2; n1 -1; final n1 2; final n2 2", "fail"),
        ("add 2; add 3 info:net-timeout; final n1 5; final n2 2", "pass"),
        ("add 2; add 3 info:net-timeout; final n1 4; final n2 2", "fail"),  # Only 2 and 5 are possible.
        ("add 2; add 3 fail:abort; final n1 5; final n2 5", "fail"),
        ("add 2; final n1 2; final n2 -", "unknown"),
        ("add 2; final n1 0; final n2 -", "fail"),
        ("add 2 info:net-timeout; final n1 2; final n2 2", "unknown"),
    ],
)
def test_every_counter_read_is_checked(text, expected):
    assert parse_operations(text).check("counter-bounds").result == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("add 2; add 3 info:net-timeout; n1 5; final n1 2; final n2 2", "fail"),
        ("add 2; add 3 info:net-timeout; n1 5; n2 2; final n1 5; final n2 5", "pass"),
        ("add 2; add 3 info:net-timeout; n1 5; add 3; final n1 5; final n2 5", "fail"),
        ("add -2; add -3 info:net-timeout; n1 -5; final n1 -2; final n2 -2", "fail"),
        ("add 2; add 3 info:net-timeout; n1 5; add -3 info:net-timeout; final n1 2; final n2 2", "pass"),
        ("add 2; add -1; add 3 info:net-timeout; n1 2; final n1 1; final n2 1", "pass"),  # The read was stale.
        ("add 2; add 3 info:net-timeout; n2 5; final n1 2; final n2 -", "unknown"),  # n2 may still have it.
    ],
)
def test_a_counter_ends_with_what_reads_have_shown_of_adds_that_timed_out(text, expected):
    assert parse_operations(text).check("counter-bounds").result == expected


@pytest.mark.parametrize("seed", range(10))
def test_adds_that_timed_out_hide_no_loss_that_a_read_shows(seed):
    random = Random(seed)
    adds = [(random.randint(1, 5), random.choice(["ok", "info:net-timeout"])) for _ in range(20)]
    adds += [(2, "ok"), (5, "info:net-timeout")]
    total = sum(amount for amount, _outcome in adds)

    def judge(final):
        run = RecordingBuilder(nodes=1, semantics=Semantics.with_usual_names("counter", is_keyed=False))
        for amount, outcome in adds:
            run.then("add", outcome, value=amount, result=amount)
        run.then("read", result=total).then("read", result=random.randrange(total))
        run.call("read", 60_000, 60_001, result=final, final=True)
        return [run.check(name).result for name in ("counter-bounds", "durability")], lost_writes(run.recording())

    assert judge(total)[0] == ["pass", "pass"]
    for lost_amount in (2, 5):
        results, losses = judge(total - lost_amount)
        assert (results, losses.lost_count) == (["fail", "fail"], 1)


def test_an_impossible_read_of_a_counter_names_its_node_and_the_bound_that_it_crossed():
    why = parse_operations("add 2; n1 4").check("counter-bounds").why
    assert why == "n1 returned 4, but the adds sent by then make at most 2."


@pytest.mark.parametrize(
    ("history", "deviation", "is_like_duplicate"),
    [
        ("add 2; n1 4", "too high by 2", True),
        ("add 2; n1 3; add 3; n1 8", "too high by up to 3", True),
        ("add -2; n1 -4", "too low by 2", True),
        ("add 2; n1 5; add 3", "too high by 3", False),
        ("add 2; add 2 fail:abort; n1 4", "too high by 2", False),
        ("add 2; n1 -1", "too low by 1", False),
        ("add 2; n1 -1; n1 9", "too high or too low by up to 7", False),
    ],
)
def test_a_wrong_counter_suggests_duplicates_only_if_they_explain_it(history, deviation, is_like_duplicate):
    [damage] = parse_operations(history).check("counter-bounds").damage
    assert damage.effect == deviation
    assert ("twice" in damage.clause) == is_like_duplicate


def test_a_counter_with_more_sums_than_can_be_tried_is_unknown():
    unanswered = "; ".join(f"add {1 << number} info:net-timeout" for number in range(20))
    run = parse_operations(f"add 1; {unanswered}; final n1 7; final n2 7")
    result = run.check("counter-bounds")
    assert result.result == "unknown"
    assert "too many to compare" in result.why


@pytest.mark.parametrize(
    ("check", "reads"), [("set-full", "final n1 [1]; final n2 []"), ("counter-bounds", "final n1 1; final n2 0")]
)
def test_an_add_that_is_missing_at_the_end_is_overdue(check, reads):
    result = parse_operations(f"add 1; {reads}").check(check)
    assert result.result == "fail"
    assert result.overdue is not None
