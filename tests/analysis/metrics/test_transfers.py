"""Which audits have certainly seen a partially committed transfer. `g/back` compensates g. Times are in ms."""

import pytest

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
        (1389, "n1", 1, 1),
        (1390, "n1", 1, 0),
        (1589, "n1", 1, 0),
        (1590, "n1", 0, 0),
        (1600, "n1", 0, 0),
    ],
)
def test_an_audit_counts_only_if_it_lies_wholly_in_an_exposure_of_its_node(audit_ms, node, fractured, dirty):
    run = with_commits(*COMPENSATED).call(audit_ms, 10, f="audit", node=node).call(9000, 10, f="audit", final=True)
    assert (claim(run, "fractured-reads"), claim(run, "dirty-reads")) == (fractured, dirty)


def test_short_transfers_do_not_hide_one_that_stays_partial():
    run = with_commits((100, "n1", "f"), (200, "n2", "f"), (1000, "n1", "g"), (2000, "n1", "h"), (2100, "n2", "h"))
    for at_ms in (150, 500, 1500, 5000):
        run.call(at_ms, 10, f="audit")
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
    assert not {"fractured-reads", "dirty-reads"}.intersection(RunBuilder().call(0, 10, f="audit").metrics())


def test_an_audit_before_or_between_transfers_is_not_fractured():
    run = (
        with_commits((100, "n1", "f"), (200, "n2", "f"), (1000, "n1", "g"))
        .call(50, 10, f="audit")
        .call(500, 10, f="audit")
    )
    assert claim(run, "fractured-reads") == 0
