"""The sequence diagram of a run on nodes shows what a teacher would draw, and nothing that the logs do not have."""

import re

import pytest

from chaosctl.node.event import Event
from chaosctl.node.messages import Message
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.reports.sequence.diagram import ROWS
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.sequence.steps import Arrow
from chaosctl.reports.sequence.text import diagram_lines
from chaosctl.reports.sequence.words import words_for
from chaosctl.reports.symbols import ASCII, UNICODE
from tests.reports.test_facts import BUILT_IN, Files


def rows_as_text(run):
    """Return each row as "n1>n2,n3 words" or "n1 words". A receiver that a message did not reach is "!n2"."""
    lines = []
    for step, *_ in diagram_of(run).rows():
        who = ",".join(sorted(step.lifelines))
        if isinstance(step, Arrow):
            receivers = ["!" * (name in step.lost) + name for name in sorted(step.receivers)]
            who = f"{','.join(sorted(step.senders))}>{','.join(receivers)}"
        lines.append(f"{who.replace('client ', 'client')} {step.text}".strip())
    return lines


FIGURES = {
    "two-phase-commit/log-after-send": [
        "client>n1 transfer",
        "n1>n2 prepare",
        "n2,n3>n1 vote yes",
        "n1>n2 commit$",
        "n1 crash after sending commit; not on disk: commit/",
        "n2 commits",
        r"n3>!n1 inquire \(\d times\)",
        "n1 restart",
        "n3>n1 inquire",
        "n1>n3 decision abort",
        "n3 aborts",
        "atomic-commit: ",
    ],
    "raft-election/leader-crash": [
        "n2 crash",
        "n4>n1,!n2,n3,n5 request vote, term 2",
        "n1,n3,n5>n4 vote yes, term 2",
        "n4 leads term 2",
        "n4>client ok",
        "n2 restart",
        "n2 follows n4",
    ],
    "split-brain/two-three-both-serve": [
        "A partition",
        "client>n5 withdraw",
        "n5>client ok",
        "n4 leads",
        "n4>client ok",
        "The partition heals",
        ".*n5 discards 55",
        "acknowledged-kept: ",
    ],
    "paxos/promise-unsynced": [
        r"n1>n2 accept 1.n1, value 1 \(delayed\)",
        "n2>n3 promise 1.n3",
        "n2 crash after sending promise; not on disk: promised",
        r"n1>n2 accept 1.n1, value 1 \(arrives only now\)",
        "n1 sees value 1 chosen",
        "n3 sees value 2 chosen",
    ],
    "message-transaction/no-check": ["n2>n1 half message", "n2 commits", "n2 crash", "n2 restart", "nothing-left: "],
    "lease/holder-crash": ["n1 crash", "n5>!n1,n2,n3,n4 ask for the lease", "n2,n3,n4>n5 granted", "n5 leads"],
    "raft-election/rejoin-plain": ["The partition heals", "n1>n2 .*term 4", "n2 steps down"],
    "outbox/lossy": [r"n.>!n. (\w+)"],
    "tcc/manager-crash": ["n1>n. try", "n1 decides to commit", "n1 crash", "n1 restart", "n1>n. confirm", "n. commits"],
}
"""The rows that each diagram must have, in this order. They follow from the protocol and the fault."""


@pytest.mark.parametrize("name", FIGURES)
def test_diagram_has_the_rows_of_the_textbook_figure(simulated, name):
    lines = rows_as_text(simulated(name))
    remaining = iter(lines)
    for expected in FIGURES[name]:
        assert any(re.match(expected, line) for line in remaining), (expected, lines)
    heartbeats = [line for line in lines if re.search("heartbeat|alive", line)]
    assert len(heartbeats) <= sum("steps down" in line for line in lines), "only one that deposes a leader"


def test_diagram_follows_one_of_many_transactions(simulated):
    lines = rows_as_text(simulated("two-phase-commit/manager-crash"))
    assert sum(line.startswith("client>") for line in lines) == 1
    assert any('crash before saving "decision"; not on disk: commit/' in line for line in lines)
    assert lines[-1].endswith(" aborts")


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=[] if name == "bully/leader-crash" else pytest.mark.conformance) for name in BUILT_IN],
)
def test_every_arrow_is_in_the_log_and_the_diagram_fits(simulated, name):
    run = simulated(name)
    diagram = diagram_of(run)
    rows = Files(run.folder).rows("messages.jsonl.gz")
    arrived = {row["id"] for row in rows if row["status"] == "delivered"}
    links = {(row["process"], row["dest"], row["type"], row["id"] in arrived) for row in rows if "dest" in row}

    steps = [row.step for row in diagram.rows()]
    for arrow in (step for step in steps if isinstance(step, Arrow) and step.topic):
        for sender in arrow.senders:
            assert all((sender, dest, arrow.topic, dest not in arrow.lost) in links for dest in arrow.receivers)
    assert len(steps) <= ROWS
    assert [step.time_ns for step in steps] == sorted(step.time_ns for step in steps)
    assert max(map(len, diagram_lines(diagram, UNICODE, width=78))) <= 78
    assert all(line.isascii() for line in diagram_lines(diagram, ASCII, width=40))


@pytest.mark.parametrize(
    ("fields", "caption", "words"),
    [
        ({"granted": False, "term": 2}, "vote {granted}, term {term}", "vote no, term 2"),
        ({"ballot": [1, "n3"]}, "promise {ballot}, has accepted {accepted}", "promise 1.n3"),
        ({"type": "gossip_ok", "msg_id": 4, "a": 1, "b": [2], "c": 3}, None, "gossip ok, a 1, b [2]"),
        ({"a": "\x1b[2J"}, "{a.__class__} {a}", r"\x1b[2J"),
    ],
)
def test_caption_names_the_values_that_matter(fields, caption, words):
    assert words_for("gossip_ok", fields, caption) == words


def test_captions_name_fields_as_the_logs_do():
    """A field may have another name in Python than in the logs, from which captions are filled."""
    for name in PATTERNS:
        load_pattern(name)
    classes = [Message, Event]
    unknown_fields = set()
    while classes:
        each = classes.pop()
        classes += each.__subclasses__()
        if each.__module__.startswith("chaosctl.patterns."):
            named = set(re.findall(r"{(\w+)", each.caption))
            unknown_fields |= {f"{each.__name__}.{field}" for field in named - set(each.__struct_encode_fields__)}
    assert not unknown_fields


def test_a_value_that_was_chosen_earlier_opens_the_diagram(simulated):
    first, second, *_ = diagram_of(simulated("paxos/minority-partition")).rows()
    assert (first.step.text, second.step.kind) == ("sees value 1 chosen", "fault")
