"""Which audits have seen a partially committed transfer. `g/back` compensates g. Times are in ms."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.analysis.metrics.run_builder import RunBuilder
from tests.analysis.metrics.values import AtLeast, claim


def with_commits(*commits):
    """Return a run in which g needs all three nodes. A commit is (time, node, transaction ID)."""
    run = RunBuilder().event(0, "n1", "began", gid="g", participants=["n1", "n2", "n3"])
    for at_ms, node, gid in commits:
        run.event(at_ms, node, "committed", gid=gid)
    return run


COMPENSATED = [(1000, "n1", "g"), (1200, "n2", "g"), (1400, "n2", "g/back"), (1600, "n1", "g/back")]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("audit_ms", "node", "fractured", "dirty"),
    [
        (999, "n1", 0, 0),
        (1000, "n1", 1, 1),
        (1000, "n2", 0, 0),
        (1300, "n3", 0, 0),
        (1399, "n1", 1, 1),
        (1400, "n1", 1, 0),
        (1599, "n1", 1, 0),
        (1600, "n1", 0, 0),
    ],
)
def test_an_audit_counts_if_its_node_responds_during_an_exposure(audit_ms, node, fractured, dirty):
    run = with_commits(*COMPENSATED).audit(audit_ms, node=node).audit(9000, final=True)
    assert (claim(run, "fractured-reads"), claim(run, "dirty-reads")) == (fractured, dirty)


@pytest.mark.thorough
@settings(max_examples=30)
@given(st.lists(st.tuples(st.integers(1, 40), st.integers(-40, 80), st.integers(0, 200)), min_size=1, max_size=8))
def test_the_latency_of_the_client_hides_no_fractured_read(drawn):
    """Each second has one transfer. We draw how long it is partial, when n1 reads, and how far away the client is."""
    run, fractured_count = RunBuilder(), 0
    for number, (partial_ms, read_after_ms, latency_ms) in enumerate(drawn):
        start_ms = 1000 * number + 500
        run.event(start_ms, "n1", "committed", gid=f"g{number}")
        run.event(start_ms + partial_ms, "n2", "committed", gid=f"g{number}")
        run.audit(start_ms + read_after_ms, latency_ms, latency_ms, client="c1")
        fractured_count += 0 <= read_after_ms < partial_ms
    assert claim(run, "fractured-reads") == fractured_count / len(drawn)


@pytest.mark.thorough
def test_a_search_measures_the_audits_from_the_messages_of_clients_alone():
    run = with_commits(*COMPENSATED).audit(1100)
    run.recording.client_messages, run.recording.messages = run.recording.messages, lambda: iter(())
    assert claim(run, "fractured-reads") == 1


def test_short_transfers_do_not_hide_one_that_stays_partial():
    run = with_commits((100, "n1", "f"), (200, "n2", "f"), (1000, "n1", "g"), (2000, "n1", "h"), (2100, "n2", "h"))
    for at_ms in (150, 500, 1500, 5000):
        run.audit(at_ms)
    assert claim(run, "fractured-reads") == 3 / 4


@pytest.mark.parametrize(
    ("commits", "expected"),
    [
        pytest.param([(1000, "n1", "g"), (1200, "n2", "g"), (1300, "n3", "g")], 0.3, id="complete"),
        pytest.param([(1000, "n1", "g"), (1200, "n2", "g")], AtLeast(9), id="partial"),
        pytest.param(COMPENSATED, 0.6, id="compensated"),
        pytest.param([(1000, "n1", "g/back")], None, id="a compensation is no transfer"),
    ],
)
def test_a_transfer_converges_with_its_last_commit(commits, expected):
    assert claim(with_commits(*commits), "convergence-time") == expected


def test_audits_prove_nothing_if_the_nodes_report_no_transactions():
    assert not {"fractured-reads", "dirty-reads"}.intersection(RunBuilder().audit(10).metrics())


def test_an_audit_before_or_between_transfers_is_not_fractured():
    run = with_commits((100, "n1", "f"), (200, "n2", "f"), (1000, "n1", "g")).audit(50).audit(500)
    assert claim(run, "fractured-reads") == 0
