"""A value that comes back in another spelling is no loss, and the evidence quotes one that has really changed."""

import pytest

from chaosctl.recording.semantics import Semantics
from tests.analysis.checks.record_histories import FINAL_READS_MS, RECORDS
from tests.analysis.checks.recording_builder import RecordingBuilder


def records_returning(value):
    run = RecordingBuilder(nodes=1, workload="records", semantics=RECORDS, subject_kind="service", paging="none")
    run.call("create", 0, 10, value=[1, 1], result=[1, 1, "a"])
    run.call("read", FINAL_READS_MS, FINAL_READS_MS + 10, value=[1, None], result=[1, value], final=True)
    return run.call("list", FINAL_READS_MS + 20, FINAL_READS_MS + 30, result=[value], final=True)


def set_returning(value):
    run = RecordingBuilder(nodes=1, semantics=Semantics.with_usual_names("set", is_keyed=False))
    run.call("add", 0, 10, value=1, result=1)
    return run.call("read", FINAL_READS_MS, FINAL_READS_MS + 10, result=[value], final=True)


@pytest.mark.parametrize("run_returning", [records_returning, set_returning])
def test_a_float_that_equals_the_written_value_is_no_loss(run_returning):
    assert run_returning(1.0).check("durability").result == "pass"


@pytest.mark.parametrize("run_returning", [records_returning, set_returning])
@pytest.mark.parametrize(("value", "quoted"), [(1.5, "1.5"), (True, "true"), ("1.50", '"1.50"')])
def test_a_changed_value_is_a_loss_whose_evidence_quotes_it(run_returning, value, quoted):
    finding = run_returning(value).check("durability")
    assert finding.result == "fail"
    assert quoted in finding.evidence[-1].text


def test_a_list_of_floats_is_compared_with_the_reads():
    run = records_returning(1.0)
    assert run.check("list-matches-reads").result == "pass"
    run.call("list", FINAL_READS_MS + 40, FINAL_READS_MS + 50, result=[1, 1.0], final=True)
    assert run.check("list-matches-reads").result == "fail"
