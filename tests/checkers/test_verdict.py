"""The verdict and exit code of a run, given its checks, thresholds and expectations."""

import msgspec
import pytest

from chaosctl import checkers
from chaosctl.experiment.model import Expect, Threshold
from chaosctl.history.measurements import Measured, MeasuredValue, RunMetrics
from chaosctl.metrics import load
from chaosctl.verdict.decide import judge
from chaosctl.verdict.result import Verdict
from tests.checkers.stories import Story

ONE_LEADER = "n1 became_leader term=1; n1 voted term=1 candidate=n1; n2 voted term=1 candidate=n1"
TWO_LEADERS = "n1 became_leader term=1; n2 became_leader term=1; n1 voted term=1 candidate=n1"
SAFE, VOTE, BACKED = "election-safety", "one-vote-a-term", "quorum-backed"


def _story(events: str, **declared) -> Story:
    return Story(events, **declared).call("who-leads", 0, 10, result={"leader": "n1", "term": 1})


@pytest.mark.parametrize(
    ("events", "expected", "violates", "verdict", "exit_code"),
    [
        (ONE_LEADER, "pass", [], "pass", 0),
        (TWO_LEADERS, "pass", [], "fail", 1),
        ("n1 voted term=1 candidate=n1", "pass", [], "unknown", 4),  # A check lacks what it needs.
        (TWO_LEADERS, "fail", [SAFE], "fail", 0),
        (TWO_LEADERS, "fail", [SAFE, BACKED], "fail", 0),
        (TWO_LEADERS, "fail", [SAFE, VOTE], "fail", 1),  # One of two did not fail.
        (TWO_LEADERS, "fail", [VOTE], "fail", 1),
        (ONE_LEADER, "fail", [SAFE], "pass", 1),
        ("n1 voted term=1 candidate=n1", "fail", [SAFE], "unknown", 4),
        ("n1 voted term=1 candidate=n1", "unknown", [], "unknown", 0),
        (ONE_LEADER, "unknown", [], "pass", 1),
        (TWO_LEADERS, "unknown", [], "fail", 1),
    ],
)
def test_exit_code_compares_the_verdict_with_the_expectation(events, expected, violates, verdict, exit_code):
    result = judge(_story(events).recording(), Expect(verdict=expected, violates=violates), [SAFE], RunMetrics())
    assert (result.verdict, result.exit_code, result.as_expected) == (verdict, exit_code, exit_code == 0)


def test_fail_outranks_unknown():
    recording = Story(TWO_LEADERS).fault(1000, 2000, touched=0).recording()
    result = judge(recording, Expect(verdict="fail", violates=[SAFE]), [SAFE, "one-effective-leader"], RunMetrics())
    assert (result.verdict, result.exit_code) == ("fail", 0)
    assert len(result.reasons) == 2  # No operation was sent, and the fault had no effect.


def test_unknown_outranks_pass():
    result = judge(
        _story(ONE_LEADER).fault_row("never", why="no node was leader").recording(), Expect(), [SAFE], RunMetrics()
    )
    assert (result.verdict, result.exit_code) == ("unknown", 4)
    assert result.why == 'Fault "split" did not start: no node was leader. Change its time or target.'


def test_an_expected_failure_names_the_expected_check_first():
    result = judge(
        _story(TWO_LEADERS).recording(), Expect(verdict="fail", violates=[SAFE]), [BACKED, SAFE], RunMetrics()
    )
    assert result.exit_code == 0
    assert result.why.startswith(f"{SAFE}: ")
    assert result.why.endswith("Also failed: quorum-backed.")


def test_a_run_without_checks_is_unknown():
    result = judge(_story(ONE_LEADER).recording(), Expect(), [], RunMetrics())
    assert (result.verdict, result.exit_code) == ("unknown", 4)


def test_the_file_can_add_checks():
    result = judge(_story(ONE_LEADER).recording(), Expect(checks=[VOTE]), [SAFE], RunMetrics())
    assert list(result.checks) == [SAFE, VOTE]


def _metric(value: float | None, samples: int = 10, **slice_) -> Measured:
    return Measured(unit="share", better="higher", values=[MeasuredValue(value=value, samples=samples, **slice_)])


PARTS = [MeasuredValue(value=value, samples=1, extra={"type": name}) for value, name in ((0, "a"), (1, "b"))]

TYPED = Measured(unit="", values=[MeasuredValue(value=0.5, samples=1), *PARTS])
"""A metric of several types: of the whole, and of each."""


@pytest.mark.parametrize(
    ("bounds", "measured", "valid"),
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
        ({"min": 0.9, "type": "c"}, TYPED, "fail"),  # A type that did not occur is 0.
        ({"max": 0, "type": "c"}, TYPED, "pass"),
        ({"max": 0.5}, TYPED, "pass"),  # Without a type, the total counts.
    ],
)
def test_a_threshold_applies_to_the_selected_value(bounds, measured, valid):
    expect = Expect(thresholds=[Threshold(metric="availability", **bounds)])
    result = judge(_story(ONE_LEADER).recording(), expect, [SAFE], RunMetrics({"availability": measured}))
    assert result.thresholds[0].valid == valid
    assert (result.verdict, result.exit_code) == (valid, {"pass": 0, "fail": 1, "unknown": 4}[valid])


def test_threshold_without_a_value_is_unknown():
    expect = Expect(thresholds=[Threshold(metric="takeover-time", max=1.0)])
    assert judge(_story(ONE_LEADER).recording(), expect, [SAFE], RunMetrics()).verdict == "unknown"


@pytest.mark.parametrize(
    ("bounds", "valid"),
    [({"max": 1.0}, "fail"), ({"max": 3.0}, "unknown"), ({"min": 1.0}, "pass"), ({"min": 3.0}, "unknown")],
)
def test_unfinished_interval_is_a_lower_bound(bounds, valid):
    metric = Measured(unit="s", values=[MeasuredValue(value=2.0, samples=1, extra={"at_least": True})])
    expect = Expect(thresholds=[Threshold(metric="takeover-time", **bounds)])
    result = judge(_story(ONE_LEADER).recording(), expect, [SAFE], RunMetrics({"takeover-time": metric}))
    assert result.thresholds[0].valid == valid


@pytest.mark.parametrize(("value", "exit_code"), [(1.0, 0), (0.1, 1), (None, 4)])
def test_an_expected_failure_must_meet_its_thresholds(value, exit_code):
    expect = Expect(verdict="fail", violates=[SAFE], thresholds=[Threshold(metric="availability", min=0.5)])
    result = judge(_story(TWO_LEADERS).recording(), expect, [SAFE], RunMetrics({"availability": _metric(value)}))
    assert (result.verdict, result.exit_code) == ("fail", exit_code)


def test_the_json_verdict_includes_evidence():
    result = judge(_story(TWO_LEADERS).recording(), Expect(), [SAFE], RunMetrics())
    written = msgspec.json.decode(msgspec.json.encode(result))
    assert written["checks"][SAFE]["valid"] == "fail"
    assert written["checks"][SAFE]["evidence"][0]["events"] == ["n1/0/1"]
    assert {"verdict", "expected", "as_expected", "exit_code", "why", "reasons", "thresholds"} <= written.keys()


@pytest.mark.parametrize("name", list(checkers.CHECKS))
def test_every_check_is_documented_and_unknown_for_an_empty_recording(name):
    result = judge(Story().recording(), Expect(), [name], RunMetrics())
    assert result.checks[name].valid == Verdict.UNKNOWN
    assert "does not fit" not in result.checks[name].why
    assert type(checkers.load(name)).__doc__


BUSY = (
    "!runner machine_busy process=n2 delay_ns=230000000 timeout_ns=20000000 timeout_key=workload.timeout"
    " slowdown_needed=18 delays=" + str([[ms * 10**6, 230 * 10**6] for ms in range(0, 10_000, 700)]).replace(" ", "")
)
HALF = "n2 prepared gid=g effects={}; n3 prepared gid=g effects={}; n2 committed gid=g"
WHY = "The machine was busy: n2 waited 230 ms, but workload.timeout is 20 ms. Repeat with `chaosctl run --slowdown 18`."


@pytest.mark.parametrize(
    ("events", "check", "violates", "verdict"),
    [
        ("n1 voted term=1 candidate=n1", "leader-in-the-end", [], "unknown"),  # Heartbeats that are late end a term.
        (TWO_LEADERS, SAFE, [], "fail"),  # No delay makes two leaders in a term.
        (ONE_LEADER, SAFE, [], "pass"),
        (ONE_LEADER, SAFE, [SAFE], "unknown"),  # Delays may have hidden the bug.
        (f"{HALF}; n3 aborted gid=g", "atomic-commit", [], "fail"),  # No delay changes a decision.
        (f"{HALF}; n3 aborted gid=g; n3 heuristic_decision gid=g", "atomic-commit", [], "fail"),  # Nor a heuristic.
        (HALF, "atomic-commit", [], "unknown"),  # n3 may be about to commit.
    ],
)
def test_a_busy_machine_hides_no_safety_violation(events, check, violates, verdict):
    story = _story(events, leader_event="became_leader", pattern="raft")
    expect = Expect(verdict="fail" if violates else "pass", violates=violates)
    result = judge(story.events(BUSY).recording(), expect, [check], RunMetrics())
    assert result.verdict == verdict
    assert (WHY in result.why) == (result.disturbance == WHY) == (verdict == "unknown")


@pytest.mark.parametrize(
    ("events", "check", "verdict", "exit_code"),
    [
        ("n1 voted term=1 candidate=n1", "leader-in-the-end", "fail", 0),  # No timeout was in danger.
        (ONE_LEADER, SAFE, "unknown", 4),  # The steps that show the failure may have come in another order.
        (TWO_LEADERS, [SAFE, VOTE], "fail", 4),
    ],
)
def test_script_delays_explain_only_a_missing_failure(events, check, verdict, exit_code):
    story = _story(events, leader_event="became_leader", pattern="raft").events(
        "!runner machine_busy process=n2 delay_ns=9000000 timeout_ns=5000000 timeout_key=workload.script"
        " slowdown_needed=3"
    )
    named = [check] if isinstance(check, str) else check
    result = judge(story.recording(), Expect(verdict="fail", violates=named), [], RunMetrics())
    assert (result.verdict, result.exit_code) == (verdict, exit_code)
    assert ("n2 waited 9 ms, and 5 ms can change the result" in result.why) == (exit_code == 4)


LATE = "!runner messages_late mean_ns=700000 slowdown_needed=5"
WHY_LATE = (
    "The machine was busy: it delayed each message by 0.7 ms on average. Repeat with `chaosctl run --slowdown 5`."
)


@pytest.mark.parametrize(("metric", "valid"), [("latency-p95", "unknown"), ("availability", "fail")])
def test_late_messages_affect_only_the_latency_of_programs(metric, valid):
    expect = Expect(thresholds=[Threshold(metric=metric, max=0.4)])
    measured = RunMetrics({metric: Measured(unit=load(metric).unit, values=_metric(0.5).values)})
    result = judge(_story(ONE_LEADER, pattern="").events(LATE).recording(), expect, [SAFE], measured)
    assert result.thresholds[0].valid == valid


@pytest.mark.parametrize(
    ("metric", "bounds", "is_barely_met"),
    [
        ("availability", {"max": 0.6}, True),
        ("availability", {"max": 0.9}, False),
        ("abort-rate", {"min": 0.4}, True),
        ("abort-rate", {"min": 0.2, "max": 0.6}, False),
        ("takeover-time", {"min": 0.499}, True),
        ("takeover-time", {"min": 0.4}, False),
    ],
)
def test_late_messages_make_a_barely_met_degradation_unknown(metric, bounds, is_barely_met):
    expect = Expect(thresholds=[Threshold(metric=metric, **bounds)])
    measured = RunMetrics({metric: Measured(unit=load(metric).unit, values=_metric(0.5).values)})
    result = judge(_story(ONE_LEADER, pattern="raft").events(LATE).recording(), expect, [SAFE], measured)
    assert result.thresholds[0].valid == ("unknown" if is_barely_met else "pass")


def test_late_messages_hide_no_failed_check():
    story = _story("n1 voted term=1 candidate=n1", leader_event="became_leader").events(LATE)
    assert judge(story.recording(), Expect(), ["leader-in-the-end"], RunMetrics()).verdict == "fail"


@pytest.mark.parametrize(("pattern", "event", "why"), [("raft", BUSY, WHY), ("", BUSY, WHY), ("raft", LATE, WHY_LATE)])
@pytest.mark.parametrize(
    ("metric", "bounds", "valid"),
    [
        ("availability", {"min": 0.4}, "pass"),
        ("availability", {"min": 0.6}, "unknown"),
        ("takeover-time", {"max": 0.6}, "pass"),
        ("takeover-time", {"max": 0.495}, "unknown"),
        ("availability", {"min": 0.4, "phase": "faults"}, "unknown"),  # There is no sample.
        ("lost-writes", {"max": 0.4}, "fail"),
        ("lost-writes", {"min": 0.4}, "pass"),
        ("lost-writes", {"min": 0.6}, "unknown"),  # Delays may have hidden the bug.
    ],
)
def test_a_busy_machine_affects_only_timing_thresholds(metric, bounds, valid, pattern, event, why):
    expect = Expect(thresholds=[Threshold(metric=metric, **bounds)])
    measured = RunMetrics({metric: _metric(0.5)})
    result = judge(_story(ONE_LEADER, pattern=pattern).events(event).recording(), expect, [SAFE], measured)
    assert result.thresholds[0].valid == valid
    assert (result.thresholds[0].why == why) == (valid == "unknown")
    assert result.disturbance == (why if valid == "unknown" else "")


@pytest.mark.parametrize(
    ("metric", "value", "bounds", "valid"),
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
def test_one_delay_affects_only_near_misses(metric, value, bounds, valid):
    busy = "!runner machine_busy process=n2 delay_ns=180e6 timeout_ns=50e6 slowdown_needed=0 delays=[[1e9,180e6]]"
    expect = Expect(thresholds=[Threshold(metric=metric, **bounds)])
    result = judge(_story(ONE_LEADER).events(busy).recording(), expect, [SAFE], RunMetrics({metric: _metric(value)}))
    assert (result.verdict, bool(result.disturbance)) == (valid, valid == "unknown")


@pytest.mark.parametrize(
    ("check", "events"),
    [
        (BACKED, "n1 became_leader term=1"),
        ("learned-is-chosen", "n1 learned value=1"),
        ("leases-disjoint", "n1 became_leader term=1"),
    ],
)
def test_a_check_of_another_protocol_proves_nothing(check, events):
    assert Story(events).check(check).valid == "unknown"


def test_cause_ignores_the_details_of_a_run():
    stories = [_story(ONE_LEADER).fault_row("never", why=why) for why in ("no node was leader", "n2 was down")]
    first, second, failed = (
        judge(story.recording(), Expect(), [SAFE], RunMetrics()) for story in [*stories, _story(TWO_LEADERS)]
    )
    assert first.why != second.why
    assert first.cause == second.cause != ""
    assert failed.cause == SAFE
