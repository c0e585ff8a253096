"""Session guarantees, on histories that tell them apart.

A session is the sequence of one client's operations. The four guarantees are those of Terry et al., 1994. Siblings
are concurrent values that one read returns together. `parse_sessions` explains the notation.
"""

import json
import re

import pytest

from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.checks.recording_builder import RecordingBuilder

RYW = "read-your-writes"
MR = "monotonic-reads"
MW = "monotonic-writes"
WFR = "writes-follow-reads"


def parse_sessions(text: str) -> RecordingBuilder:
    """Parse consecutive operations, each after the name of its client.

    `A x=1` writes, `A x!1` writes without an answer, `A x? 1` reads, and `A x? 1+2` reads two siblings.
    """
    run = RecordingBuilder(keeps_siblings=True)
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
