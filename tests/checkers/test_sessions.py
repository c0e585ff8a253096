"""Session guarantees and sequential consistency, on histories that tell them apart.

A session is the sequence of one client's operations. The four guarantees are those of Terry et al., 1994. Siblings
are concurrent values that one read returns together. `sessions` explains the notation.
"""

import json
import re
from random import Random

import pytest

from chaosctl.checkers.linearizable_models import IMPOSSIBLE
from chaosctl.checkers.values import hashable
from chaosctl.verdict.decide import judge_check
from tests.checkers.small_histories import history, model_of
from tests.checkers.stories import Story

RYW = "read-your-writes"
MR = "monotonic-reads"
MW = "monotonic-writes"
WFR = "writes-follow-reads"


def sessions(text: str) -> Story:
    """Parse consecutive operations, each after the name of its client.

    `A x=1` writes, `A x!1` writes without an answer, `A x? 1` reads, and `A x? 1+2` reads two siblings.
    """
    story = Story()
    for clause in text.split("; "):
        match = re.fullmatch(r"(\w) (\w)([=?!]) ?(.+)", clause)
        assert match, clause
        client, key, kind, value_text = match.groups()
        values = [json.loads(part) for part in value_text.split("+")]
        result = [key, values[0] if len(values) == 1 else {"siblings": values}]
        f, request = ("read", [key, None]) if kind == "?" else ("write", result)
        story.then(f, is_answered=kind != "!", value=request, result=result, process=ord(client), client=client)
    return story


@pytest.mark.parametrize(
    ("text", "verdicts"),
    [
        ("A x=1; A x? 1; B x? 1; B x? 1", {RYW: "pass", MR: "pass", MW: "unknown"}),
        ("A x=1; A x? null", {RYW: "fail", MR: "unknown"}),
        ("A x=1; A x=2; A x? 1", {RYW: "fail"}),
        ("A x=1; B x=2; A x? 2", {RYW: "pass"}),  # B's write may be newer.
        ("A x!1; A x? null", {RYW: "unknown"}),  # It was not acknowledged.
        ("A x=1; A x? 1+2; B x=2", {RYW: "pass"}),
        ("A x=1; A x=2; B x=3; A x? 1+3", {RYW: "pass"}),  # One of the siblings may be newer.
        ("A x=1; B x? 1; B x? null", {MR: "fail", RYW: "unknown"}),
        ("A x=1; A x=2; B x? 2; B x? 1", {MR: "fail", MW: "pass"}),
        ("A x=1; C x=2; B x? 2; B x? 1", {MR: "pass"}),  # The store may have put 1 after 2.
        ("A x=1; C x=2; B x? 1; B x? 2; B x? 1", {MR: "fail"}),  # 1 cannot be both before and after 2.
        ("A x=1; B x? 1; C x? null", {MR: "unknown"}),  # The reads are in different sessions.
        ("A x=1; A y=2; B y? 2; B x? 1", {MW: "pass", WFR: "unknown"}),
        ("A x=1; A y=2; B y? 2; B x? null", {MW: "fail", RYW: "unknown", MR: "unknown"}),
        ("A x=1; A y=2; B x? null; B y? 2", {MW: "unknown"}),  # Both writes may have arrived between the reads.
        ("A x=1; A y=2; C x=3; B y? 2; B x? 3", {MW: "pass"}),
        ("C x=1; A x? 1; A y=2; B y? 2; B x? null", {WFR: "fail", MW: "unknown"}),
        ("C x=1; A x? 1; A y=2; B y? 2; B x? 1", {WFR: "pass"}),
        ("C x=1; C x=3; A x? 3; A y=2; B y? 2; B x? 1", {WFR: "fail"}),
        ("A x=1; A x? 1; B x=1; A x? 1", {RYW: "unknown", MR: "unknown"}),  # The writer of 1 is ambiguous.
    ],
)
def test_a_guarantee_fails_only_if_no_version_order_fits(text, verdicts):
    recording = sessions(text).recording()
    assert {name: judge_check(name, recording).valid for name in verdicts} == verdicts


def test_a_violation_shows_its_reads_and_writes():
    result = sessions("A x=1; A y=2; B y? 2; B x? null").check(MW)
    assert [item.text.rpartition(" at ")[0] for item in result.evidence] == [
        'A wrote 1 to key "x" through n1',
        'A wrote 2 to key "y" through n1',
        'B read 2 from key "y" through n1',
        'B read null from key "x" through n1',
    ]


@pytest.mark.parametrize(
    ("text", "verdict"),
    [
        ("A x=1; B x? null; B x? 1", "pass"),  # Stale, but in an order.
        ("A x=1; B x? 1; B x? null", "fail"),
        ("A x=1; B x=2; C x? 1; C x? 2; D x? 2; D x? 1", "fail"),  # C and D see different orders.
        ("A x=1; B x=2; C x? 1; C x? 2; D x? 1; D x? 2", "pass"),
        ("A x=1; A y? null; B y=1; B x? null", "fail"),  # Dekker: one of them came first.
        ("A x=1; A y? null; B y=1; B x? 1", "pass"),
        ("A x=1; A x=2; B x? 2; B y=1; C y? 1; C x? 1", "fail"),  # It is not local: x and y alone each are sequential.
        ("A x!1; B x? 1; B x? null", "fail"),
        ("A x!1; B x? null; B x? 1", "pass"),
        ("A x!1; B x? null", "unknown"),  # A store that keeps nothing says the same.
        ("A x=1; B x? null", "unknown"),
    ],
)
def test_sequential_consistency_keeps_process_order(text, verdict):
    assert sessions(text).check("sequential").valid == verdict


def test_evidence_shows_the_stuck_operations():
    result = sessions("A x=1; B x? 1; B x? null").check("sequential")
    assert result.evidence[0].text == "the longest valid order has 2 of 3 operations"
    assert result.evidence[1].text.startswith("B read ")


def test_a_history_too_large_for_the_search_is_unknown(monkeypatch):
    monkeypatch.setattr("chaosctl.checkers.sequential.MAX_CONFIGURATIONS", 5)
    many = "; ".join(f"{name} x={number}" for number, name in enumerate("ABCDEF"))
    assert sessions(f"{many}; G x? 1; G x? 2; G x? 1").check("sequential").valid == "unknown"


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["register", "queue", "set", "multi-register"])
def test_the_search_agrees_with_brute_force(name):
    model = model_of(name)
    random = Random(f"sequential {name}")
    for _ in range(250):
        steps = history(name, random, max_steps=6)
        story = Story()
        by_process = {}
        for step in steps:
            process = random.randrange(3)
            by_process.setdefault(process, []).append(step)
            value = _as_json(step.value)
            request = None if step.f in model.answers and name != "multi-register" else value
            story.then(step.f, is_answered=step.returned is not None, value=request, result=value, process=process)
        if all(step.returned is None for step in steps):
            continue
        expected = "pass" if _interleaves(_sequences(by_process), model, model.initial) else "fail"
        result = judge_check("sequential", story.recording(), model)
        is_trivial = result.valid == "unknown" and result.why.startswith("Nothing was compared")
        assert ("pass" if is_trivial else result.valid) == expected, by_process


def _sequences(by_process):
    """Return the sequences that must keep their order. A step that its process gave up on is a sequence of its own."""
    sequences = []
    for *earlier, last in by_process.values():
        answered = [step for step in earlier if step.returned is not None]
        sequences.append([*answered, last])
        sequences.extend([step] for step in earlier if step.returned is None)
    return sequences


def _as_json(value):
    """Convert tuples to lists, and the marker for a missing answer to None."""
    if isinstance(value, tuple):
        return [_as_json(part) for part in value]
    return None if type(value) is object else value


def _interleaves(sequences, model, state):
    """Try every interleaving, and every choice of what was not answered."""
    if all(step.returned is None for sequence in sequences for step in sequence):
        return True
    for index, sequence in enumerate(sequences):
        if not sequence:
            continue
        rest = [*sequences[:index], sequence[1:], *sequences[index + 1 :]]
        after = model.apply(state, sequence[0].f, hashable(sequence[0].value))
        if after is not IMPOSSIBLE and _interleaves(rest, model, after):
            return True
        if sequence[0].returned is None and _interleaves(rest, model, state):
            return True
    return False
