"""Metrics of transactions: convergence time, fractured and dirty reads, and redeliveries.

The transfer g commits in steps, and `g/back` compensates it. An audit reads balances. It is fractured if it sees
only a part of g, and also dirty if that part is compensated later.

`Written`, in `tests/metrics/written.py`, builds the recordings. Its times are in ms.
"""

import pytest

from chaosctl.metrics import load
from chaosctl.metrics.metric import Observed
from tests.metrics.written import Written

TWO_STEPS = [(1000, "n1", "g"), (1400, "n2", "g")]
COMPENSATED = [(1000, "n1", "g"), (1400, "n1", "g/back")]


def committed(commits: list[tuple[int, str, str]], participants: tuple[str, ...] = ()) -> Written:
    """Return a run with these commits, each given as (time in ms, node, transaction ID)."""
    run = Written()
    if participants:
        run.event(900, "n3", "began", gid="g", participants=list(participants))
    for at_ms, node, gid in commits:
        run.event(at_ms, node, "committed", gid=gid)
    return run


def measured(name: str, run: Written) -> float | None:
    """Return the value of a metric for the whole run, or None."""
    rows = load(name).measure(Observed(run.recording))
    return next((row.value for row in rows if row.phase == "all"), None)


@pytest.mark.parametrize(
    ("commits", "participants", "seconds"),
    [
        (TWO_STEPS, (), 0.4),
        (COMPENSATED, (), 0.4),
        ([*TWO_STEPS, (1800, "n3", "g/damage")], (), 0.4),  # Injected damage is not part of the transfer.
        (TWO_STEPS[:1], (), 0),  # On one node: never half done.
        (TWO_STEPS[:1], ("n1", "n2"), 9.0),  # To the end of the run.
    ],
)
def test_a_transfer_is_half_done_from_its_first_commit_to_its_last(commits, participants, seconds):
    assert measured("convergence-time", committed(commits, participants)) == seconds


@pytest.mark.parametrize(
    ("commits", "audit_ms", "fractured", "dirty"),
    [
        (TWO_STEPS, 1100, 1, 0),
        (TWO_STEPS, 1500, 0, 0),  # After both commits.
        (TWO_STEPS, 900, 0, 0),  # Before both commits.
        (COMPENSATED, 1100, 1, 1),
        (COMPENSATED, 1500, 0, 0),
    ],
)
def test_a_partial_read_is_fractured_and_dirty_if_compensated(commits, audit_ms, fractured, dirty):
    run = committed(commits).call(audit_ms, 10, f="audit", node="n1").call(5000, 10, f="audit")
    assert (measured("fractured-reads", run), measured("dirty-reads", run)) == (fractured / 2, dirty / 2)


def test_redeliveries_duplicates_and_dead_letters_are_counted():
    run = Written().event(100, "n1", "message_stored", message="g").event(110, "n1", "checked", gid="g")
    run.event(120, "n1", "redelivered", message="g", nth=1).event(130, "n2", "absorbed", gid="g")
    run.event(140, "n1", "redelivered", message="g", nth=2).event(150, "n1", "dead_lettered", message="g")
    run.event(160, "n1", "message_stored", message="h").event(170, "n1", "message_done", message="h")
    names = ("redeliveries", "duplicates-absorbed", "dead-letters")
    assert [measured(name, run) for name in names] == [2, 1, 1]


@pytest.mark.parametrize("name", ["redeliveries", "dead-letters"])
def test_message_metrics_need_messages(name):
    assert measured(name, committed(TWO_STEPS)) is None


def test_repair_time_runs_from_the_damage_to_its_repair():
    run = Written().event(1000, "n2", "damaged", gid="g", kind="missing")
    run.event(1500, "n1", "repaired", gid="g", kind="missing")
    assert measured("convergence-time", run) == 0.5
    run.event(2000, "n2", "damaged", gid="h", kind="amount")
    assert measured("convergence-time", run) == 8.0
