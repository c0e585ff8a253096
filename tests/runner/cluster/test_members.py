"""The life cycle of nodes, in orders of events that whole runs rarely reach."""

from unittest.mock import Mock

from chaosctl.analysis.history.event_types.runner import Died, Exited, Started
from chaosctl.runner.cluster.members import Members


def test_a_death_is_recorded_before_a_pending_restart(monkeypatch):
    monkeypatch.setattr(
        "chaosctl.runner.cluster.members.NodeStderr", lambda *_: Mock(refusal="", user_error="", explain=str)
    )
    runtime = Mock(slowdown=1, now_ns=lambda: 0, kept_waiting_ns=lambda _: 0, unread_line_count=lambda _: 0)
    journal = Mock(runtime=runtime, zero_ns=0, now_ns=lambda: 0)
    members = Members(("n1",), Mock(restarts_after_exit=True, start_timeout_ns=0), (None, None), journal)
    members.start("n1")
    members.saw_exit("n1", incarnation=0, status=1)  # This schedules a restart.
    members.restart("n1")  # The end of a fault comes first.
    journal.event.reset_mock()

    members.saw_exit("n1", incarnation=1, status=1)

    assert [call.args[0] for call in journal.event.call_args_list] == [Exited, Died, Started]
