"""Dispatch: routing of messages, error replies, and isolation between handlers.

`node` is the node n1 in memory, and `node.probe` is its role, through which a test makes calls.
"""

from contextvars import ContextVar
from typing import ClassVar

import pytest
import trio

from chaosctl.node.messages import Error, ErrorCode, Message, Request, RpcError
from chaosctl.node.reporter import MIN_DROPS_TO_REPORT
from chaosctl.node.role import LockTimeout, Role
from tests.node.fake_host import Probe, in_virtual_time

pytestmark = in_virtual_time

LEAK: ContextVar[str] = ContextVar("LEAK", default="clean")
"""A context variable that handlers change. No handler may see the change of another."""


class Count(Message):
    to: int = 0


class CountOk(Message):
    total: int


class Wait(Message):
    seconds: float


class WaitOk(Message):
    pass


class Fail(Message):
    how: str


class Promise(Message):
    ballot: tuple[int, str]


class Server(Probe):
    """Does one of everything that a handler may do."""

    def __init__(self, calls) -> None:
        super().__init__(calls)
        self.tasks = []  # The trio task in which each handler ran.
        self.contexts = []  # The value of LEAK that each handler found.
        self.promises = []
        self.commands = []

    async def on_count(self, count: Count) -> None:
        self.tasks.append(trio.lowlevel.current_task())
        self.contexts.append(LEAK.get())
        LEAK.set("dirty")
        await self.reply(count, CountOk(total=count.to))

    async def on_wait(self, wait: Wait) -> None:
        self.tasks.append(trio.lowlevel.current_task())
        with self.timeout(5.0):
            await self.sleep(wait.seconds)
            await self.reply(wait, WaitOk())

    async def on_fail(self, fail: Fail) -> None:
        if fail.how == "refuse":
            raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, "no leader yet", leader="n2")
        if fail.how == "locked":
            raise LockTimeout("the row a stayed locked")
        raise ZeroDivisionError("a bug")

    async def on_promise(self, promise: Promise) -> None:
        self.promises.append(promise)

    operator_commands: ClassVar = {"promote": {"to": ()}}

    async def on_operator(self, command: str, arguments: dict[str, str]) -> None:
        self.commands.append((command, arguments))


class ErrorForwarder(Role):
    async def on_error(self, error: Error) -> None:
        await self.send("n9", error)


@pytest.fixture
async def node(bench):
    node = bench(server=Server)
    await node.start()
    return node


# Decoding and routing.


async def test_message_arrives_as_its_class_with_its_sender(node):
    node.deliver("n3", type="promise", in_reply_to=17, ballot=[3, "n1"])
    await node.settle()
    (promise,) = node.probe.promises
    assert (promise.src, promise.in_reply_to, promise.msg_id, promise.ballot) == ("n3", 17, None, (3, "n1"))


async def test_reply_that_no_rpc_waits_for_goes_to_the_handler_of_its_type(node):
    node.deliver("n3", type="promise", in_reply_to=17, ballot=[3, "n1"])
    await node.settle()
    assert len(node.probe.promises) == 1


async def test_late_replies_are_no_problem(node):
    for _ in range(MIN_DROPS_TO_REPORT):
        node.deliver("n3", type="unheard_of", in_reply_to=17, msg_id=3)
    assert node.sent("problem") + node.sent("error") == []


async def test_messages_that_no_role_handles_are_reported_once(node):
    for _ in range(2 * MIN_DROPS_TO_REPORT):
        node.deliver("n3", type="unheard_of")
    assert len(node.sent("problem")) == 1


async def test_unknown_keys_of_envelope_and_body_are_ignored(node):
    node.node.receive(b'{"id":4,"src":"c1","dest":"n1","body":{"type":"count","msg_id":2,"to":3,"colour":"red"}}')
    await node.settle()
    assert node.sent("count_ok")[0]["total"] == 3


async def test_request_of_unknown_type_is_answered_not_supported(node):
    answer = await node.ask(type="fly", msg_id=4)
    assert (answer["type"], answer["in_reply_to"], answer["code"]) == ("error", 4, ErrorCode.NOT_SUPPORTED)


async def test_body_that_does_not_fit_its_type_is_answered_malformed(node):
    answer = await node.ask(type="count", msg_id=4, to="three")
    assert (answer["in_reply_to"], answer["code"]) == (4, ErrorCode.MALFORMED_REQUEST)
    assert "to" in answer["text"]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    "line",
    [b"", b"{", b"[]", b'{"src":"n2"}', b'{"src":"n2","body":{}}', b"\xff"],
    ids=["empty", "cut short", "no object", "no body", "no type", "no UTF-8"],
)
async def test_line_that_is_no_message_is_dropped(node, line):
    lines_before = len(node.host.lines)
    node.node.receive(line)
    await node.settle()
    assert len(node.host.lines) == lines_before
    assert (await node.ask(type="count", msg_id=1, to=2))["total"] == 2


# Errors.


async def test_rpc_error_that_leaves_a_handler_answers_its_request(node):
    answer = await node.ask(type="fail", msg_id=4, how="refuse")
    assert answer == {
        "type": "error",
        "in_reply_to": 4,
        "code": ErrorCode.TEMPORARILY_UNAVAILABLE,
        "text": "no leader yet",
        "leader": "n2",
    }


async def test_lock_timeout_that_leaves_a_handler_is_answered_as_a_conflict(node):
    answer = await node.ask(type="fail", msg_id=4, how="locked")
    assert (answer["in_reply_to"], answer["code"]) == (4, ErrorCode.TXN_CONFLICT)


class Withdraw(Request):
    seconds: float = 0.0


class SlowRefuser(Role):
    async def on_withdraw(self, withdraw: Withdraw) -> None:
        await self.sleep(withdraw.seconds)
        raise RpcError(ErrorCode.ABORT)


async def test_refused_request_stays_refused_although_an_older_one_was_refused_later(bench):
    node = bench(refuser=SlowRefuser)
    await node.start()
    node.deliver("c1", type="withdraw", msg_id=1, seconds=1.0)
    await node.settle()
    node.deliver("c1", type="withdraw", msg_id=2)
    await trio.sleep(2)
    assert [error["in_reply_to"] for error in node.sent("error")] == [2, 1]

    await node.restart()
    node.deliver("c1", type="withdraw", msg_id=2)
    await trio.sleep(1)
    assert not node.sent("error"), "the duplicate reached the role"


async def test_refusal_of_a_message_without_msg_id_is_not_answered(node):
    node.deliver("n2", type="fail", how="refuse")
    node.deliver("n2", type="fly")
    node.deliver("n2", type="count", to="three")
    await node.settle()
    assert not node.sent("error")


async def test_unexpected_exception_ends_the_node(node):
    node.deliver("c1", type="wait", msg_id=1, seconds=1.0)
    node.deliver("c1", type="fail", msg_id=2, how="otherwise")
    await trio.sleep(2)
    assert isinstance(node.host.exception, ZeroDivisionError)
    assert not node.sent("wait_ok")


async def test_unsolicited_error_goes_to_on_error(bench):
    node = bench(forwarder=ErrorForwarder)
    await node.start()
    node.deliver("n2", type="error", in_reply_to=8, code=ErrorCode.ABORT, text="no")
    await node.settle()
    assert (node.host.lines[-1]["dest"], node.host.lines[-1]["body"]["code"]) == ("n9", ErrorCode.ABORT)


async def test_unsolicited_error_without_a_handler_is_dropped(node):
    lines_before = len(node.host.lines)
    node.deliver("n2", type="error", in_reply_to=8, code=ErrorCode.ABORT, text="no")
    await node.settle()
    assert len(node.host.lines) == lines_before
    assert node.host.exception is None


async def test_only_the_runner_sends_operator_commands(node):
    node.deliver("runner", type="operator", command="promote", arguments={"to": "n2"})
    await node.settle()
    assert (await node.ask(type="operator", msg_id=1, command="promote"))["code"] == ErrorCode.NOT_SUPPORTED
    assert node.probe.commands == [("promote", {"to": "n2"})]


# The tasks in which handlers run.


async def test_handler_that_waits_does_not_keep_others_waiting(node):
    node.deliver("c1", type="wait", msg_id=1, seconds=1.0)
    await node.settle()
    assert (await node.ask(type="count", msg_id=2, to=1))["total"] == 1
    await trio.sleep(1.1)
    assert node.sent("wait_ok")


async def test_context_variables_do_not_leak_between_handlers(node):
    for number in range(3):
        await node.ask(type="count", msg_id=number)
    assert node.probe.contexts == ["clean"] * 3


async def test_context_of_the_caller_is_not_seen_by_the_handler(node):
    LEAK.set("the deliverer's")
    await node.ask(type="count", msg_id=1)
    assert node.probe.contexts == ["clean"]


async def test_timeout_does_not_leak_into_the_next_handler(node):
    await node.ask(type="wait", msg_id=1, seconds=0.0)
    node.deliver("c1", type="wait", msg_id=2, seconds=4.0)
    await trio.sleep(4.5)
    node.deliver("c1", type="wait", msg_id=3, seconds=4.0)  # The first scope's 5 s are over in the middle of this one.
    await trio.sleep(4.5)
    assert [body["in_reply_to"] for body in node.sent("wait_ok")] == [1, 2, 3]


async def test_message_during_shutdown_raises_nothing(node):
    await node.ask(type="count", msg_id=1)
    node.host.scope.cancel()
    node.deliver("c1", type="count", msg_id=2)
    await node.settle()
    node.deliver("c1", type="count", msg_id=3)
    await node.settle()
    assert node.host.exception is None


async def test_crashed_node_handles_nothing(node):
    await node.ask(type="count", msg_id=1)
    node.crash()
    await node.settle()
    node.deliver("c1", type="count", msg_id=2)
    await node.settle()
    assert len(node.probe.tasks) == 1
