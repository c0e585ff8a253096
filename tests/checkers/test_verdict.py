"""The verdict on a run beside what the experiment expects, and the exit code that follows."""

import msgspec
import pytest

from chaosctl import checkers
from chaosctl.experiment.model import Expect, Threshold
from chaosctl.history.measurements import Measured, MeasuredValue, RunMetrics
from chaosctl.metrics import load
from chaosctl.verdict.decide import judge, judge_check
from chaosctl.verdict.result import Verdict
from tests.checkers.stories import Story

GOOD = "n1 became_leader term=1; n1 voted term=1 candidate=n1; n2 voted term=1 candidate=n1"
TWO = "n1 became_leader term=1; n2 became_leader term=1; n1 voted term=1 candidate=n1"
SAFE, VOTE, BACKED = "election-safety", "one-vote-a-term", "quorum-backed"


def _story(events: str, **declared) -> Story:
    return Story(events, **declared).call("who-leads", 0, 10, result={"leader": "n1", "term": 1})


@pytest.mark.parametrize(
    ("events", "expected", "violates", "verdict", "exit_code"),
    [
        (GOOD, "pass", [], "pass", 0),
        (TWO, "pass", [], "fail", 1),
        ("n1 voted term=1 candidate=n1", "pass", [], "unknown", 4),  # a check lacks what it needs
        (TWO, "fail", [SAFE], "fail", 0),
        (TWO, "fail", [SAFE, BACKED], "fail", 0),
        (TWO, "fail", [SAFE, VOTE], "fail", 1),  # one of two did not fail
        (TWO, "fail", [VOTE], "fail", 1),
        (GOOD, "fail", [SAFE], "pass", 1),
        ("n1 voted term=1 candidate=n1", "fail", [SAFE], "unknown", 4),
        ("n1 voted term=1 candidate=n1", "unknown", [], "unknown", 0),
        (GOOD, "unknown", [], "pass", 1),
        (TWO, "unknown", [], "fail", 1),
    ],
)
def test_a_run_is_as_expected_or_the_exit_code_says_why_not(events, expected, violates, verdict, exit_code):
    found = judge(_story(events).recording(), Expect(verdict=expected, violates=violates), [SAFE], RunMetrics())
    assert (found.verdict, found.exit_code, found.as_expected) == (verdict, exit_code, exit_code == 0)


def test_fail_outranks_unknown():
    recording = Story(TWO).fault(1000, 2000, touched=0).recording()
    found = judge(recording, Expect(verdict="fail", violates=[SAFE]), [SAFE, "one-effective-leader"], RunMetrics())
    assert (found.verdict, found.exit_code) == ("fail", 0)
    assert len(found.reasons) == 2  # No operation was sent, and the fault had no effect.


def test_a_pass_does_not_outrank_what_makes_a_run_prove_nothing():
    found = judge(_story(GOOD).fault_row("never", why="no node was leader").recording(), Expect(), [SAFE], RunMetrics())
    assert (found.verdict, found.exit_code) == ("unknown", 4)
    assert found.why == 'Fault "split" did not start: no node was leader. Change its time or target.'


def test_a_demonstration_says_why_the_named_check_failed_and_which_others_did_as_well():
    found = judge(_story(TWO).recording(), Expect(verdict="fail", violates=[SAFE]), [BACKED, SAFE], RunMetrics())
    assert found.exit_code == 0
    assert found.why.startswith(f"{SAFE}: ")
    assert found.why.endswith("Also failed: quorum-backed.")


def test_a_run_in_which_nothing_is_checked_proves_nothing():
    found = judge(_story(GOOD).recording(), Expect(), [], RunMetrics())
    assert (found.verdict, found.exit_code) == ("unknown", 4)


def test_checks_that_the_file_adds_are_judged_too():
    found = judge(_story(GOOD).recording(), Expect(checks=[VOTE]), [SAFE], RunMetrics())
    assert list(found.checks) == [SAFE, VOTE]


def _metric(value: float | None, samples: int = 10, **slice_) -> Measured:
    return Measured(unit="share", better="higher", values=[MeasuredValue(value=value, samples=samples, **slice_)])


PARTS = [MeasuredValue(value=value, samples=1, extra={"type": name}) for value, name in ((0, "a"), (1, "b"))]

TYPED = Measured(unit="", values=[MeasuredValue(value=0.5, samples=1), *PARTS])
"""A metric of several types: of the whole, and of each."""


@pytest.mark.parametrize(
    ("limits", "measured", "valid"),
    [
        ({"min": 0.9}, _metric(0.9), "pass"),
        ({"min": 0.9}, _metric(0.89), "fail"),
        ({"max": 0.5}, _metric(0.5), "pass"),
        ({"max": 0.5}, _metric(0.51), "fail"),
        ({"min": 0.1, "max": 0.5}, _metric(0.6), "fail"),
        ({"min": 0.9}, _metric(None, 0), "unknown"),
        ({"min": 0.9}, _metric(1.0, 0), "unknown"),
        ({"min": 0.9}, _metric(float("nan")), "fail"),
        ({"min": 0.9, "phase": "faults"}, _metric(1.0), "unknown"),
        ({"min": 0.9, "phase": "faults", "side": "majority"}, _metric(1.0, phase="faults", side="majority"), "pass"),
        ({"min": 0.9, "phase": "faults", "side": "majority"}, _metric(1.0, phase="faults", side="minority"), "unknown"),
        ({"min": 0.9, "side": "n2"}, _metric(1.0, node="n2"), "pass"),
        ({"min": 0.9, "side": "n2"}, _metric(1.0, node="n1"), "unknown"),
        ({"min": 0.9, "f": "read"}, _metric(1.0, f="read"), "pass"),
        ({"min": 0.9}, _metric(1.0, f="read"), "unknown"),
        (
            {"min": 0.9},
            Measured(unit="", values=PARTS),
            "unknown",
        ),
        ({"min": 0.9, "type": "b"}, TYPED, "pass"),
        ({"min": 0.9, "type": "a"}, TYPED, "fail"),
        ({"min": 0.9, "type": "c"}, TYPED, "fail"),  # a type that did not occur is 0
        ({"max": 0, "type": "c"}, TYPED, "pass"),
        ({"max": 0.5}, TYPED, "pass"),  # of the whole
    ],
)
def test_a_limit_is_held_against_the_one_value_of_its_slice(limits, measured, valid):
    expect = Expect(thresholds=[Threshold(metric="availability", **limits)])
    found = judge(_story(GOOD).recording(), expect, [SAFE], RunMetrics({"availability": measured}))
    assert found.thresholds[0].valid == valid
    assert (found.verdict, found.exit_code) == (valid, {"pass": 0, "fail": 1, "unknown": 4}[valid])


def test_threshold_without_a_value_is_unknown():
    expect = Expect(thresholds=[Threshold(metric="takeover-time", max=1.0)])
    assert judge(_story(GOOD).recording(), expect, [SAFE], RunMetrics()).verdict == "unknown"


@pytest.mark.parametrize(
    ("limits", "valid"),
    [({"max": 1.0}, "fail"), ({"max": 3.0}, "unknown"), ({"min": 1.0}, "pass"), ({"min": 3.0}, "unknown")],
)
def test_unfinished_interval_is_a_lower_bound(limits, valid):
    metric = Measured(unit="s", values=[MeasuredValue(value=2.0, samples=1, extra={"at_least": True})])
    expect = Expect(thresholds=[Threshold(metric="takeover-time", **limits)])
    found = judge(_story(GOOD).recording(), expect, [SAFE], RunMetrics({"takeover-time": metric}))
    assert found.thresholds[0].valid == valid


@pytest.mark.parametrize(("value", "exit_code"), [(1.0, 0), (0.1, 1), (None, 4)])
def test_a_demonstration_must_keep_its_limits_too(value, exit_code):
    expect = Expect(verdict="fail", violates=[SAFE], thresholds=[Threshold(metric="availability", min=0.5)])
    found = judge(_story(TWO).recording(), expect, [SAFE], RunMetrics({"availability": _metric(value)}))
    assert (found.verdict, found.exit_code) == ("fail", exit_code)


def test_the_verdict_is_written_with_evidence_as_it_is_read_again():
    found = judge(_story(TWO).recording(), Expect(), [SAFE], RunMetrics())
    written = msgspec.json.decode(msgspec.json.encode(found))
    assert written["checks"][SAFE]["valid"] == "fail"
    assert written["checks"][SAFE]["evidence"][0]["events"] == ["n1/0/1"]
    assert {"verdict", "expected", "as_expected", "exit_code", "why", "reasons", "thresholds"} <= written.keys()


@pytest.mark.parametrize("name", list(checkers.CHECKS))
def test_every_check_says_unknown_of_an_empty_recording_and_what_it_is_in_words(name):
    found = judge(Story().recording(), Expect(), [name], RunMetrics())
    assert found.checks[name].valid == Verdict.UNKNOWN
    assert "does not fit" not in found.checks[name].why
    assert type(checkers.load(name)).__doc__


BUSY = (
    "!runner machine_busy process=n2 delay_ns=230000000 timeout_ns=20000000 timeout_key=workload.timeout"
    " slowdown_needed=18 delays=" + str([[ms * 10**6, 230 * 10**6] for ms in range(0, 10_000, 700)]).replace(" ", "")
)
HALF = "n2 prepared gid=g effects={}; n3 prepared gid=g effects={}; n2 committed gid=g"
WHY = "The machine was busy: n2 waited 230 ms, but workload.timeout is 20 ms. Repeat with --slowdown 18."


@pytest.mark.parametrize(
    ("events", "check", "violates", "verdict"),
    [
        ("n1 voted term=1 candidate=n1", "leader-in-the-end", [], "unknown"),  # Heartbeats that are late end a term.
        (TWO, SAFE, [], "fail"),  # No delay makes two leaders in a term.
        (GOOD, SAFE, [], "pass"),
        (GOOD, SAFE, [SAFE], "unknown"),  # The variant is broken, but may not have come so far.
        (f"{HALF}; n3 aborted gid=g", "atomic-commit", [], "fail"),  # No delay changes a decision,
        (f"{HALF}; n3 aborted gid=g; n3 heuristic_decision gid=g", "atomic-commit", [], "fail"),  # nor repairs one.
        (HALF, "atomic-commit", [], "unknown"),  # n3 may be about to commit.
    ],
)
def test_on_a_busy_machine_failures_count_that_no_delay_can_cause(events, check, violates, verdict):
    story = _story(events, leader_event="became_leader", pattern="raft")
    expect = Expect(verdict="fail" if violates else "pass", violates=violates)
    found = judge(story.events(BUSY).recording(), expect, [check], RunMetrics())
    assert found.verdict == verdict
    assert (WHY in found.why) == (found.disturbance == WHY) == (verdict == "unknown")


@pytest.mark.parametrize(
    ("events", "check", "verdict", "exit_code"),
    [
        ("n1 voted term=1 candidate=n1", "leader-in-the-end", "fail", 0),  # No timeout was in danger.
        (GOOD, SAFE, "unknown", 4),  # The steps that show the failure may have come in another order.
        (TWO, [SAFE, VOTE], "fail", 4),
    ],
)
def test_script_delays_explain_only_a_missing_failure(events, check, verdict, exit_code):
    story = _story(events, leader_event="became_leader", pattern="raft").events(
        "!runner machine_busy process=n2 delay_ns=9000000 timeout_ns=5000000 timeout_key=workload.script"
        " slowdown_needed=3"
    )
    named = [check] if isinstance(check, str) else check
    found = judge(story.recording(), Expect(verdict="fail", violates=named), [], RunMetrics())
    assert (found.verdict, found.exit_code) == (verdict, exit_code)
    assert ("n2 waited 9 ms, and 5 ms can change the result" in found.why) == (exit_code == 4)


LATE = "!runner messages_late mean_ns=700000 slowdown_needed=5"
WHY_LATE = "The machine was busy: it delayed each message by 0.7 ms on average. Repeat with --slowdown 5."


@pytest.mark.parametrize(("metric", "valid"), [("latency-p95", "unknown"), ("availability", "fail")])
def test_late_messages_affect_only_the_latency_of_programs(metric, valid):
    expect = Expect(thresholds=[Threshold(metric=metric, max=0.4)])
    measured = RunMetrics({metric: Measured(unit=load(metric).unit, values=_metric(0.5).values)})
    found = judge(_story(GOOD, pattern="").events(LATE).recording(), expect, [SAFE], measured)
    assert found.thresholds[0].valid == valid


@pytest.mark.parametrize(
    ("metric", "limits", "is_hardly_met"),
    [
        ("availability", {"max": 0.6}, True),
        ("availability", {"max": 0.9}, False),
        ("abort-rate", {"min": 0.4}, True),
        ("abort-rate", {"min": 0.2, "max": 0.6}, False),
        ("takeover-time", {"min": 0.499}, True),
        ("takeover-time", {"min": 0.4}, False),
    ],
)
def test_late_messages_count_for_thresholds_that_ask_for_a_bad_metric_and_are_hardly_met(metric, limits, is_hardly_met):
    expect = Expect(thresholds=[Threshold(metric=metric, **limits)])
    measured = RunMetrics({metric: Measured(unit=load(metric).unit, values=_metric(0.5).values)})
    found = judge(_story(GOOD, pattern="raft").events(LATE).recording(), expect, [SAFE], measured)
    assert found.thresholds[0].valid == ("unknown" if is_hardly_met else "pass")


def test_late_messages_hide_no_failed_check():
    story = _story("n1 voted term=1 candidate=n1", leader_event="became_leader").events(LATE)
    assert judge(story.recording(), Expect(), ["leader-in-the-end"], RunMetrics()).verdict == "fail"


@pytest.mark.parametrize(("pattern", "event", "why"), [("raft", BUSY, WHY), ("", BUSY, WHY), ("raft", LATE, WHY_LATE)])
@pytest.mark.parametrize(
    ("metric", "limits", "valid"),
    [
        ("availability", {"min": 0.4}, "pass"),
        ("availability", {"min": 0.6}, "unknown"),
        ("takeover-time", {"max": 0.6}, "pass"),
        ("takeover-time", {"max": 0.495}, "unknown"),
        ("availability", {"min": 0.4, "phase": "faults"}, "unknown"),  # There is no sample.
        ("lost-writes", {"max": 0.4}, "fail"),
        ("lost-writes", {"min": 0.4}, "pass"),
        ("lost-writes", {"min": 0.6}, "unknown"),  # The variant is broken, but may not have come so far.
    ],
)
def test_on_a_busy_machine_thresholds_count_that_no_delay_can_change(metric, limits, valid, pattern, event, why):
    expect = Expect(thresholds=[Threshold(metric=metric, **limits)])
    measured = RunMetrics({metric: _metric(0.5)})
    found = judge(_story(GOOD, pattern=pattern).events(event).recording(), expect, [SAFE], measured)
    assert found.thresholds[0].valid == valid
    assert (found.thresholds[0].why == why) == (valid == "unknown")
    assert found.disturbance == (why if valid == "unknown" else "")


@pytest.mark.parametrize(
    ("metric", "value", "limits", "valid"),
    [
        ("availability", 0.58, {"min": 0.85}, "fail"),
        ("availability", 0.84, {"min": 0.85}, "unknown"),
        ("availability", 0.58, {"max": 0.85}, "pass"),
        ("availability", 0.84, {"max": 0.85}, "unknown"),
        ("latency-p99", 900, {"max": 100}, "fail"),
        ("latency-p99", 200, {"max": 100}, "unknown"),
        ("takeover-time", 3, {"max": 1}, "fail"),
        ("throughput", 50, {"min": 90}, "fail"),
    ],
)
def test_one_delay_of_180_ms_changes_only_the_thresholds_that_it_can_explain(metric, value, limits, valid):
    busy = "!runner machine_busy process=n2 delay_ns=180e6 timeout_ns=50e6 slowdown_needed=0 delays=[[1e9,180e6]]"
    expect = Expect(thresholds=[Threshold(metric=metric, **limits)])
    found = judge(_story(GOOD).events(busy).recording(), expect, [SAFE], RunMetrics({metric: _metric(value)}))
    assert (found.verdict, bool(found.disturbance)) == (valid, valid == "unknown")


@pytest.mark.parametrize(
    ("check", "events"),
    [
        (BACKED, "n1 became_leader term=1"),
        ("learned-is-chosen", "n1 learned value=1"),
        ("leases-disjoint", "n1 became_leader term=1"),
    ],
)
def test_a_check_of_another_protocol_proves_nothing(check, events):
    assert judge_check(check, Story(events).recording()).valid == "unknown"
