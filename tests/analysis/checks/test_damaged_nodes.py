"""A node with a damaged file need not serve. That excuses no wrong answer, and no other node."""

import pytest

from tests.analysis.checks.consensus.polled_leaders import polled
from tests.analysis.checks.recording_builder import RecordingBuilder

DAMAGE = "@500 !n2 file_damaged occurrence=0 how=flip file=log offset=3"
STAYS_DOWN = f"@400 !n2 killed; @450 !n2/1 started; {DAMAGE}; @600 !n2/1 exited"


def final_reads(events, **results):
    """Return a run in which n2 has acknowledged the element 1, and these nodes answer a final read."""
    run = RecordingBuilder(events, workload="g-set").call("add", 0, 10, value=1, node="n2")
    for node, result in results.items():
        outcome = result if isinstance(result, str) else "ok"
        run.call("read", 20_000, 20_010, outcome, result=result, node=node, final=True)
    return run


@pytest.mark.parametrize(
    ("run", "verdict"),
    [
        (final_reads(STAYS_DOWN, n1=[1], n3=[1]), "pass"),
        (final_reads(DAMAGE, n1=[1], n2="fail", n3=[1]), "pass"),
        (final_reads("", n1=[1], n2="fail", n3=[1]), "unknown"),
        (final_reads(DAMAGE, n1=[1], n2=[1], n3="fail"), "unknown"),
        (final_reads(DAMAGE, n1=[1], n2=[], n3=[1]), "fail"),
        (final_reads(STAYS_DOWN, n1=[], n3=[]), "fail"),  # It is no excuse that n2 may have the only copy.
    ],
)
def test_the_final_reads_do_without_a_damaged_node(run, verdict):
    assert run.check("set-full").result == verdict


@pytest.mark.parametrize(("error", "verdict"), [("temporarily-unavailable", "pass"), ("not-supported", "unknown")])
def test_an_unreadable_answer_is_no_refusal(error, verdict):
    assert final_reads(DAMAGE, n1=[1], n2=f"fail:{error}", n3=[1]).check("progress").result == verdict


@pytest.mark.parametrize(("nodes", "verdict"), [(3, "unknown"), (4, "unknown"), (5, "fail")])
def test_a_failover_needs_an_unharmed_majority(nodes, verdict):
    run = polled(f"{STAYS_DOWN}; @1000 !n1 killed", 5000, "crash", nodes=nodes)
    assert run.check("failover-completes").result == verdict
