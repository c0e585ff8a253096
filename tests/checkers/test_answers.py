"""Verdicts for nodes that give no answer or a malformed one."""

import pytest

from chaosctl.history.records import MessageRow
from tests.checkers.stories import MS, Story

RUN_LENGTH_MS = 20_000


class Requests(Story):
    """Clients ask n2; the run ends 20 s after it began."""

    def __init__(self, **declared) -> None:
        super().__init__("@-5 !n2 ready", **declared)
        self.call("read", RUN_LENGTH_MS - 10, RUN_LENGTH_MS)

    def ask(self, from_ms: int, times: int = 3, *, answered_after_ms: int | None = None) -> "Requests":
        """Deliver requests to n2. It answers none if `answered_after_ms` is None."""
        for number in range(times):
            begin_ms = from_ms + number * 100
            client = f"c{len(self._messages)}"
            self.log(begin_ms, process=client, dest="n2", type="write", msg_id=1)
            if answered_after_ms is not None:
                self.log(begin_ms + answered_after_ms, process="n2", dest=client, type="write_ok", in_reply_to=1)
        return self

    def log(self, at_ms: int, status: str = "delivered", why: str = "", **sent) -> "Requests":
        number = len(self._messages)
        self._messages.append(MessageRow(time=at_ms * MS, id=number, status="sent", **sent))
        self._messages.append(MessageRow(time=at_ms * MS, id=number, status=status, why=why))
        return self

    def verdict(self) -> str:
        return self.check("answers").valid


def test_a_silent_node_fails_and_is_named():
    result = Requests().ask(0, answered_after_ms=5).ask(1000).check("answers")
    assert result.valid == "fail"
    assert result.why == 'n2 never answered 3 requests, although no fault was near. The first was "write" at 1.000 s.'


@pytest.mark.parametrize(
    ("story", "expected"),
    [
        (lambda: Requests().ask(1000).ask(2000, answered_after_ms=5), "fail"),  # n2 answers only the later requests.
        (Requests, "unknown"),  # No request was delivered.
        (lambda: Requests().ask(1000, 2).ask(2000, answered_after_ms=5), "pass"),  # Too few to tell.
        (lambda: Requests().ask(1000, 2), "pass"),  # `progress` checks for a node that hangs.
        (lambda: Requests().ask(1000, answered_after_ms=15_000), "pass"),  # Slow, but not silent.
        (
            lambda: Requests().ask(0, answered_after_ms=9000).ask(5000).ask(6000, answered_after_ms=1),
            "pass",
        ),
        (lambda: Requests().log(0, "dropped", "loss", process="n1", dest="n2").ask(1000, 9), "pass"),
        (lambda: Requests().fault(900, 1500).ask(1000).ask(9000, answered_after_ms=5), "pass"),  # During a fault.
        (lambda: Requests().fault(900, 1500).ask(2000), "pass"),  # Soon after a fault.
        (lambda: Requests().fault(900, 1500).ask(9000), "fail"),  # Long after a fault.
        (lambda: Requests().events("@1500 !n2 exited; @1600 !n2 ready").ask(1000), "pass"),  # n2 restarted.
        (lambda: Requests().events("@1500 !n2 exited").ask(1000), "pass"),
        (lambda: Requests().events("@1500 !n1 exited").ask(1000), "pass"),  # It may wait for n1.
    ],
)
def test_silence_fails_unless_a_fault_explains_it(story, expected):
    assert story().verdict() == expected


def test_malformed_answers_fail_and_the_first_is_shown():
    story = Requests().events('@5 !n1 malformed-answer why="a_read_ok_without_value"')
    result = story.check("answers")
    assert (result.valid, result.why) == ("fail", "n1 sent a malformed answer: a_read_ok_without_value.")


def test_unreadable_lines_are_named_as_the_cause_of_silence():
    story = Requests().ask(0).events('@5 !n2 malformed-line line={"src": why=invalid_character')
    result = story.check("answers")
    assert (result.valid, result.why) == ("fail", "n2 sent an unreadable line: invalid_character")


def test_unmatched_answers_are_named_as_the_cause_of_silence():
    story = Requests().ask(0).events("@5 !n2 never-asked line={...} why=nobody_asked")
    why = "n2 sent answers whose in_reply_to is not the msg_id of a request."
    result = story.check("answers")
    assert (result.valid, result.why) == ("fail", why)


@pytest.mark.parametrize(
    ("fault", "is_simulated", "expected"),
    [
        ({"kind": "delay"}, True, "fail"),
        ({"kind": "partition"}, True, "fail"),  # A node must refuse what it cannot do.
        ({"kind": "pause", "targets": ["n1"]}, True, "fail"),
        ({"kind": "pause", "targets": ["n2"]}, True, "pass"),
        ({"kind": "partition"}, False, "pass"),  # The machine may have been busy.
    ],
)
def test_in_a_simulation_a_running_node_answers_every_request(fault, is_simulated, expected):
    story = Requests(is_simulated=is_simulated).ask(1000, 1).ask(2000, answered_after_ms=5).fault(900, 1500, **fault)
    story.call("read", 1000, 2000, "fail:net-timeout", node="n2").call("read", 2000, 2005, node="n2")
    assert story.check("progress").valid == expected


def test_an_answer_before_the_sync_fails_without_a_crash():
    story = Story("@5 n1 voted term=1").call("write", 0, 10)
    assert story.check("durable-answers").valid == "pass"
    result = story.events("n1 answered_early answer=write_ok").check("durable-answers")
    assert result.valid == "fail"
    assert result.why == 'n1 answered "write_ok" before its disk had what the request changed.'


def test_a_simulated_node_may_take_longer_than_its_client_waits():
    story = Requests(is_simulated=True).ask(1000, 1).ask(4000, answered_after_ms=5)
    story.call("read", 1000, 2000, "fail:net-timeout", node="n2").call("read", 4000, 4005, node="n2")
    story.fault(2100, 2200, kind="crash", targets=["n2"])  # It could still have answered then.
    assert story.check("progress").valid == "pass"
