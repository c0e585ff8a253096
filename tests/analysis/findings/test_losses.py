"""Which read proves that a write is lost, and which faults may have lost it.

A story has one word per second, from 0 s: `n1=7` writes a register through n1, `n2:6` reads 6 through n2, and `n2!6` is
a final read. A capital letter is a fault of 0.5 s, and `|` ends a step. Before the story, the register was set to 6.
"""

import pytest

from chaosctl.analysis.findings.losses import faults_between, first_stale_read, losses_of, main_losses
from tests.analysis.checks.recording_builder import MS, RecordingBuilder
from tests.analysis.verdict.runner_events import NS, step_ended


def told(story):
    run = RecordingBuilder(
        workload="key-value", waits_for_recovery="|" in story, load_end_ns=20_000 * MS, end_ns=22_000 * MS
    )
    run.call("write", 0, 1, value=[0, 6], result=[0, 6])
    for second, word in enumerate(story.split()):
        at_ms = 1000 * second + 10
        if word == "|":
            run.events(step_ended(at_ms))
        elif word.isupper():
            run.fault(at_ms, at_ms + 500, kind="crash", name=word)
        else:
            pair = [0, int(word[3:])]
            f = "write" if "=" in word else "read"
            run.call(f, at_ms, at_ms + 10, node=word[:2], value=pair, result=pair, final="!" in word)
    return run


def names(faults):
    return "".join(fault.row.name for fault in faults)


def summary(miss):
    """Return the written value, the second of the read, and the candidates."""
    return miss.write.invoked.value[1], miss.read.ended_ns // (1000 * MS), names(miss.candidates)


@pytest.mark.parametrize(
    ("story", "losses"),
    [
        ("n1=7 A n1:6 n1!7", []),
        ("n1=7 n1:6 A n1!6", [(7, 1, "")]),
        ("A n1=7 B n1:6 C n1!6", [(7, 3, "B")]),
        ("n1=7 A B n1!6", [(7, 3, "AB")]),
        ("A B n1=7 n1!6", [(7, 3, "B")]),  # The effect of a fault may show late.
        ("n1=7 A n1:6 n1:7 B n1!6", [(7, 5, "B")]),
        ("n1=7 A n2:6 B n1:6 C n1!6 n2!6 n3!6", [(7, 4, "AB")]),  # n2 may never have had it.
        ("n1=7 n2:7 A n2:6 B n1!6 n2!6", [(7, 3, "A")]),
        ("n1=7 A n2:6 n3:6 B n2!6 n3!6", [(7, 3, "A")]),
        ("n1:6 n1=7 A n2:6 B n2!6", [(7, 3, "A")]),  # Nobody read n1 after the write.
        ("n1=7 A n2:6 B n1:7 C n1:7 n2!6 n1!7", [(7, 2, "A")]),  # The replicas have diverged.
        ("n1=7 A n2:6 n1:6 B n1:7 C n1:7 n2!6 n1!7", [(7, 2, "A")]),
        ("n1=7 A n1:6 B | C | n1!6", [(7, 2, "AB")]),
        ("n1=7 A | B | n1!6", [(7, 5, "AB")]),
        ("n1=7 A n1:6 n1=8 n1:8 B n1!6", [(7, 2, "A"), (8, 6, "B")]),
        ("n1=7 A n2:6 n1=8 n3:8 B n1!6 n2!6", [(7, 6, "B"), (8, 6, "B")]),
    ],
)
def test_a_write_was_lost_between_its_last_sighting_and_the_read_that_cannot_be_stale(story, losses):
    assert [summary(loss) for loss in losses_of(told(story).recording())] == losses


@pytest.mark.parametrize(
    ("story", "proof_s"), [("n1=7 n1:6 n2:6 n1!6 n2!6", 2), ("n1=7 n2:7 n3:7 n1:6 n2!6", 4)], ids=["all", "not all"]
)
def test_during_a_partition_only_all_nodes_together_prove_a_loss(story, proof_s):
    run = told(story).fault(500, 9000, name="P", groups=[["n1"], ["n2", "n3"]])
    assert [summary(loss) for loss in losses_of(run.recording())] == [(7, proof_s, "P")]


@pytest.mark.parametrize(
    ("story", "values"),
    [
        ("n1=7 A n1!7", []),
        ("n1=7 n1=8 A n1!6", [7]),
        ("n1=7 n1:6 n1=8 A n1!6", [7, 8]),
        ("n1=7 A n1:6 n1=8 B n1!6", [7, 8]),
        ("n1=7 A n1=8 B n1!6", [8]),
        ("n1=7 A n1=8 B C n1!6", [8]),
        ("n1=7 A B | n1:6 n1=8 C | n1!6", [7, 8]),
        ("n1=7 A | n1=8 B | n1!6", [8]),
    ],
)
def test_the_main_losses_are_one_per_certain_cause_or_else_the_least_uncertain(story, values):
    assert [loss.write.invoked.value[1] for loss in main_losses(told(story).recording())] == values


@pytest.mark.parametrize(
    ("story", "stale"),
    [
        ("n1=7 n1=8 A n2:6 n1!8", (8, 3, "A")),
        ("n1=7 A B n2:6 n1!7", (7, 3, "AB")),
        ("n1=7 A | B n2:6 | n1!7", (7, 4, "B")),
        ("n1=7 A n2:6 n1:7 B n1!6", (7, 2, "A")),
        ("n1=7 A n2:6 B n1!6", (7, 2, "A")),  # A is only a candidate for the loss.
        ("n1=7 A n2:6 n1!6", None),
        ("n1=7 A B n1!6", None),
        ("n1=7 n2:6 n1!7", (7, 1, "")),
        ("n1=7 A n2:6 n1:7 B n2:6 n1!7", (7, 2, "A")),
        ("n1=7 A n1=8 B n2:6 n1!6", None),
    ],
)
def test_a_stale_read_is_reported_unless_a_loss_explains_it(story, stale):
    miss = first_stale_read(told(story).recording())
    assert (summary(miss) if miss else None) == stale


@pytest.mark.parametrize(
    ("since_ms", "until_ms", "expected"),
    [(0, 9, ""), (20, 30, "AB"), (20 + NS, 30, "B"), (20, 30 - NS, "A"), (45, 70, "B")],
)
def test_candidates_are_the_faults_that_touch_an_interval_and_had_an_effect(since_ms, until_ms, expected):
    run = RecordingBuilder().fault(10, 20, name="A").fault(30, 40, name="B").fault(50, 60, touched=0, name="C")
    assert names(faults_between(run.recording(), round(since_ms * MS), round(until_ms * MS))) == expected
