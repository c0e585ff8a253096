"""Verdicts for nodes that give no answer or a malformed one.

`RequestsToN2` adds the messages between clients and n2 to a `RecordingBuilder`. Events are in the notation of
`RecordingBuilder`: `[@time in ms] node event field=value`.
"""

import pytest

from chaosctl.recording.records import MessageRow
from tests.analysis.checks.recording_builder import MS, RecordingBuilder

RUN_LENGTH_MS = 20_000
REQUEST_INTERVAL_MS = 100
FAULT_START_MS = 900
FAULT_END_MS = 1500


class RequestsToN2(RecordingBuilder):
    """Builds a run of 20 s in which clients send requests to n2."""

    def __init__(self, **info_fields) -> None:
        super().__init__("@-5 !n2 ready", **info_fields)
        self.call("read", RUN_LENGTH_MS - 10, RUN_LENGTH_MS)

    def ignore_requests(self, at_ms: int, count: int = 3) -> "RequestsToN2":
        """Deliver `count` requests that n2 never answers."""
        for number in range(count):
            self._deliver_request(at_ms + number * REQUEST_INTERVAL_MS)
        return self

    def answer_requests(self, at_ms: int, took_ms: int = 5) -> "RequestsToN2":
        """Deliver three requests, each of which n2 answers after `took_ms`."""
        for number in range(3):
            begin_ms = at_ms + number * REQUEST_INTERVAL_MS
            client = self._deliver_request(begin_ms)
            self.log_message(begin_ms + took_ms, process="n2", dest=client, type="write_ok", in_reply_to=1)
        return self

    def _deliver_request(self, at_ms: int) -> str:
        """Deliver a request from a new client, and return the name of that client."""
        client = f"c{len(self._messages)}"
        self.log_message(at_ms, process=client, dest="n2", type="write", msg_id=1)
        return client

    def log_message(
        self, at_ms: int, status: str = "delivered", why: str = "", delay_ms: int = 0, **sent
    ) -> "RequestsToN2":
        """Record that a message was sent, and that it was delivered or dropped after `delay_ms`."""
        number = len(self._messages)
        self._messages.append(MessageRow(time=at_ms * MS, id=number, status="sent", **sent))
        self._messages.append(MessageRow(time=(at_ms + delay_ms) * MS, id=number, status=status, why=why))
        return self

    def verdict(self) -> str:
        return self.check("well-formed-responses").result


def test_a_silent_node_fails_and_is_named():
    result = RequestsToN2().answer_requests(at_ms=0).ignore_requests(at_ms=1000).check("well-formed-responses")
    assert result.result == "fail"
    assert result.claim.startswith("n2 never responded to 3 requests")


def test_a_kind_of_request_that_never_got_a_response_is_named():
    assert "any write request" in RequestsToN2().ignore_requests(at_ms=1000).check("well-formed-responses").claim


def test_evidence_says_when_a_delayed_request_was_read():
    run = RequestsToN2().answer_requests(at_ms=0)
    run.log_message(1000, delay_ms=400, process="c99", dest="n2", type="write", msg_id=1)
    result = run.ignore_requests(at_ms=2000).check("well-formed-responses")
    assert result.evidence[0].time_ns == 1400 * MS


def test_later_answers_do_not_excuse_ignored_requests():
    assert RequestsToN2().ignore_requests(at_ms=1000).answer_requests(at_ms=2000).verdict() == "fail"


def test_a_run_without_delivered_requests_is_unknown():
    assert RequestsToN2().verdict() == "unknown"


def test_two_ignored_requests_are_too_few_to_fail():
    assert RequestsToN2().ignore_requests(at_ms=1000, count=2).answer_requests(at_ms=2000).verdict() == "pass"
    # `progress` checks for a node that hangs.
    assert RequestsToN2().ignore_requests(at_ms=1000, count=2).verdict() == "pass"


def test_a_slow_node_is_not_silent():
    assert RequestsToN2().answer_requests(at_ms=1000, took_ms=15_000).verdict() == "pass"


def test_a_node_that_was_slow_before_may_still_answer():
    run = RequestsToN2().answer_requests(at_ms=0, took_ms=9000)
    run.ignore_requests(at_ms=5000)
    run.answer_requests(at_ms=6000, took_ms=1)
    assert run.verdict() == "pass"


def test_a_lost_message_between_nodes_explains_silence():
    run = RequestsToN2().log_message(at_ms=0, status="dropped", why="loss", process="n1", dest="n2")
    assert run.ignore_requests(at_ms=1000, count=9).verdict() == "pass"


def test_an_active_fault_explains_silence():
    run = RequestsToN2().fault(FAULT_START_MS, FAULT_END_MS)
    run.ignore_requests(at_ms=FAULT_START_MS + 100)
    run.answer_requests(at_ms=9000)
    assert run.verdict() == "pass"


@pytest.mark.parametrize(("since_fault_ms", "expected"), [(500, "pass"), (7500, "fail")])
def test_only_a_recent_fault_explains_silence(since_fault_ms, expected):
    run = RequestsToN2().fault(FAULT_START_MS, FAULT_END_MS)
    run.ignore_requests(at_ms=FAULT_END_MS + since_fault_ms)
    assert run.verdict() == expected


@pytest.mark.parametrize(
    "events",
    [
        "@1500 !n2 exited",
        "@1500 !n2 exited; @1600 !n2 ready",
        "@1500 !n1 exited",  # n2 may be waiting for n1.
    ],
)
def test_the_exit_of_a_node_explains_silence(events):
    assert RequestsToN2().events(events).ignore_requests(at_ms=1000).verdict() == "pass"


def test_malformed_answers_fail_and_the_first_is_shown():
    run = RequestsToN2().events('@5 !n1 malformed-answer why="a_read_ok_without_value"')
    result = run.check("well-formed-responses")
    assert (result.result, result.why) == ("fail", "n1 sent a malformed response: a_read_ok_without_value.")


def test_unreadable_lines_are_named_as_the_cause_of_silence():
    run = RequestsToN2().ignore_requests(at_ms=0).events('@5 !n2 malformed-line line={"src": why=invalid_character')
    result = run.check("well-formed-responses")
    assert (result.result, result.why) == ("fail", "n2 sent an unparsable line: invalid_character")


def test_unmatched_answers_are_named_as_the_cause_of_silence():
    run = RequestsToN2().ignore_requests(at_ms=0).events("@5 !n2 never-asked line={...} why=nobody_asked")
    why = "n2 sent responses whose in_reply_to is not the msg_id of a request."
    result = run.check("well-formed-responses")
    assert (result.result, result.why) == ("fail", why)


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
    run = RequestsToN2(is_simulated=is_simulated, always_responds=True)
    run.ignore_requests(at_ms=1000, count=1).answer_requests(at_ms=2000)
    run.fault(FAULT_START_MS, FAULT_END_MS, **fault)
    run.call("read", 1000, 2000, "fail:net-timeout", node="n2")
    run.call("read", 2000, 2005, node="n2")
    assert run.check("progress").result == expected


def test_an_answer_before_the_sync_fails_without_a_crash():
    run = RecordingBuilder("@5 n1 voted term=1", pattern="raft").call("write", 0, 10)
    assert run.check("fsync-before-ack").result == "pass"
    result = run.events("n1 answered_early answer=write_ok").check("fsync-before-ack")
    assert result.result == "fail"
    assert result.why.startswith('n1 responded with "write_ok" before its changes were durable. Fsync first')
    assert "is_replicated = True" in result.why


def test_a_simulated_node_may_take_longer_than_its_client_waits():
    run = RequestsToN2(is_simulated=True, always_responds=True)
    run.ignore_requests(at_ms=1000, count=1).answer_requests(at_ms=4000)
    run.call("read", 1000, 2000, "fail:net-timeout", node="n2")
    run.call("read", 4000, 4005, node="n2")
    run.fault(2100, 2200, kind="crash", targets=["n2"])  # It could still have answered then.
    assert run.check("progress").result == "pass"


@pytest.mark.parametrize(
    ("partitions", "expected"),
    [([(900, 5000), (5500, 9900)], "pass"), ([(900, 2000), (8000, 9900)], "fail"), ([], "fail")],
)
def test_a_later_crash_excuses_a_node_only_if_faults_kept_it_waiting(partitions, expected):
    run = RequestsToN2(is_simulated=True, always_responds=True)
    run.ignore_requests(at_ms=1000, count=1).call("read", 1000, 2000, "fail:net-timeout", node="n2")
    for start_ms, end_ms in partitions:
        run.fault(start_ms, end_ms, kind="partition")
    run.events("@10000 !n2 killed; @10100 !n2/1 started; @10200 !n2/1 ready")
    assert run.check("progress").result == expected
