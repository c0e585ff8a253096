"""Which of several reasons explains a verdict."""

import pytest

from chaosctl.analysis.findings.inconclusive_reason import BUSY_MACHINE, CoverageGap
from chaosctl.analysis.findings.liveness import as_suspected
from chaosctl.analysis.findings.overload import OVERLOADED
from chaosctl.analysis.findings.result import Advice, Reason, Verdict, passed, untested, violated
from chaosctl.analysis.verdict.explanation import VerdictGrounds, VerdictReason, explain
from chaosctl.experiment.model import ExpectTable
from chaosctl.recording.files.verdict_document import ThresholdResult
from tests.analysis.checks.recording_builder import RecordingBuilder

UNTESTED = untested("No read.").with_advice("Read.")
SUSPECTED = as_suspected(violated("Late."), "Too short.")
IDLE = CoverageGap("idle", "No load.", Advice("Send."))
OVERLOAD = CoverageGap(OVERLOADED, "Too much.")
BUSY = CoverageGap(BUSY_MACHINE, "Busy.")


def explained(verdict, check, gaps, *, remark=None, run=None):
    grounds = VerdictGrounds({"safe": check}, [ThresholdResult(metric="downtime", result=verdict, why="2 s.")], gaps)
    return explain(verdict, grounds, remark, ExpectTable(), (run or RecordingBuilder()).recording())


@pytest.mark.parametrize(
    ("verdict", "check", "gaps", "why", "without_advice"),
    [
        (Verdict.PASS, passed("Fine."), [], "1 check passed, 1 threshold met", ""),
        (Verdict.FAIL, violated("Wrong."), [IDLE], "safe: Wrong.", ""),
        (Verdict.FAIL, SUSPECTED, [IDLE], "downtime: 2 s.", ""),
        (Verdict.UNKNOWN, UNTESTED, [], "safe: No read. Read.", "safe: No read."),
        (Verdict.UNKNOWN, untested("No read."), [], "safe: No read.", "safe: No read."),
        (Verdict.UNKNOWN, UNTESTED, [IDLE], "No load. Send.", "No load."),
    ],
)
def test_the_first_ground_that_gives_the_verdict_explains_it(verdict, check, gaps, why, without_advice):
    texts = explained(verdict, check, gaps)
    assert (texts.why, texts.why_without_advice) == (why, without_advice)


def test_only_an_overload_comes_before_a_suspected_bug():
    reasons = explained(Verdict.UNKNOWN, SUSPECTED, [IDLE, OVERLOAD]).reasons
    assert reasons == ["Too much.", "safe: Late. Too short.", "No load. Send."]


@pytest.mark.parametrize(("is_complete", "cause"), [(True, "short-timeouts"), (False, "idle")])
def test_short_timeouts_explain_a_complete_run_first(is_complete, cause):
    run = RecordingBuilder(timeout_reason="Too short.", advised_timeouts={"wait": "1s"})
    run.complete = is_complete
    assert explained(Verdict.UNKNOWN, UNTESTED, [IDLE], run=run).cause == cause


@pytest.mark.parametrize(
    ("gaps", "remark", "expected"),
    [
        ([IDLE], None, ("", False)),
        ([BUSY, IDLE], None, ("Busy.", True)),
        ([IDLE, BUSY], None, ("Busy.", False)),
        ([IDLE, BUSY], VerdictReason(Reason("Busy."), disturbance="Busy."), ("Busy.", True)),
    ],
)
def test_reports_learn_whether_the_reason_already_names_the_disturbance(gaps, remark, expected):
    texts = explained(Verdict.UNKNOWN, UNTESTED, gaps, remark=remark)
    assert (texts.disturbance, texts.why_cites_disturbance) == expected
