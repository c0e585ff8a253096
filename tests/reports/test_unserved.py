"""Each operation that availability counts as unserved has a reason, and the reports give it."""

from string import ascii_lowercase

import pytest

from chaosctl.analysis.metrics.failed_requests import MAX_DISTINCT_ERRORS, failure_reasons
from chaosctl.node.messages import TimerSetting
from chaosctl.patterns import PATTERNS
from chaosctl.reports.ci import document
from chaosctl.reports.details.failed_requests import costly_default, failed_requests_table
from chaosctl.reports.html import page
from chaosctl.runner.workloads.operation_log import outcome_of
from chaosctl.runner.workloads.workload import Invocation
from tests.analysis.metrics.run_builder import RunBuilder
from tests.patterns.expectations import REFUSALS_BY_STATE
from tests.reports.printed import report_of

TROUBLED = """
name = "troubled"
duration = "5s"
seed = 1
workload = { rate = 30, timeout = "2s", sticky = true }
system = { pattern = "raft", nodes = 5 }
faults = [
    { kind = "partition", groups = [["n1", "n2"], ["n3", "n4", "n5"]], at = "0.6s", duration = "0.8s" },
    { kind = "delay", target = "n1", amount = "300ms", at = "1.8s", duration = "0.8s" },
    { kind = "pause", target = "n2", at = "2.8s", duration = "0.8s" },
    { kind = "pause", target = "n5", at = "3.8s", duration = "0.8s" },
]
"""

SLOW_LEADER = """
name = "slow-leader"
duration = "6s"
seed = 1
workload = { rate = 10, timeout = "1s", sticky = true }
faults = [{ kind = "delay", target = "leader", amount = "600ms", at = "3s", duration = "2s" }]
system = { pattern = "raft", options = { election_timeout_min = "1s", election_timeout_max = "2s" } }
"""

CONTENDED = """
name = "contended"
duration = "3s"
seed = 1
network.latency = "30ms"
workload.rate = 50
system = { pattern = "two-phase-commit", nodes = 3 }
"""


def failing(builder: RunBuilder, *texts: str, took_ms: float = 1, **fields) -> RunBuilder:
    """Add a refused operation for each text. A served one comes first, so that they are no part of the start."""
    builder.call(0, 1)
    for text in texts:
        builder.call(100, took_ms, "fail:temporarily-unavailable", **fields)
        max(builder.recording.operations, key=lambda row: row.index).error[1] = text
    return builder


def main_reason(run) -> str:
    return failed_requests_table(run)[1][-1]


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", [name for name in PATTERNS if name != "failure-detector"])  # It has no clients.
def test_every_error_of_a_pattern_names_its_timer_or_a_state(simulate, pattern):
    finished = simulate(TROUBLED, overrides=[f"system.pattern={pattern}"]).finished
    for phase in ("all", "faults"):
        reasons = failure_reasons(finished.recording, phase)
        assert sum(reason.share for reason in reasons) == pytest.approx(
            1 - finished.metrics.find("availability", phase=phase).value
        )
        assert {reason.text for reason in reasons if reason.kind in ("refused", "error")} <= REFUSALS_BY_STATE
        assert all(reason.option_seconds and reason.is_default for reason in reasons if reason.kind == "timer")


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("pattern", ["raft-election", "bully", "ring"])
def test_a_follower_that_refuses_for_a_silent_leader_names_its_timer(simulate, pattern):
    """These use one text with and without a timer, so the test above cannot tell."""
    fault = 'faults=[{ kind = "pause", target = "leader", at = "1s", duration = "2s" }]'
    overrides = [f"system.pattern={pattern}", fault, "workload.kind=leadership", "duration=3s"]
    recording = simulate(TROUBLED, overrides=overrides).finished.recording
    assert "request_timeout" in {reason.option for reason in failure_reasons(recording, "all")}


@pytest.mark.conformance
def test_every_report_names_the_timer_that_the_file_never_mentions(simulated):
    run = simulated(SLOW_LEADER)
    assert document.as_json(run)["unserved"]["all"][0]["option"] == "request_timeout"
    assert all("request_timeout" in report for report in (report_of(run, "--all"), page.render(run)))


@pytest.mark.thorough
def test_a_value_from_the_file_is_no_default(simulated):
    run = simulated(SLOW_LEADER.replace("options = {", 'options = { request_timeout = "350ms",'))
    reason = failure_reasons(run.recording, "all")[0]
    assert (reason.option, reason.option_seconds, reason.is_default) == ("request_timeout", 0.35, False)
    assert not costly_default(run)


@pytest.mark.conformance
def test_lock_timeout_of_a_participant_reaches_the_client_with_its_grown_value(simulated):
    """A round trip of 60 ms makes the default of 50 ms three times as long."""
    assert "lock_timeout, 150 ms" in costly_default(simulated(CONTENDED))


def test_a_wait_that_differs_from_its_option_is_told_with_both_times(store):
    run = store(
        failing(RunBuilder(durations_s={"retry_interval": 0.1}), "silent", timer=TimerSetting("retry_interval", 1))
    )
    assert all(fact in main_reason(run) for fact in ("1 s", "retry_interval", "100 ms"))


def test_each_ending_has_its_reason(store):
    builder = failing(RunBuilder(default_times=("workload.timeout",)), "refused by the kernel", no_connection=True)
    builder.call(200, 1000, "fail:connection-refused").call(300, 1000, "info:net-timeout").call(400, 1500)
    builder.call(500, 5, "info:connection-broken").call(600, 5, "info:crash").call(700, 5, "fail:abort", refused=True)
    builder.call(9000, 5, "info:crash")  # It is counted, but costs nothing: availability leaves out the grace period.
    reasons = failure_reasons(builder.recording, "all")
    assert [(reason.operations, reason.share) for reason in reasons] == [(2, 0.25), (2, 0.25), (1, 0.125), (2, 0.125)]
    assert len({reason.kind for reason in reasons}) == 4
    _headings, *rows = failed_requests_table(store(builder))
    assert len({words for _count, words in rows}) == 4


def test_a_reason_has_one_row_for_both_phases_and_each_error_its_own(store):
    builder = failing(RunBuilder(), "GET /1: status 503", "GET /2: status 503", "GET /3: status 500").fault(1000, 2000)
    builder.call(1500, 1, "fail:temporarily-unavailable")
    max(builder.recording.operations, key=lambda row: row.index).error[1] = "GET /4: status 503"
    _headings, *rows = failed_requests_table(store(builder))
    assert [[cell.partition(" ")[0] for cell in row[:-1]] for row in rows] == [["3", "1"], ["1", ""]]


def test_without_a_rate_one_hang_outweighs_quick_refusals(store):
    """The hang spans the start of a fault, where availability splits it in two."""
    builder = failing(RunBuilder(is_closed_loop=True), *["no"] * 10, took_ms=25).fault(1000, 1200)
    run = store(builder.call(500, 1000, "info:net-timeout"))
    assert failure_reasons(run.recording, "all")[0].option == "workload.timeout"
    shares = [reason.share for reason in failure_reasons(run.recording, "all")]
    assert sum(shares) == pytest.approx(1 - run.metrics.find("availability").value)


def test_errors_are_grouped_by_wording_and_status():
    builder = failing(RunBuilder(), "GET /1: status 503", "GET /22: status 503", "GET /1: status 500")
    assert [reason.operations for reason in failure_reasons(builder.recording, "all")] == [2, 1]


def test_errors_of_an_untrusted_node_stay_few_short_and_harmless(store):
    texts = [f"\x1b[2J<script>{letter}" + "x" * 10_000 for letter in ascii_lowercase] * 2
    run = store(failing(RunBuilder(pattern=""), *texts, timer=TimerSetting("forged", 1)))
    reasons = failure_reasons(run.recording, "all")
    assert [reason.operations for reason in reasons] == [52 - 2 * MAX_DISTINCT_ERRORS] + [2] * MAX_DISTINCT_ERRORS
    assert len(main_reason(run)) < 500
    assert "\x1b" not in report_of(run, "--all")
    assert "[2J<script>" not in page.render(run)


def test_a_rare_failure_takes_no_row_of_the_first_screen(store):
    builder = failing(
        RunBuilder(durations_s={"retry_interval": 0.1}, default_times=("retry_interval",)),
        "no",
        timer=TimerSetting("retry_interval", 0.1),
    )
    for at_ms in range(300):
        builder.call(at_ms, 1)
    run = store(builder)
    assert not costly_default(run)
    assert failed_requests_table(run)


@pytest.mark.parametrize("timer", [5, None, "retry_interval", {"option": [], "seconds": "long"}])
def test_a_node_may_put_anything_into_the_key_timer(timer):
    reply = {"type": "error", "code": 11, "timer": timer, "no_connection": True}
    outcome = outcome_of(None, Invocation("write"), reply)
    assert (outcome.type, outcome.timer, outcome.no_connection) == ("fail", None, True)
