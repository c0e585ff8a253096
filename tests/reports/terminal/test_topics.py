"""The first screen of each run that `chaosctl list` recommends shows the point of its topic."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from chaosctl.cli.topics import TOPICS
from chaosctl.reports.html import page
from chaosctl.reports.summary.summary import summary_of
from tests.reports.terminal.screens import first_screen

POINTS = {
    "elections": ["crashes", "starts an election", "request vote", "vote granted: yes", r"becomes leader \(term 2"],
    "leader and workers": [r"downtime +1\.\d+ s", "no standby", "assigns a task", "crashes", "restarts", "done"],
    "split brain": ["n5 and n4 were both", "withdraw", "ok: ", "becomes leader", "heals", "discards"],
    "no split brain": ["for the clients of n3 and n5", "n5 steps down", "n4 becomes leader", "n4 acknowledges"],
    "BASE": ["reads stale", "pending", r"order (\d+) \(lost", "heals", r"order \1 as filled"],
    "XA, 2PC": ["prepare", "vote yes", "crashes", "in doubt", "lost", "restarts", "releases its locks"],
    "TCC": ["succeeded", "─►──✗│", "Try:", "no lock", "logs its decision", "─►──►│", "Cancel", "n2 releases"],
    "transactional message": ["half message", "commits", "crashes", "restarts", "check-back", "commit", "delivers"],
    "transactional outbox": ["inserts a message", "commits", "crashes", "restarts", "the duplicate"],
    "Paxos": ["value 1 in ballot 1.n1", "rejected: ballot 1.n1", "1.n3 chooses value 3", "value 3 in ballot 2.n1"],
    "Paxos, one role each": ["p1 p2 a1 a2 a3 l1 l2", "promise", "acceptor-2 crashes", "chooses", r"learner-\d learns"],
}
"""What a textbook tells about each topic, as regular expressions in order."""

RUNS = {topic.term: topic.command.split()[-1] for topic in TOPICS if topic.command.startswith("run ")}


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize("term", RUNS)
def test_first_screen_has_the_steps_of_its_topic(simulated, term):
    run = replace(simulated(RUNS[term]), folder=Path("run"))  # A long path would take a second row.
    text = first_screen(run)
    assert re.search(".*".join(POINTS[term]), text, re.DOTALL), text
    assert len(text.splitlines()) <= (23 if run.verdict.verdict == "pass" else 50)  # A failure has its whole incident.
    assert "no fault starts" not in text


@pytest.mark.thorough
def test_page_names_the_ends_of_a_key_step(simulated):
    assert "n1 → n2, n3: prepare ballot 1.n1" in page.render(simulated("paxos/duel"))


@pytest.mark.thorough
def test_broken_variant_is_not_explained_in_the_words_of_the_correct_protocol(simulated):
    assert summary_of(simulated("outbox/not-idempotent")).outline is None
