"""Session guarantees and sequential consistency, on histories that tell them apart.

A session is the sequence of one client's operations. The four guarantees are those of Terry et al., 1994. Siblings
are concurrent values that one read returns together. `parse_sessions` explains the notation.
"""

import json
import re
from random import Random

import pytest

from chaosctl.analysis.checks.linearizability.models import IMPOSSIBLE
from chaosctl.analysis.checks.values import hashable
from chaosctl.analysis.verdict.decide import judge_check
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.checks.small_histories import model_of, random_steps

RYW = "read-your-writes"
MR = "monotonic-reads"
MW = "monotonic-writes"
WFR = "writes-follow-reads"


def parse_sessions(text: str) -> RecordingBuilder:
    """Parse consecutive operations, each after the name of its client.

    `A x=1` writes, `A x!1` writes without an answer, `A x? 1` reads, and `A x? 1+2` reads two siblings.
    """
    run = RecordingBuilder()
    for clause in text.split("; "):
        match = re.fullmatch(r"(\w) (\w)([=?!]) ?(.+)", clause)
        assert match, clause
        client, key, kind, value_text = match.groups()
        values = [json.loads(part) for part in value_text.split("+")]
        result = [key, values[0] if len(values) == 1 else {"siblings": values}]
        f, request = ("read", [key, None]) if kind == "?" else ("write", result)
        run.then(f, is_answered=kind != "!", value=request, result=result, process=ord(client), client=client)
    return run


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
        ("B x? null; A x=1; B x? 1; A x=null", {MR: "unknown"}),  # The first null need not be the one that A wrote.
    ],
)
def test_a_guarantee_fails_only_if_no_version_order_fits(text, verdicts):
    recording = parse_sessions(text).recording()
    assert {name: judge_check(name, recording).result for name in verdicts} == verdicts


def test_a_violation_shows_its_reads_and_writes():
    result = parse_sessions("A x=1; A y=2; B y? 2; B x? null").check(MW)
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
        ("A x? 1; A x!1; A x? 1", "fail"),  # An unanswered write cannot precede an earlier read of its process.
        ("A x!1; A x? null; A x? 1", "pass"),  # It can follow a later one.
        ("A x!1; B x? null", "unknown"),  # A store that keeps nothing says the same.
        ("A x=1; B x? null", "unknown"),
    ],
)
def test_sequential_consistency_keeps_process_order(text, verdict):
    assert parse_sessions(text).check("sequential").result == verdict


def test_evidence_shows_the_stuck_operations():
    result = parse_sessions("A x=1; B x? 1; B x? null").check("sequential")
    assert result.evidence[0].text == "the longest valid order has 2 of 3 operations"
    assert result.evidence[1].text.startswith("B read ")


def test_a_history_too_large_for_the_search_is_unknown(monkeypatch):
    monkeypatch.setattr("chaosctl.analysis.checks.consistency.sequential.MAX_CONFIGURATIONS", 5)
    six_writes = "; ".join(f"{name} x={number}" for number, name in enumerate("ABCDEF"))
    assert parse_sessions(f"{six_writes}; G x? 1; G x? 2; G x? 1").check("sequential").result == "unknown"


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["register", "queue", "set", "multi-register"])
def test_the_search_agrees_with_brute_force(name):
    model = model_of(name)
    random = Random(f"sequential {name}")
    for _ in range(250):
        steps = random_steps(name, random, max_steps=6)
        run = RecordingBuilder()
        by_process = {}
        for step in steps:
            process = random.randrange(3)
            by_process.setdefault(process, []).append(step)
            value = _as_json(step.value)
            request = None if step.f in model.result_operations and name != "multi-register" else value
            run.then(step.f, is_answered=step.return_row is not None, value=request, result=value, process=process)
        if all(step.return_row is None for step in steps):
            continue
        expected = "pass" if _has_valid_interleaving(list(by_process.values()), model, model.initial) else "fail"
        result = judge_check("sequential", run.recording(), model)
        is_trivial = result.result == "unknown" and result.why.startswith("Nothing was compared")
        assert ("pass" if is_trivial else result.result) == expected, by_process


def _as_json(value):
    """Convert tuples to lists, and the marker for a missing answer to None."""
    if isinstance(value, tuple):
        return [_as_json(part) for part in value]
    return None if type(value) is object else value


def _has_valid_interleaving(processes, model, state):
    """Try every order. A step waits only for the answered steps before it, and an unanswered one may be left out."""
    if all(step.return_row is None for steps in processes for step in steps):
        return True
    for index, steps in enumerate(processes):
        for position, step in enumerate(steps):
            remaining = list(processes)
            remaining[index] = steps[:position] + steps[position + 1 :]
            next_state = model.apply(state, step.f, hashable(step.value))
            if next_state is not IMPOSSIBLE and _has_valid_interleaving(remaining, model, next_state):
                return True
            if step.return_row is not None:
                break
    return False
