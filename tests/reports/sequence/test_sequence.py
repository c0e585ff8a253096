"""The sequence diagram of a run on nodes shows what a teacher would draw, and nothing that the logs do not have."""

import re

import pytest

from chaosctl.node.event import Event
from chaosctl.node.messages import Message
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.reports.sequence import tracing
from chaosctl.reports.sequence.diagram import ROWS
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.sequence.steps import Arrow, StepRank
from chaosctl.reports.sequence.text import diagram_lines
from chaosctl.reports.sequence.words import words_for
from chaosctl.reports.wording.symbols import ASCII, UNICODE
from tests.patterns.expectations import CAUSES
from tests.reports.run_files import BUILT_IN, Files
from tests.reports.sequence.rows import assert_has_rows, rows_as_text

FIGURES = {
    "two-phase-commit/log-after-send": [
        "client>n1 transfer",
        "n1>n2 update",
        "n1>n3 update",
        "n1>n2,n3 prepare",
        "n2,n3>n1 vote yes",
        "n1>n2 commit$",
        'n1 crash after.*"commit".* "commit/',
        "n2 commits",
        r"n3>!n1 query the decision \(\d times\)",
        "n1 restart",
        "n3>n1 query the decision",
        "n1>n3 decision abort",
        "n3 aborts",
        "atomic-commit: ",
    ],
    "raft-election/leader-crash": [
        "n2 crash",
        "n1>!n2,n3,n4,n5 request vote, term 2",
        "n3,n4,n5>n1 vote yes, term 2",
        r"n1 becomes leader \(term 2\)",
        "n1>client ok",
        "n2 restart",
        "n2 follows n1",
    ],
    "split-brain/no-quorum": [
        "A partition",
        "client>n5 withdraw",
        "n5>client ok",
        "n4 becomes leader",
        "n4>client ok",
        "The partition heals",
        ".* discards divergent entries: 55",
        "durability: ",
    ],
    "paxos/promise-unsynced": [
        r"n1>n2 accept 1.n1, value 1 \(delayed\)",
        "n2>n3 promise 1.n3",
        'n2 crash after.*"promise".*"promised"',
        r"n1>n2 accept 1.n1, value 1 \(.*late",
        "n1 sees value 1 chosen",
        "n3 sees value 2 chosen",
    ],
    "transactional-message/no-check-back": [
        "n2>n1 half message",
        "n2 commits",
        "n2 crash",
        "n2 restart",
        "atomic-commit: ",
    ],
    "lease/holder-crash": ["n1 crash", "n5>!n1,n2,n3,n4 request lease", "n2,n3,n4>n5 granted", "n5 becomes leader"],
    "raft-election/rejoin-no-pre-vote": ["The partition heals", "n1>n2 .*term 5", "n2 steps down"],
    "outbox/compensation": ["n.>n. deliver", "n. rejects", "n.>n. deliver", "n. has compensated"],
    "outbox/lossy": [r"n.>!n. (\w+)"],
    "tcc/coordinator-crash": [
        "n1>n. try",
        "n1 decides to commit",
        "n1 crash",
        "client transfer: connection-broken",
        "n1 restart",
        "n1>n. confirm",
        "n. confirms",
    ],
    "transactions/tcc": ["n1>n. try", "n1 decides to commit", "n1 crash", "n1 restart", "n1>n. confirm"],
    "paxos/separate-roles": [
        "proposer-1>acceptor-1,acceptor-2,acceptor-3 prepare",
        "acceptor-1,acceptor-2,acceptor-3>proposer-1 promise",
        "acceptor-2 crash",
        "proposer-1>acceptor-1,!acceptor-2,acceptor-3 accept ",
        "acceptor-1,acceptor-3>proposer-1 accepted",
        "proposer-1 sees value 1 chosen",
        "acceptor-2 restart",
    ],
    "paxos/duel": [
        "n1>n2,n3 prepare 1.n1",
        "n3>n1,n2 prepare 1.n3",
        "n3>n1,n2 accept 1.n3, value 3",
        "n2,n3>n1 nack 1.n1, promised 1.n3",
        "n3 sees value 3 chosen",
        "n2,n3>n1 promise 2.n1, has accepted 3 in 1.n3",
        "n1>n2,n3 accept 2.n1, value 3",
    ],
    "txn-store/lost-update": [
        "client>n2 read key 0, append 1 to key 0",
        "client>n3 read key 0, append 2 to key 0",
        r"n2>client ok: key 0 [a-z ]+($|\()",
        r"n3>client ok: key 0 [a-z ]+($|\()",
        r"n1>client ok: key 0\D*\[2\]",
        "durability: ",
    ],
    "raft/old-term-commit": [
        r"n5 becomes leader \(term 2\)",
        r"n1 becomes leader \(term 3\)",
        "n3>n1 append ok: yes, index 2",
        "n1 commits entry 2 of term 1",
        r"n5 becomes leader \(term 4\)",
        "n5 log ends with entry 2 of term 2",
    ],
    "paxos/minority-partition": [".* prepare", ".* accept ", ".* chosen", "A partition", r"n.>\S*!n3,!n4,!n5 prepare"],
    "orders/partition": [
        "A partition",
        r"client>n. order number",
        "n.>client ok: status pending",
        r"n.>!n. reserve",
        "The partition heals",
        "n.>n. reserve,",
        "n.>n5 charge",
        r"n. order \d+ is filled",
    ],
    "ring/leader-crash": [
        "n5 crash",
        "n4>!n5 token",
        "n4>n1 token",
        "n3>n4 token, highest so far n4",
        "n4>n1 elected",
        "n1 follows n4",
        "n3>n4 elected",
        "n4 becomes leader",
    ],
    "bully/leader-crash": [
        "n5 crash",
        "n4>!n5 election",
        "n4>.*n3 answer",
        "n4>n1,n2,n3 announce leader",
        "n4 becomes leader",
    ],
    "leader-workers/hot-automatic": [
        "n1>n2 append to",
        "n2>n1 append ok",
        "n1 crash",
        "n2>.* new epoch",
        "n2 becomes leader",
    ],
    "raft/crash": [
        "n2 crash",
        ".* request vote",
        ".* vote yes",
        "n5 becomes leader",
        "client>n5",
        "n5>.* append",
        "n5>client",
    ],
}
"""The rows that each diagram must have, in this order. They follow from the protocol and the fault."""


@pytest.mark.conformance
@pytest.mark.parametrize("name", FIGURES)
def test_diagram_has_the_rows_of_the_textbook_figure(shipped, name):
    assert_has_rows(rows_as_text(shipped), FIGURES[name])


@pytest.mark.conformance
def test_diagram_follows_one_of_many_transactions(simulated):
    lines = rows_as_text(simulated("two-phase-commit/coordinator-crash"))
    assert sum(line.startswith("client>") for line in lines) == 1
    assert any(re.match('n1 crash before.*"decision".* "commit/', line) for line in lines)
    assert lines[-1].endswith(" aborts")


def assert_arrows_are_in_the_log_and_fit(run, diagram):
    rows = Files(run.folder).rows("messages.jsonl.gz")
    arrived = {row["id"] for row in rows if row["status"] == "delivered"}
    links = {(row["process"], row["dest"], row["type"], row["id"] in arrived) for row in rows if "dest" in row}

    steps = [row.step for row in diagram.rows()]
    for arrow in (step for step in steps if isinstance(step, Arrow) and step.topic):
        for sender in arrow.senders:
            assert all((sender, dest, arrow.topic, dest not in arrow.lost) in links for dest in arrow.receivers)
    assert len(steps) <= (2 * ROWS if diagram.decisive else ROWS)
    assert [step.time_ns for step in steps] == sorted(step.time_ns for step in steps)
    assert max(map(len, diagram_lines(diagram, UNICODE, width=78))) <= 78
    assert all(line.isascii() for line in diagram_lines(diagram, ASCII, width=40))


@pytest.mark.parametrize(
    ("fields", "caption", "words"),
    [
        ({"granted": False, "term": 2}, "vote {granted}, term {term}", "vote no, term 2"),
        ({"ballot": [1, "n3"]}, "promise {ballot}, has accepted {accepted}", "promise 1.n3"),
        ({"type": "gossip_ok", "msg_id": 4, "a": 1, "b": [2], "c": 3}, None, "gossip ok, a 1, b [2]"),
        ({"gossip": [2]}, None, "gossip ok, [2]"),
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
            named = set(re.findall(r"{(\w+)", " ".join([each.caption, *getattr(each, "cells", {}).values()])))
            unknown_fields |= {f"{each.__name__}.{field}" for field in named - set(each.__struct_encode_fields__)}
    assert not unknown_fields


@pytest.mark.conformance
def test_no_row_belongs_to_another_operation(simulated):
    """Another transfer is parked just after the restart."""
    assert rows_as_text(simulated("outbox/sender-crash"))[-2:] == ["n3 commits", "n3>n1 delivered"]


@pytest.mark.conformance
def test_failure_without_a_fault_shows_only_the_operations_of_its_evidence(simulated):
    """A stale read needs two: the write, and the read that missed it."""
    requests = [line for line in rows_as_text(simulated("quorum-register/r1-w1")) if line.startswith("client>")]
    assert [line.split()[1] for line in requests] == ["write", "read"]


CRASH = """
name = "crash"
duration = "2s"
grace = "300ms"
system = {{ pattern = "{pattern}", nodes = 3 }}
workload = {{ rate = 50 }}
faults = [{{ kind = "crash", target = "n1", restart_after = "500ms", {when} }}]
"""


@pytest.mark.thorough
@pytest.mark.parametrize(("end", "is_ours"), [("", True), ('restart_after = "500ms", ', False)])
def test_restart_is_ours_unless_the_file_has_it(simulated, end, is_ours):
    text = CRASH.format(pattern="primary-backup", when='at = "1s"').replace('restart_after = "500ms", ', end)
    [restart] = [line for line in rows_as_text(simulated(text)) if line.startswith("n1 restart")]
    assert ("chaosctl" in restart) == is_ours


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("nth", [1, 40])
def test_diagram_shows_the_exchange_in_which_a_trigger_fired(simulated, nth):
    when = f'when = {{ message = "commit", nth = {nth} }}'
    lines = rows_as_text(simulated(CRASH.format(pattern="two-phase-commit", when=when)))
    before = " ".join(lines[: lines.index("n1 crash")])
    assert re.fullmatch(r"client>n1 transfer.* prepare .* vote yes .*decides to commit .*n1>\S+ commit", before)
    assert sum(line.startswith("client>") for line in lines) == 1


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("when", ['at = "1s"', 'when = { message = "promise" }'])
def test_paxos_with_a_crash_shows_the_ballot_that_chose_the_value(simulated, when):
    run = simulated(CRASH.format(pattern="paxos", when=when))
    number, node = next(row.fields["ballot"] for row in run.recording.events if row.event == "chosen_seen")
    phases = re.findall(rf"(prepare|promise|accept|accepted) {number}\.{node}", " ".join(rows_as_text(run)))
    assert list(dict.fromkeys(phases)) == ["prepare", "promise", "accept", "accepted"]


PROPOSERS = """
name = "proposers"
duration = "100ms"
grace = "50ms"
seed = {seed}
system = {{ pattern = "paxos", nodes = {nodes} }}
workload = {{ clients = {nodes} }}
"""


@pytest.mark.thorough
@pytest.mark.parametrize(("nodes", "seed"), [(2, 1), (3, 1), (3, 2), (5, 1)])
def test_paxos_shows_a_competing_ballot_and_every_ballot_that_a_row_names(simulated, nodes, seed):
    run = simulated(PROPOSERS.format(nodes=nodes, seed=seed))
    text = " ".join(rows_as_text(run))
    prepared = set(re.findall(r"prepare (\d+\.n\d)", text))
    assert len({ballot.partition(".")[2] for ballot in prepared}) > 1
    assert set(re.findall(r"\d+\.n\d", text)) == prepared
    assert re.search("sees value . chosen", text)


BUSY_SHOP = """
name = "busy-shop"
duration = "900ms"
grace = "300ms"
system = { pattern = "orders", nodes = 3 }
workload = { clients = 3 }
faults = [{ kind = "partition", groups = [["n1"], ["rest"]], at = "50ms", duration = "800ms" }]
"""


@pytest.mark.conformance
def test_order_completes_after_a_partition_that_is_too_busy_to_read_whole(simulated, monkeypatch):
    """Without a rate, something arrives in every instant in which a timer fires."""
    monkeypatch.setattr(tracing, "ENTRIES_BEFORE_SKIPPING", 4000)
    lines = rows_as_text(simulated(BUSY_SHOP))
    order = next(match[1] for line in lines if (match := re.match(r"n.>!n. \w+, order (\d+) \([45] times", line)))
    after = lines[lines.index("The partition heals") :]
    assert any(re.match(rf"n. order {order} is (filled|refused)", line) for line in after)


@pytest.mark.conformance
@pytest.mark.parametrize("name", BUILT_IN)
def test_a_diagram_follows_the_log_and_fits_and_folds_no_cause_of_what_it_draws(shipped):
    diagram = diagram_of(shipped)
    assert_arrows_are_in_the_log_and_fit(shipped, diagram)
    steps = [step for step, *_ in diagram.rows()]
    # A node also gets its own broadcast, without an arrow. With [cpu], it does so before the other copies leave.
    received = {(node, step.topic) for step in steps if isinstance(step, Arrow) for node in step.senders}
    for step in steps:
        actors = step.senders if isinstance(step, Arrow) else step.lifelines
        if step.topic in CAUSES and step.rank != StepRank.ESSENTIAL:
            wanted = {(node, topic) for node in actors for topic in CAUSES[step.topic].split("|")}
            assert wanted & received, step
        if isinstance(step, Arrow):
            received |= {(node, step.topic) for node in step.lifelines if node not in step.lost}


@pytest.mark.thorough
@pytest.mark.parametrize("width", [60, 78, 98])
def test_names_of_lifelines_stay_whole(simulated, width):
    run = simulated("paxos/separate-roles")
    headings = " ".join(diagram_lines(diagram_of(run), UNICODE, width)[:3]).split()
    assert set(run.recording.info.nodes) <= set(headings)
