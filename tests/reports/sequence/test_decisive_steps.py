"""However few rows the diagram of a failure gets, it shows the step of the bug with the message that caused it."""

import pytest

from chaosctl.reports.sequence import tracing
from tests.reports.sequence.rows import assert_has_rows, rows_as_text

LATE_WRITE = [r"n.>n6 write, token \d+ \(delayed", r"n.>n6 write, token \d+ \(.*late", "n6 accepts"]

BUGS = {
    "tcc/not-idempotent": ["n1>n2 confirm", "n2 confirms", "n2 crash", "n1>n2 confirm", r"n2 confirms \(again"],
    "lease/no-fencing": LATE_WRITE,
    "raft-election/vote-counter": ["n2>n1 vote yes", r"n2>n1 vote yes.*\(duplicate", "n1 .*leader"],
    "eventual/volatile-hints": ["client>n1 write", "n1 .*hint for n3", "n1 crash", r"n3>client ok\D*$"],
    "paxos/own-value": [r"\S+>n3 promise 1.n3, has accepted 1", r"n3>\S+ accept 1.n3, value 2"],
    "orders/not-idempotent": [r"n.>n. reserve", r"n.>n. reserve.*\(duplicate", "n. sells one", "n. sells one"],
    "orders/whole-stock": ["n. sells one, 0 left", "n. sells one, 0 left"],
    "raft-election/no-fencing": LATE_WRITE,
    "eventual/ties-by-arrival": [r"n.>n. deliver hint.*\[1\S* n3", r"n.>n. deliver hint.*\[1\S* n1"],
    "ring/no-fencing": LATE_WRITE,
    "eventual/fixed-peer": ["client>n3 write", "The partition heals", "n4>n3 anti-entropy", "n1>n2 anti-entropy"],
    "failure-detector/suspects-forever": [r"\S+ suspects n2", "n2 resumes", r"\S*n2\S*>n1\S* heartbeat"],
    "leader-workers/no-fencing": [r"\S*n3\S*>n2 ack epoch", r"n1>n3 assign, epoch 1 \(.*late", "n3 runs"],
    "transactional-message/default-commit": ["n2 crash before", "n1>n2 check", "n2>n1 outcome: commit", "n3 commits"],
    "multi-paxos/first-slot-only": ["n2 learned, slot 2", "n3>n1 promise, ballot.*slots: 3", r"n1>\S+ accept slot 2"],
    "outbox/mark-before-send": ["n1 message done", "n1 crash"],
    "paxos/accept-any": ["n2>n3 promise 1.n3", r"n1>n2 accept 1.n1.*\(.*late", "n2 accepts 1.n1"],
    "quorum-register/local-timestamp": ["n1,n3>n2 query ok, value 2", r"n2>\S+ update, value 3, timestamp \[1 "],
    "split-brain/no-fencing": [r"n4>\S+ prepare, term 13", r"n5>\S+ append, term 9 \(.*late", "n5>client ok"],
    "two-phase-commit/presume-commit": [
        "n2>n1 query the decision",
        "n1 finds no decision, presumes commit",
        "n2 commits",
    ],
}
"""The rows that follow from the source of each broken variant, in this order."""


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("name", BUGS)
def test_a_diagram_shows_the_planted_bug(shipped, name):
    assert_has_rows(rows_as_text(shipped), BUGS[name])


@pytest.mark.conformance
def test_the_decisive_step_is_drawn_in_a_run_that_is_too_busy_to_read_whole(simulated, monkeypatch):
    monkeypatch.setattr(tracing, "ENTRIES_BEFORE_SKIPPING", 10)
    monkeypatch.setattr(tracing, "ENTRIES_AFTER_FAULT", 10)
    assert_has_rows(rows_as_text(simulated("lease/no-fencing")), LATE_WRITE)
