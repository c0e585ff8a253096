"""Verdicts for nodes that give no answer or a malformed one."""

import pytest

from chaosctl.history.records import MessageRow
from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import MS, Story

LAST_MS = 20_000


class Asked(Story):
    """Clients ask n2; the run ends 20 s after it began."""

    def __init__(self, **declared) -> None:
        super().__init__("@-5 !n2 ready", **declared)
        self.call("read", LAST_MS - 10, LAST_MS)

    def ask(self, from_ms: int, times: int = 3, *, answered_after_ms: int | None = None) -> "Asked":
        """Deliver requests to n2. It answers none if `answered_after_ms` is None."""
        for number in range(times):
            begin_ms = from_ms + number * 100
            client = f"c{len(self._messages)}"
            self.log(begin_ms, process=client, dest="n2", type="write", msg_id=1)
            if answered_after_ms is not None:
                self.log(begin_ms + answered_after_ms, process="n2", dest=client, type="write_ok", in_reply_to=1)
        return self

    def log(self, at_ms: int, status: str = "delivered", why: str = "", **sent) -> "Asked":
        number = len(self._messages)
        self._messages.append(MessageRow(time=at_ms * MS, id=number, status="sent", **sent))
        self._messages.append(MessageRow(time=at_ms * MS, id=number, status=status, why=why))
        return self

    def verdict(self) -> str:
        return judge_check("answers", self.recording()).valid


def test_a_node_that_stops_answering_without_a_fault_fails_and_is_named():
    judgement = judge_check("answers", Asked().ask(0, answered_after_ms=5).ask(1000).recording())
    assert judgement.valid == "fail"
    assert (
        judgement.why == 'n2 never answered 3 requests, although no fault was near. The first was "write" at 1.000 s.'
    )


@pytest.mark.parametrize(
    ("story", "expected"),
    [
        (lambda: Asked().ask(1000).ask(2000, answered_after_ms=5), "fail"),  # It left some out, and goes on.
        (Asked, "unknown"),  # No node read anything.
        (lambda: Asked().ask(1000, 2).ask(2000, answered_after_ms=5), "pass"),  # Too few to tell.
        (lambda: Asked().ask(1000, 2), "pass"),  # Whether it has stopped for good is for `progress`.
        (lambda: Asked().ask(1000, answered_after_ms=15_000), "pass"),  # Slow
        (
            lambda: Asked().ask(0, answered_after_ms=9000).ask(5000).ask(6000, answered_after_ms=1),
            "pass",
        ),  # is not silent.
        (lambda: Asked().log(0, "dropped", "loss", process="n1", dest="n2").ask(1000, 9), "pass"),
        (lambda: Asked().fault(900, 1500).ask(1000).ask(9000, answered_after_ms=5), "pass"),  # The fault may be why,
        (lambda: Asked().fault(900, 1500).ask(2000), "pass"),  # also afterwards,
        (lambda: Asked().fault(900, 1500).ask(9000), "fail"),  # but not for long.
        (lambda: Asked().events("@1500 !n2 exited; @1600 !n2 ready").ask(1000), "pass"),  # It died of them.
        (lambda: Asked().events("@1500 !n2 exited").ask(1000), "pass"),
        (lambda: Asked().events("@1500 !n1 exited").ask(1000), "pass"),  # It may wait for n1.
    ],
)
def test_silence_proves_only_what_no_fault_explains(story, expected):
    assert story().verdict() == expected


def test_malformed_answers_fail_and_the_first_is_shown():
    story = Asked().events('@5 !n1 malformed-answer why="a_read_ok_without_value"')
    judgement = judge_check("answers", story.recording())
    assert (judgement.valid, judgement.why) == ("fail", "n1 sent a malformed answer: a_read_ok_without_value.")


def test_lines_that_are_no_json_are_named_as_the_cause_of_silence():
    story = Asked().ask(0).events('@5 !n2 malformed-line line={"src": why=invalid_character')
    judgement = judge_check("answers", story.recording())
    assert (judgement.valid, judgement.why) == ("fail", "n2 sent an unreadable line: invalid_character")


def test_answers_to_nothing_are_named_as_the_cause_of_silence():
    story = Asked().ask(0).events("@5 !n2 never-asked line={...} why=nobody_asked")
    why = "n2 sent answers whose in_reply_to is not the msg_id of a request."
    judgement = judge_check("answers", story.recording())
    assert (judgement.valid, judgement.why) == ("fail", why)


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
    story = Asked(is_simulated=is_simulated).ask(1000, 1).ask(2000, answered_after_ms=5).fault(900, 1500, **fault)
    story.call("read", 1000, 2000, "fail:net-timeout", node="n2").call("read", 2000, 2005, node="n2")
    assert judge_check("progress", story.recording()).valid == expected


def test_an_answer_that_a_crash_could_make_a_lie_fails_without_a_crash():
    story = Story("@5 n1 voted term=1").call("write", 0, 10)
    assert judge_check("durable-answers", story.recording()).valid == "pass"
    judgement = judge_check("durable-answers", story.events("n1 answered_early answer=write_ok").recording())
    assert judgement.valid == "fail"
    assert judgement.why == 'n1 answered "write_ok" before its disk had what the request changed.'


def test_a_simulated_node_may_take_longer_than_its_client_waits():
    story = Asked(is_simulated=True).ask(1000, 1).ask(4000, answered_after_ms=5)
    story.call("read", 1000, 2000, "fail:net-timeout", node="n2").call("read", 4000, 4005, node="n2")
    story.fault(2100, 2200, kind="crash", targets=["n2"])  # It could still have answered then.
    assert judge_check("progress", story.recording()).valid == "pass"
