"""A read without a value, but with a new field, proves neither a loss nor an outage."""

import pytest

from chaosctl.analysis.metrics import measure
from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.model import ExpectTable
from chaosctl.recording.calls import workload_calls
from tests.analysis.checks.recording_builder import RecordingBuilder

UNCLEAR = "fail:unclear"


def verdict_of(final_reads, thresholds=()):
    """Write two keys, read the first unclearly, and end with these reads, each (key, outcome, value)."""
    run = RecordingBuilder(nodes=1, subject_kind="service", workload="key-value")
    for key in (1, 2):
        run.then("write", value=[key, 5], result=[key, 5]).then("read", value=[key, None], result=[key, 5])
    run.then("read", UNCLEAR, value=[1, None])
    for key, outcome, value in final_reads:
        run.then("read", outcome, value=[key, None], result=[key, value], final=True)
    recording = run.recording()
    assert all(call.is_in_time for call in workload_calls(recording))
    expect = ExpectTable(thresholds=list(thresholds))
    return judge(recording, expect, ["durability"], measure(recording, ["availability"]))


@pytest.mark.parametrize(
    ("final_reads", "verdict"),
    [
        ([(1, "ok", 5), (2, "ok", 5)], "pass"),
        ([(1, UNCLEAR, None), (2, "ok", 5), (1, "ok", 5)], "pass"),
        ([(1, UNCLEAR, None), (2, "ok", 5)], "unknown"),
        ([(1, UNCLEAR, None), (2, "ok", None)], "fail"),
    ],
)
def test_the_run_is_unknown_unless_the_final_reads_decide(final_reads, verdict):
    document = verdict_of(final_reads)
    assert document.verdict == document.checks["durability"].result == verdict
    assert ("`missing`" in document.why) == (verdict == "unknown")


def test_a_threshold_is_not_met_by_leaving_such_reads_out():
    document = verdict_of([(1, "ok", 5), (2, "ok", 5)], thresholds=[{"metric": "availability", "min": 0.5}])
    assert (document.verdict, document.cause) == ("unknown", "unclear-reads")
