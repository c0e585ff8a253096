"""The life cycle of nodes, in orders of events that whole runs rarely reach."""

from unittest.mock import Mock

import pytest

from chaosctl.recording.event_types.runner import Died, Exited, Started
from chaosctl.runner.cluster.members import Members
from chaosctl.runner.runtimes import machine_lag
from chaosctl.support.units import NS_PER_S


def test_a_death_is_recorded_before_a_pending_restart(monkeypatch):
    stderr = Mock(refusal="", user_error="", explain=str, excerpt=Mock(error_of_service=""))
    monkeypatch.setattr("chaosctl.runner.cluster.members.NodeStderr", lambda *_: stderr)
    runtime = Mock(slowdown=1, now_ns=lambda: 0, kept_waiting_ns=lambda _: 0, unread_line_count=lambda _: 0)
    journal = Mock(runtime=runtime, zero_ns=0, now_ns=lambda: 0)
    members = Members(("n1",), Mock(restarts_after_exit=True, start_timeout_ns=0), (None, None), journal)
    members.start("n1")
    members.saw_exit("n1", incarnation=0, status=1)  # This schedules a restart.
    members.restart("n1")  # The end of a fault comes first.
    journal.event.reset_mock()

    members.saw_exit("n1", incarnation=1, status=1)

    assert [call.args[0] for call in journal.event.call_args_list] == [Exited, Died, Started]


@pytest.mark.parametrize(
    ("paused_s", "cpu_wait_s", "reported_s"), [((), 0, 10), (range(2, 20), 0, 28), (range(2, 9), 0, 17), ((), 37, 47)]
)
def test_the_init_timeout_counts_only_the_time_in_which_a_node_could_run(monkeypatch, paused_s, cpu_wait_s, reported_s):
    monkeypatch.setattr("chaosctl.runner.cluster.members.NodeStderr", lambda *_: Mock(explain=str))
    now_s = 0
    runtime = Mock(slowdown=1, now_ns=lambda: now_s * NS_PER_S, kept_waiting_ns=lambda _: cpu_wait_s * NS_PER_S)
    members = Members(("n1",), Mock(start_timeout_ns=0), (None, None), Mock(runtime=runtime))
    members.start("n1")

    while not members.start_failures and now_s < 100:
        now_s += 1
        if now_s in paused_s:
            members.pause("n1")
        else:
            members.resume("n1")
        for (due_ns, action), _keywords in runtime.call_at.call_args_list:
            if due_ns == runtime.now_ns():
                action()

    assert now_s == reported_s
    assert "within 10 s" in members.start_failures["n1"].why
    assert ("plus 37 s" in members.start_failures["n1"].why) == bool(cpu_wait_s)


@pytest.mark.parametrize(("thread_count", "excused"), [(1, 40), (3, 20), (5, 0)])
def test_waiting_behind_its_own_threads_earns_a_node_no_time(monkeypatch, thread_count, excused):
    """Five busy threads share one core, and some of them belong to the node."""
    times = {str(thread): machine_lag.CpuTime(10, 40) for thread in range(thread_count)}
    monkeypatch.setattr(machine_lag, "cpu_times", lambda _pid: times)
    assert machine_lag.cpu_wait_ns(pid=1) == excused
