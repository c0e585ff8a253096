"""Availability, latency, throughput and outages in scenarios whose right answer follows from arithmetic.

In an open loop, operations are due at a fixed `rate`. In a closed loop, each client sends its next operation when the
last one has ended. Times are in ms.
"""

import pytest

from chaosctl.analysis.metrics.clients import availability_windows
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from chaosctl.recording.calls import workload_calls
from chaosctl.support.units import NS_PER_S
from tests.analysis.metrics.run_builder import END_MS, RunBuilder

DURATION_NS = 4 * NS_PER_S
CRASH = '{ kind = "crash", target = "n1", at = "1s", restart_after = "2s" }'
PAUSE = '{ kind = "pause", target = "n1", at = "1s", duration = "2s" }'
SLOW_NETWORK = 'network.latency={distribution="constant", mean="10ms"}'
UNAVAILABLE = "fail:temporarily-unavailable"


def experiment_text(faults, workload='rate = 100, timeout = "100ms"', pattern="single", nodes=1):
    """Return the TOML of an experiment of 4 s. `CRASH` and `PAUSE` each stop n1 for half of that time."""
    return f"""
name = "arithmetic"
duration = "4s"
system = {{ pattern = "{pattern}", nodes = {nodes} }}
workload = {{ {workload} }}
faults = [{faults}]
"""


def about(value, tolerance=0.02):
    return pytest.approx(value, abs=tolerance)


def call_every_100_ms(run, fails=lambda _ms: False, **call):
    """Add operations that take 10 ms each. After ten failures in a row, an answer comes 1.01 s after the first."""
    for ms in range(0, END_MS, 100):
        run.call(ms, 10, UNAVAILABLE if fails(ms) else "ok", **call)
    return run


# Availability and latency.


@pytest.mark.thorough
@pytest.mark.parametrize("grace_s", [0.5, 4])
def test_half_downtime_gives_half_availability(simulate, grace_s):
    run = simulate(experiment_text(CRASH), overrides=[f"grace={grace_s}s"])
    assert run.metric("availability") == about(0.5)
    assert [run.metric("availability", phase=phase) for phase in ("before", "faults", "after")] == [1, 0, 1]
    assert run.metric("throughput") == about(50, tolerance=2)
    ok = [run.metric("operations", type="ok", phase=phase) for phase in ("before", "faults", "after", "all")]
    assert ok[:3] == about([100, 0, 100 + 100 * grace_s], tolerance=4)
    assert sum(ok[:3]) == ok[3]
    assert run.metric("downtime") == about(2, tolerance=0.1)
    assert run.metric("recovery-after-fault") == 0


@pytest.mark.conformance
def test_faults_do_not_change_the_request_schedule(simulate):
    def request_schedule(faults):
        calls = workload_calls(simulate(experiment_text(faults, nodes=3)).finished.recording)
        return [(call.due_ns, call.home) for call in calls if call.due_ns < DURATION_NS]

    assert request_schedule(PAUSE) == request_schedule("")
    assert len(request_schedule("")) == 400


@pytest.mark.thorough
def test_two_of_five_nodes_in_the_minority_leave_60_percent(simulate):
    split = '{ kind = "partition", groups = [["n1", "n3"], ["rest"]], at = "1s", duration = "2s" }'
    run = simulate(experiment_text(split, 'rate = 50, timeout = "500ms"', pattern="quorum-register", nodes=5))
    assert run.metric("availability", phase="faults") == about(0.6)
    assert [run.metric("availability", side=side) for side in ("majority", "minority")] == [1, 0]


@pytest.mark.thorough
def test_the_first_election_is_no_outage(simulate):
    run = simulate(experiment_text("", pattern="raft-election", nodes=3), overrides=["duration=1s"])
    assert "fail" in run.outcomes("who-leads")
    assert run.metric("availability") == 1


@pytest.mark.conformance
def test_operations_that_move_during_the_first_election_add_no_latency(simulate):
    """A write needs one round trip of 80 ms. One that n1 refuses at the start crosses the ocean twice more."""
    run = simulate("""
        duration = "1s"
        seed = 1
        system.pattern = "raft"
        network = { regions = { us = ["n1"], eu = ["n2", "n3"] }, round_trips = { us.eu = "80ms" } }
        workload = { regions = ["us"], rate = 50, options = { reads = 0.0 } }
        faults = [{ kind = "operator", command = "campaign", target = "n1" }]
    """)
    assert any(row.refused_by for row in run.finished.recording.operations)
    assert 80 < run.metric("latency-max") < 90


@pytest.mark.thorough
def test_first_operation_counts_if_a_fault_interrupts_it(simulate):
    run = simulate("two-phase-commit/log-after-send")
    assert (run.metric("availability"), run.metric("availability", phase="faults")) == (0, 0)


def test_a_long_startup_counts_as_an_outage():
    run = call_every_100_ms(RunBuilder(), fails=lambda ms: ms < 6000)
    assert run.value("availability") == 2 / 8  # The last 2 s of a workload of 8 s.


@pytest.mark.thorough
@pytest.mark.parametrize("clients", ["", ", clients = 5, max_clients = 5"])
def test_latency_runs_from_when_an_operation_was_due(simulate, clients):
    """Half of the operations wait, evenly up to 2 s. So the slowest 5 % wait 1.8 s or more."""
    run = simulate(experiment_text(PAUSE, f'rate = 100, timeout = "3s"{clients}'))
    assert [run.metric(f"latency-{name}") for name in ("p95", "p99", "max")] == about([1800, 1960, 2000], tolerance=50)
    assert run.metric("latency-p50", phase="faults") == about(1000, tolerance=100)
    assert run.metric("availability") == 1
    assert run.metric("availability", phase="faults") == 0
    assert run.metric("operations", phase="faults", type="ok") == 0
    assert run.metric("operations", phase="faults", type="after-fault") == about(200, tolerance=4)
    assert run.metric("downtime") == about(2, tolerance=0.1)
    assert run.metric("throughput", phase="faults") <= 0.5  # One answer may have been on its way.


@pytest.mark.thorough
def test_unsent_operations_are_unavailable(simulate):
    run = simulate(experiment_text(CRASH, 'rate = 100, timeout = "100ms", clients = 1, max_clients = 1'))
    assert sum(call.error == "not-sent" for call in workload_calls(run.finished.recording)) > 150
    assert run.metric("availability") == about(2.1 / 4)  # Those of the last 100 ms can wait for the restart.


@pytest.mark.thorough
def test_an_overloaded_client_lowers_availability(simulate):
    """Each operation takes 20 ms. In the 4 s and the 0.45 s that the last ones may wait, 222 of 400 are done."""
    workload = 'rate = 100, timeout = "500ms", clients = 1, max_clients = 1'
    run = simulate(experiment_text("", workload), overrides=["network.latency=10ms"])
    assert run.metric("availability") == about(222 / 400)


@pytest.mark.thorough
def test_a_silent_node_gets_one_increment_at_a_time(simulate):
    """The first timeout holds about 6 increments, and each of the other 19 at most one. Unbounded, it would be 120."""
    run = simulate(experiment_text(CRASH, 'kind = "counter", rate = 100, timeout = "100ms"', "eventual"))
    assert run.outcomes("increment").count("info") < 35
    assert run.metric("availability") == about(0.5)


@pytest.mark.thorough
def test_closed_loop_weights_a_hang_by_its_duration(simulate):
    run = simulate(experiment_text(CRASH, 'clients = 2, timeout = "100ms"'), overrides=[SLOW_NETWORK])
    assert run.metric("availability") == about(0.5, tolerance=0.03)
    assert run.metric("downtime") == about(2, tolerance=0.2)


@pytest.mark.thorough
def test_closed_loop_weights_a_slow_answer_by_its_duration(simulate):
    run = simulate(experiment_text(PAUSE, 'clients = 2, timeout = "3s"'), overrides=[SLOW_NETWORK])
    assert run.metric("latency-p95") == about(2000, tolerance=50)


def test_closed_loop_counts_an_operation_in_one_phase_only():
    run = RunBuilder(is_closed_loop=True).call(0, 10).fault(1000, 1200).call(1100, 1000, "info:timeout")
    counts = [value for value in run.metrics()["operations"].values if value.value and not value.f and not value.node]
    assert {(value.phase, value.type) for value in counts if value.phase != "all"} == {
        ("before", "ok"),
        ("faults", "info"),
    }


def test_closed_loop_weights_refusals_by_their_duration():
    run = RunBuilder(is_closed_loop=True).call(0, 900)
    for ms in range(900, 1000):
        run.call(ms, 1, UNAVAILABLE)
    assert run.value("availability") == 0.9


@pytest.mark.thorough
def test_a_cas_with_a_wrong_old_value_is_an_answer(simulate):
    run = simulate(experiment_text("", "rate = 50, burst = 5, options = { keys = 1, cas = 0.5, reads = 0.2 }"))
    assert "fail" in run.outcomes("cas")
    assert run.metric("availability") == 1


def test_the_gap_between_two_faults_is_no_fault():
    run = call_every_100_ms(RunBuilder().fault(1000, 2000).fault(6000, 7000), fails=lambda ms: ms // 1000 in (1, 6))
    assert [run.value("availability", phase=phase) for phase in ("faults", "after")] == [0, 1]
    assert [window.share for window in availability_windows(run.recording, 5)] == [0.5, 1, 1, 0.5, 1]


def test_final_reads_and_late_answers_do_not_raise_availability():
    run = RunBuilder(timeout=0.5)
    run.call(at_ms=0, took_ms=400)
    run.call(at_ms=1000, took_ms=600)  # After the timeout.
    run.call(at_ms=2000, took_ms=10, final=True)
    assert run.value("availability") == 0.5
    assert [run.value("operations", type=result) for result in ("ok", "late")] == [1, 1]


# Outages and recovery.


@pytest.mark.thorough
def test_idle_time_after_an_outage_does_not_count():
    run = RunBuilder().fault(1000, 2000).call(6000, 10)
    for ms in range(0, 2000, 10):
        run.call(ms, 1, UNAVAILABLE if ms >= 1000 else "ok")
    assert run.value("downtime") == about(1, tolerance=0.15)
    assert run.metric("downtime").bounds == about([1, 5], tolerance=0.03)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("fails", "verdict"),
    [
        pytest.param(lambda ms: 1000 <= ms < 9000, "pass", id="ends"),
        pytest.param(lambda ms: ms >= 1000, "unknown", id="never-ends"),
        pytest.param(lambda ms: 1000 <= ms < 5000 or ms >= 8000, "unknown", id="a-shorter-one-never-ends"),
        pytest.param(lambda ms: 1000 <= ms < 5000 or ms >= 9900, "pass", id="only-the-last-operation-fails"),
    ],
)
def test_an_outage_that_never_ends_meets_no_maximum(fails, verdict):
    run = call_every_100_ms(RunBuilder().fault(1000, 2000), fails=fails)
    whole_run = Threshold(metric="downtime", max=60)
    in_fault = Threshold(metric="downtime", phase="faults", max=60)  # This phase is over, so it is exact.
    results = judge_thresholds([whole_run, in_fault], run.metrics(), run.recording)
    assert [threshold.result for threshold in results] == [verdict, "pass"]


def test_an_operation_that_fails_and_is_never_sent_again_may_be_down_for_the_whole_run():
    run = call_every_100_ms(RunBuilder().fault(1000, 2000)).call(1500, 2000, UNAVAILABLE, f="write")
    thresholds = [Threshold(metric="downtime", max=5), Threshold(metric="downtime", f="read", max=5)]
    of_all, of_reads = judge_thresholds(thresholds, run.metrics(), run.recording)
    assert (of_all.result, of_all.bound_f, of_reads.result) == ("unknown", "write", "pass")
    assert '"write" requests' in of_all.why


@pytest.mark.thorough
def test_outages_of_two_partitions_are_not_added_up():
    run = call_every_100_ms(RunBuilder(), node="n2")
    for start_ms in (1000, 5000):
        run.fault(start_ms, start_ms + 1000, "partition", groups=[["n1"], ["n2", "n3"]])
    call_every_100_ms(run, fails=lambda ms: ms // 1000 in (1, 5))
    assert [run.value("downtime", side=side) for side in ("", "majority", "minority")] == [0, 0, 1]


@pytest.mark.thorough
def test_an_outage_can_outlast_its_partition():
    run = call_every_100_ms(RunBuilder().fault(1000, 2000, "partition", groups=[["n2"], ["n1", "n3"]]))
    call_every_100_ms(run, fails=lambda ms: 1000 <= ms < 5000, node="n2")
    assert run.value("downtime", side="minority") == 4
    assert run.value("downtime", side="minority", phase="faults") == 1


@pytest.mark.thorough
@pytest.mark.parametrize(("last_failure_ms", "is_lower_bound"), [(3500, False), (END_MS - 100, True)])
def test_recovery_lasts_from_the_end_of_a_fault_to_the_last_failure(last_failure_ms, is_lower_bound):
    run = call_every_100_ms(RunBuilder().fault(1000, 2000), node="n2")
    call_every_100_ms(run, fails=lambda ms: 1000 <= ms <= last_failure_ms and ms != 2500)
    call_every_100_ms(run, fails=lambda _ms: True, node="n3", f="write")  # A replica that never takes writes.
    row = run.metric("recovery-after-fault")
    assert (row.bounds[0], row.is_lower_bound) == (about((last_failure_ms - 2000) / 1000), is_lower_bound)


# Requests that succeed in time, but after their fault.


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("fault", "availability"),
    [
        pytest.param('kind = "loss", match = { message = "prepare", count = 2 }', 1, id="two messages"),
        pytest.param('kind = "loss", match = { message = "prepare", count = 2 }, duration = "1s"', 1, id="in a window"),
        pytest.param('kind = "loss", message = "prepare", duration = "300ms"', 0, id="a duration"),
        pytest.param('kind = "loss", match = { message = "prepare", count = 14 }', 0, id="a count that blocks"),
        pytest.param('kind = "loss", match = { message = "prepare", count = 10 }, duration = "80ms"', 0, id="time up"),
        pytest.param('kind = "delay", match = { message = "prepare", count = 2 }, duration = "80ms"', 0, id="held"),
    ],
)
def test_a_retry_saves_a_request_from_single_messages_but_not_from_a_blocked_link(simulate, fault, availability):
    run = simulate(f"""
        duration = "3s"
        seed = 1
        system.pattern = "paxos"
        workload = {{ rate = 5, timeout = "3s" }}
        faults = [{{ at = "1s", {fault} }}]
    """)
    assert run.metric("availability") == 1
    assert run.metric("availability", phase="faults") == availability
