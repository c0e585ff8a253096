"""Report and metric tell the requests that a graceful shutdown has dropped from the connections that it refused."""

import pytest

from chaosctl.analysis.facts.requests.drains import drains_of, refused_connection_count
from chaosctl.analysis.facts.run.node_lifetimes import own_exits
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.model import Threshold
from chaosctl.reports.details.limits import untested
from chaosctl.runner.runtimes.cpu_probe import CpuSpeed
from chaosctl.search.baselines.real import measure
from tests.analysis.metrics.run_builder import MS, RunBuilder


def stopped(in_flight, finished_ms=()):
    """Return a run in which n1 gets SIGTERM at 1 s, and exits at 3 s, long after the end of the fault."""
    run = RunBuilder(2, pattern="", subject_kind="service", workload="echo", leader_event=None)
    run.fault(1000, 1200, targets=["n1"], keys={"signal": "TERM"}).event(1000, "n1", "stop_requested", "runner")
    if in_flight is not None:
        run.event(1001, "n1", "requests_in_flight", "runner", count=in_flight)
    for after_ms in finished_ms:
        run.event(1001 + after_ms, "n1", "request_finished", "runner", after_ns=after_ms * MS)
    return run.event(3000, "n1", "exited", "runner").event(4000, "n1", "ready", "runner", incarnation=1)


@pytest.mark.parametrize(
    ("in_flight", "finished_ms", "dropped"),
    [
        (3, [20], 2),
        (2, [20, 300], 0),
        (1, [0], None),  # Its response may have come before the signal.
        (0, [], None),
        (None, [], None),
    ],
)
def test_only_requests_in_flight_show_whether_a_program_drains(in_flight, finished_ms, dropped):
    run = stopped(in_flight, finished_ms)
    run.call(2000, 1, "fail:temporarily-unavailable", no_connection=True).call(3500, 1, "fail:connection-refused")
    run.call(5000, 1, "fail:connection-refused")  # After the restart.
    (drain,) = drains_of(run.recording)
    assert refused_connection_count(run.recording, drain) == 2
    assert len(list(untested(run.recording))) == (dropped is None)
    measured = run.metric("dropped-requests")
    assert (measured.value if measured else None) == dropped


@pytest.mark.parametrize(("outcome", "retried_count"), [("ok", 1), ("info:indeterminate", 0)])
def test_a_dropped_request_was_retried_if_its_client_saw_no_failure(outcome, retried_count):
    run = stopped(1).event(1050, "n1", "request_dropped", "runner", status=503).call(950, 200, outcome)
    (drain,) = drains_of(run.recording)
    assert (drain.dropped_count, drain.error_statuses, drain.retried_count) == (1, [503], retried_count)


@pytest.mark.parametrize("event", ["killed", "stop_requested"])
def test_a_node_need_not_drain_while_its_peer_stops(event):
    assert stopped(3).event(1000, "n2", event, "runner").metric("dropped-requests") is None


@pytest.mark.parametrize(
    ("delay_at_ms", "dropped_if_idle", "result"),
    [(0, 2, "fail"), (700, 0, "unknown"), (2000, 0, "unknown"), (3500, 2, "fail")],
)
def test_a_busy_machine_excuses_only_the_shutdown_that_it_has_disturbed(delay_at_ms, dropped_if_idle, result):
    delay = {"process": "n1", "delay_ns": 200 * MS, "timeout_ns": 20 * MS, "delays": [(delay_at_ms * MS, 200 * MS)]}
    run = stopped(3, [20]).event(9000, "runner", "machine_busy", "runner", **delay)

    [judged] = judge_thresholds([Threshold(metric="dropped-requests", max=0)], run.metrics(), run.recording)
    assert judged.result == result

    losses = measure(run.recording, seed=1, cpu=CpuSpeed(100, 2, 1), fsync_s=0).losses
    [loss] = [loss for loss in losses if loss.key.metric == "dropped-requests"]
    assert (loss.value, loss.if_idle) == (2, dropped_if_idle)


def test_a_slow_graceful_shutdown_is_no_exit_of_the_nodes_own():
    assert own_exits(stopped(0).recording) == []
