"""Which advice a recording gets, and with which numbers. `test_advice.py` shows that following the advice works.

The load lasts 8 s, and the grace period 2 s. Times are in ms.
"""

import pytest

from chaosctl.analysis.findings import advice
from chaosctl.recording.calls import calls_of
from tests.analysis.checks.recording_builder import MS, RecordingBuilder
from tests.analysis.metrics.run_builder import RunBuilder
from tests.analysis.verdict.runner_events import GROWING_QUEUE, NS, cpu_used

ERROR = "fail:crash"
REMOVE_ERROR = "Remove the cause of the error crash."


def on_failures(run):
    recording = run.recording()
    advised = advice.advice_on_failures(recording, calls_of(recording))
    return advised.text if advised else ""


@pytest.mark.parametrize(
    ("successes", "errors", "f", "expected"),
    [
        (0, 0, None, "Set workload.rate = 20."),  # For 200 operations in 10 s.
        (0, 1, None, REMOVE_ERROR),
        (6, 4, None, 'Set duration = "400s".'),  # For twice as many.
        (5, 5, None, 'Set grace = "400s".'),
        (199, 0, None, 'Set duration = "40s".'),  # At least four times as long.
        (200, 0, None, "A longer run will not help"),
        (200, 0, "cas", 'Set duration = "40s".'),
    ],
)
def test_advice_aims_for_200_responses(successes, errors, f, expected):
    recording = RecordingBuilder().calls(successes).calls(errors, ERROR).recording()
    assert advice.advice_for_more_operations(recording, f).text.startswith(expected)


@pytest.mark.parametrize(
    ("tenth_ms", "info", "expected"),
    [
        (999, {}, 'Set grace = "10s".'),  # It ends as the first fault begins.
        (999 - NS, {}, REMOVE_ERROR),
        (8000 - NS, {"recovery": 30}, 'Set grace = "30s".'),
        (8000, {}, REMOVE_ERROR),
        (2000, {"is_scripted": True}, "Add operations to workload.script after the faults."),
    ],
)
def test_faults_are_blamed_if_they_can_explain_more_than_nine_in_ten_failures(tenth_ms, info, expected):
    run = RecordingBuilder(**info).fault(1000, 2000).fault(5000, 6000)
    assert on_failures(run.calls(9, ERROR, from_ms=1500).calls(1, ERROR, from_ms=tenth_ms)) == expected


def test_the_most_common_failure_decides_and_a_correct_rejection_is_none():
    run = RecordingBuilder().calls(3).calls(3, "fail:precondition-failed", refused=True)
    assert on_failures(run) == ""
    assert on_failures(run.calls(1, ERROR)) == REMOVE_ERROR
    assert "workload.timeout" in on_failures(run.call("read", 700, None).calls(1, "info:net-timeout"))


@pytest.mark.parametrize(
    ("events", "timeout_s", "expected"),
    [("", 2, '"10s"'), ("", 0.01, '"1s"'), (cpu_used(0, 100, "n2", dropped=1), 2, "n2 was overloaded. Reduce")],
)
def test_a_timeout_grows_fivefold_and_to_the_default_unless_a_node_is_overloaded(events, timeout_s, expected):
    assert expected in advice.timeout_advice(RecordingBuilder(events, timeout=timeout_s).recording()).text


@pytest.mark.parametrize(("waited_ms", "settle", "recovery"), [(1, '"4s"', '"1s"'), (3000, '"12s"', '"12s"')])
def test_a_wait_grows_fourfold_from_a_useful_minimum(waited_ms, settle, recovery):
    run = RecordingBuilder(workload="set").calls(1).calls(1, from_ms=10_000 + waited_ms, final=True)
    assert advice.still_settling(run.recording(), "Busy.").why == f"Busy. Set settle = {settle}."
    assert recovery in advice.longer_recovery_advice(waited_ms * MS).text


@pytest.mark.parametrize(
    ("info", "key"),
    [
        ({"is_scripted": True}, "workload.script"),
        ({"is_closed_loop": True}, "workload.clients"),
        ({"default_rate": 50}, "workload.rate from chaosctl's default of 50/s"),
        ({"load_keys": ("stages",)}, "workload.rate or workload.stages"),
    ],
)
def test_advice_names_the_key_that_sets_the_load(info, key):
    assert advice.load_key(RecordingBuilder(**info).recording()) == key


@pytest.mark.parametrize(
    ("workload", "outcomes", "final_errors", "ending"),
    [
        ("mine.py", ["ok"], 0, "with `final=True`."),
        ("mine.py", ["ok"], 1, REMOVE_ERROR),
        ("set", [], 0, "Set workload.rate = 20."),
        ("set", ["ok"], 0, "None."),
        ("set", ["ok", ERROR], 0, "None."),
    ],
)
def test_missing_final_reads_are_traced_to_their_cause(workload, outcomes, final_errors, ending):
    run = RecordingBuilder(workload=workload).calls(final_errors, ERROR, final=True)
    for outcome in outcomes:
        run.calls(1, outcome)
    assert advice.too_few_final_reads(run.recording(), "None.").why.endswith(ending)


@pytest.mark.parametrize(
    ("events", "errors", "expected"),
    [("", 0, "Set duration"), ("", 1, REMOVE_ERROR), (GROWING_QUEUE, 1, "cpu.message")],
)
def test_missing_responses_are_traced_to_an_overload_then_to_errors(events, errors, expected):
    run = RecordingBuilder(events, workload="set").calls(2).calls(errors, ERROR)
    assert expected in advice.too_few_responses(run.recording(), "None.").why


@pytest.mark.parametrize(
    ("info", "is_complete", "has_advice"),
    [
        ({"workload": "set"}, True, True),
        ({"workload": "set"}, False, False),
        ({"workload": ""}, True, False),
        ({"workload": "set", "is_counterexample": True}, True, False),
    ],
)
def test_there_is_advice_only_if_changing_the_experiment_can_help(info, is_complete, has_advice):
    run = RecordingBuilder(**info)
    run.complete = is_complete
    result = advice.too_few_operations(run.recording(), "None.")
    assert (result.result, result.why != "None.") == ("unknown", has_advice)


@pytest.mark.parametrize(("logged", "count"), [(0, 2), (3, 3)])
def test_unmatched_responses_are_counted_in_the_message_log_if_there_is_one(logged, count):
    run = RunBuilder().event(1, "n2", "never-asked", "runner", line="{}").event(2, "n1", "never-asked", "runner")
    for at_ms in range(logged):
        run.message(at_ms, "n2", "c1", "dropped", why="never-asked")
    assert (
        advice.unmatched_responses_clause(run.recording)
        == f": {count} responses matched no request, first from n2: {{}}"
    )


def test_an_operation_without_a_response_is_described_as_such():
    [call] = calls_of(RecordingBuilder().call("read", 0, None).recording())
    assert advice.error_text(call) == "read through n1: no response"
