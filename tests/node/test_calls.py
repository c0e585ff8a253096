"""The calls of a role: send, reply, rpc, sleep, timeout, now, random, spawn.

`node` is the node n1 in memory, and `node.probe` is its role, through which a test makes calls.
"""

import pytest
import trio

from chaosctl.node.messages import ErrorCode, Message, RpcError
from tests.node.fake_host import Probe, in_virtual_time

pytestmark = in_virtual_time


class Echo(Message):
    text: str


class EchoOk(Message):
    text: str


class Echoer(Probe):
    async def on_echo(self, echo: Echo) -> None:
        await self.reply(echo, EchoOk(text=echo.text))


class Forwarder(Probe):
    async def on_echo(self, echo: Echo) -> None:
        answer = await self.rpc("n2", echo, 1.0, EchoOk)
        await self.reply(echo, answer)


@pytest.fixture
async def node(bench):
    node = bench(probe=Echoer, nodes=("n1", "n2"))
    await node.start()
    return node


async def start_rpc(node, nursery, timeout=1.0):
    """Start an RPC to n2. Return the request, and a list that will receive the reply or the error."""
    outcome = []

    async def ask():
        try:
            outcome.append(await node.probe.rpc("n2", Echo(text="?"), timeout, EchoOk))
        except RpcError as error:
            outcome.append(error)

    nursery.start_soon(ask)
    await node.settle()
    return node.host.lines[-1], outcome


# Sending and replying.


async def test_reply_carries_the_request_id(node):
    assert await node.ask("c7", type="echo", msg_id=5, text="hi") == {"type": "echo_ok", "in_reply_to": 5, "text": "hi"}


async def test_node_writes_its_own_name_as_source(node):
    await node.probe.send("n2", Echo(text="hi"))
    assert (node.host.lines[-1]["src"], node.host.lines[-1]["dest"]) == ("n1", "n2")


async def test_message_to_self_goes_through_the_host(node):
    await node.probe.send("n1", Echo(text="me"))
    assert node.host.lines[-1]["dest"] == "n1"
    assert not node.sent("echo_ok")


async def test_message_ids_are_unique_across_restarts(node):
    ids = []
    for _ in range(2):
        for _ in range(3):
            await node.probe.send("n2", Echo(text="hi"))
        ids += [body["msg_id"] for body in node.sent("echo")]
        node.crash()
        await node.start()
    assert len(set(ids)) == 6
    assert ids == sorted(ids)


# RPCs.


async def test_rpc_returns_the_answer_that_carries_its_msg_id(node, nursery):
    request, outcome = await start_rpc(node, nursery)
    assert (request["dest"], request["body"]["type"]) == ("n2", "echo")
    node.deliver("n2", type="echo_ok", in_reply_to=request["body"]["msg_id"], text="from n2")
    await node.settle()
    assert (outcome[0].src, outcome[0].text) == ("n2", "from n2")


async def test_unanswered_rpc_times_out(node, nursery):
    timeout_s = 0.75
    margin_s = 0.01
    start_time = trio.current_time()
    _, outcome = await start_rpc(node, nursery, timeout=timeout_s)

    await trio.sleep(timeout_s - margin_s)
    assert not outcome

    await trio.sleep(2 * margin_s)
    assert outcome[0].code == ErrorCode.TIMEOUT
    assert trio.current_time() - start_time < timeout_s + 2 * margin_s


async def test_rpc_raises_the_error_that_it_is_answered_with(node, nursery):
    request, outcome = await start_rpc(node, nursery)
    node.deliver(
        "n2",
        type="error",
        in_reply_to=request["body"]["msg_id"],
        code=ErrorCode.TEMPORARILY_UNAVAILABLE,
        text="not now",
        leader="n3",
    )
    await node.settle()
    [error] = outcome
    assert (error.code, error.text, error.leader) == (ErrorCode.TEMPORARILY_UNAVAILABLE, "not now", "n3")


@pytest.mark.parametrize(
    "body",
    [{"type": "other"}, {"type": "echo_ok"}, {"type": "echo", "text": "?"}],
    ids=["unknown type", "missing field", "type of a request"],
)
async def test_unexpected_reply_is_an_indeterminate_error(node, nursery, body):
    request, outcome = await start_rpc(node, nursery)
    node.deliver("n2", in_reply_to=request["body"]["msg_id"], **body)
    await node.settle()
    assert outcome[0].code == ErrorCode.CRASH


async def test_answer_after_the_timeout_is_dropped(node, nursery):
    request, outcome = await start_rpc(node, nursery, timeout=0.1)
    await trio.sleep(0.2)
    lines_before = len(node.host.lines)
    node.deliver("n2", type="echo_ok", in_reply_to=request["body"]["msg_id"], text="late")
    await node.settle()
    assert isinstance(outcome[0], RpcError)
    assert len(node.host.lines) == lines_before


async def test_reply_to_an_earlier_incarnation_is_ignored(node, nursery):
    old, _ = await start_rpc(node, nursery)
    node.crash()
    await node.start()
    _, outcome = await start_rpc(node, nursery)
    node.deliver("n2", type="echo_ok", in_reply_to=old["body"]["msg_id"], text="for the dead")
    await node.settle()
    assert not outcome


async def test_forwarded_request_gets_a_new_id(bench):
    node = bench(probe=Forwarder, nodes=("n1", "n2"))
    await node.start()
    node.deliver("c1", type="echo", msg_id=7, text="hi")
    await node.settle()
    (forwarded,) = node.sent("echo")
    assert forwarded["msg_id"] != 7
    assert "src" not in forwarded
    node.deliver("n2", type="echo_ok", in_reply_to=forwarded["msg_id"], text="hi")
    await node.settle()
    assert node.host.lines[-1] == {
        "src": "n1",
        "dest": "c1",
        "body": {"type": "echo_ok", "in_reply_to": 7, "text": "hi"},
    }


# The node's clock.


async def test_now_is_run_time_times_rate_plus_offset(bench):
    node = bench(probe=Probe)
    await node.start()
    node.deliver("runner", type="clock", rate=1.5, offset=-2.0)
    await trio.sleep(10)
    assert node.probe.now() == pytest.approx(10 * 1.5 - 2.0)


async def test_timers_follow_clock_rate_but_not_offset(bench):
    node = bench(probe=Probe)
    await node.start()
    node.deliver("runner", type="clock", rate=2.0, offset=100.0)
    start_time = trio.current_time()
    await node.probe.sleep(3.0)
    with node.probe.timeout(1.0) as scope:
        await trio.sleep_forever()
    assert scope.cancelled_caught
    assert trio.current_time() - start_time == pytest.approx((3.0 + 1.0) / 2.0)


@pytest.mark.parametrize(("begins_s", "ends_s"), [(0, 2 + 8 / 0.5), (4, 4 + 10 / 0.5)])
async def test_a_rate_that_the_node_reads_late_applies_from_when_it_was_set(node, begins_s, ends_s):
    """The clock runs at half speed from 2 s on, but a paused process reads that only at 5 s."""

    async def tell_late():
        await trio.sleep(5)
        node.deliver("runner", type="clock", rate=0.5, since_ns=2_000_000_000)

    node.nursery.start_soon(tell_late)
    await trio.sleep(begins_s)
    await node.probe.sleep(10)
    assert node.host.now_ns() / 1e9 == pytest.approx(ends_s)


async def test_clock_includes_earlier_drift(node):
    await trio.sleep(10)
    node.deliver("runner", type="clock", rate=2.0, since_ns=10_000_000_000, drifted=3.0)
    await trio.sleep(1)
    assert node.probe.now() == pytest.approx(10 + 3.0 + 1 * 2.0)


async def test_only_the_runner_sets_a_nodes_clock(node):
    assert (await node.ask("c1", type="clock", msg_id=1, offset=9.0))["code"] == ErrorCode.NOT_SUPPORTED
    assert node.probe.now() == pytest.approx(0.0)


# Random numbers and background tasks.


async def test_random_numbers_depend_on_seed_and_incarnation(bench):
    async def draw_first_number(seed, incarnation):
        node = bench(probe=Probe)
        await node.start(seed=seed, incarnation=incarnation)
        return node.probe.random.random()

    original = await draw_first_number(seed=1, incarnation=0)
    repeated = await draw_first_number(seed=1, incarnation=0)
    other_seed = await draw_first_number(seed=2, incarnation=0)
    restarted = await draw_first_number(seed=1, incarnation=1)

    assert original == repeated
    assert len({original, other_seed, restarted}) == 3


async def test_spawned_task_runs_until_the_node_crashes(node):
    ticks = []

    async def tick():
        while True:
            ticks.append(node.probe.now())
            await node.probe.sleep(1.0)

    node.probe.spawn(tick)
    await trio.sleep(2.5)
    node.crash()
    await trio.sleep(5)
    assert ticks == pytest.approx([0.0, 1.0, 2.0])
