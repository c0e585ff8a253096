"""Metrics of transactions: convergence time, fractured and dirty reads, and redeliveries."""

import pytest

from chaosctl.metrics import load
from chaosctl.metrics.metric import Observed
from tests.metrics.written import Written

HALF = [(1000, "n1", "g"), (1400, "n2", "g")]
UNDONE = [(1000, "n1", "g"), (1400, "n1", "g/back")]


def committed(commits: list[tuple[int, str, str]], participants: tuple[str, ...] = ()) -> Written:
    written = Written()
    if participants:
        written.event(900, "n3", "began", gid="g", participants=list(participants))
    for at_ms, node, gid in commits:
        written.event(at_ms, node, "committed", gid=gid)
    return written


def value(name: str, written: Written) -> float | None:
    return next((each.value for each in load(name).measure(Observed(written.recording)) if each.phase == "all"), None)


@pytest.mark.parametrize(
    ("commits", "participants", "seconds"),
    [
        (HALF, (), 0.4),
        (UNDONE, (), 0.4),
        ([*HALF, (1800, "n3", "g/damage")], (), 0.4),  # what damages or repairs is none of it
        (HALF[:1], (), 0),  # on one node: never half done
        (HALF[:1], ("n1", "n2"), 9.0),  # to the end of the run
    ],
)
def test_a_transfer_is_half_done_from_its_first_commit_to_its_last(commits, participants, seconds):
    assert value("convergence-time", committed(commits, participants)) == seconds


@pytest.mark.parametrize(
    ("commits", "asked_ms", "fractured", "dirty"),
    [
        (HALF, 1100, 1, 0),
        (HALF, 1500, 0, 0),  # whole by then
        (HALF, 900, 0, 0),  # before it
        (UNDONE, 1100, 1, 1),
        (UNDONE, 1500, 0, 0),
    ],
)
def test_an_audit_that_saw_a_part_is_fractured_and_dirty_where_that_was_undone(commits, asked_ms, fractured, dirty):
    written = committed(commits).call(asked_ms, 10, f="audit", node="n1").call(5000, 10, f="audit")
    assert (value("fractured-reads", written), value("dirty-reads", written)) == (fractured / 2, dirty / 2)


def test_messages_are_counted_as_sent_again_absorbed_and_parked():
    written = Written().event(100, "n1", "message_stored", message="g").event(110, "n1", "checked", gid="g")
    written.event(120, "n1", "redelivered", message="g", nth=1).event(130, "n2", "absorbed", gid="g")
    written.event(140, "n1", "redelivered", message="g", nth=2).event(150, "n1", "dead_lettered", message="g")
    written.event(160, "n1", "message_stored", message="h").event(170, "n1", "message_done", message="h")
    names = ("redeliveries", "duplicates-absorbed", "dead-letters")
    assert [value(name, written) for name in names] == [2, 1, 1]


@pytest.mark.parametrize("name", ["redeliveries", "dead-letters"])
def test_a_metric_of_messages_says_nothing_of_a_run_without_any(name):
    assert value(name, committed(HALF)) is None


def test_a_repair_takes_from_the_injection_to_the_last_repair_or_the_end_of_the_run():
    written = Written().event(1000, "n2", "damaged", gid="g", kind="missing")
    written.event(1500, "n1", "repaired", gid="g", kind="missing")
    assert value("convergence-time", written) == 0.5
    written.event(2000, "n2", "damaged", gid="h", kind="amount")
    assert value("convergence-time", written) == 8.0
