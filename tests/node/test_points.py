"""Named points: a node reports or crashes exactly at an armed one. faults/test_exact_triggers.py tests the holds.

A point is the moment before or after a call of a role: "voter.decision:pre" comes before the voter's sync named
"decision". Arming a point tells the node what to do when it gets there for the nth time.

`node` is the node n1 in memory, and `node.probe` is its role, through which a test makes calls.
"""

import pytest
import trio

from chaosctl.node.host import ArmedPoint
from chaosctl.node.messages import Message
from chaosctl.node.points import EVERY_PASS, EVERY_POINT
from tests.node.fake_host import Probe, in_virtual_time

pytestmark = in_virtual_time


class Vote(Message):
    pass


class VoteOk(Message):
    pass


class Voter(Probe):
    async def on_vote(self, vote: Vote) -> None:
        self.store.put("vote", vote.src)
        await self.store.sync("decision")
        await self.reply(vote, VoteOk())
        await self.send("n3", vote)


def arm(name, nth=1, action="crash"):
    """Return the `armed` setting of a node that has this one point armed."""
    return [ArmedPoint(name, nth, action)]


@pytest.fixture
def node(bench):
    return bench(voter=Voter)


async def request_votes(node, times=1):
    """Ask the node for a vote several times, as long as it runs."""
    for number in range(times):
        if node.host.exit_reason is None:
            node.deliver("n2", type="vote", msg_id=number)
            await node.settle()


async def test_disarmed_point_does_not_trigger(node):
    await node.start(armed=arm("voter.decision:pre"))
    node.deliver("runner", type="disarm")
    await request_votes(node)
    assert node.host.exit_reason is None


async def test_every_call_is_a_point_before_and_after_it(node):
    await node.start(armed=arm(EVERY_POINT, nth=EVERY_PASS, action="report"))
    await request_votes(node)
    assert [body["point"] for body in node.sent("point_reached")] == [
        "voter.decision:pre",
        "voter.decision:post",
        "voter.reply.vote_ok:pre",
        "voter.reply.vote_ok:post",
        "voter.send.vote:pre",
        "voter.send.vote:post",
    ]


async def test_rpc_and_the_calls_of_the_database_are_points_too(node, nursery):
    await node.start(armed=arm(EVERY_POINT, nth=EVERY_PASS, action="report"))
    database = node.probe.database
    async with database.transaction("transfer", "g1") as tx:
        await tx.put("a", 1)
        await tx.prepare("yes")
    await database.commit_prepared("g1", "do")
    await database.rollback_prepared("g1")
    nursery.start_soon(node.probe.rpc, "n2", Vote(), 9.0, VoteOk)
    await node.settle()
    node.deliver("n2", type="vote_ok", in_reply_to=node.sent("vote")[0]["msg_id"])
    await node.settle()
    names = [body["point"].removeprefix("voter.") for body in node.sent("point_reached")]
    assert names == [
        "transfer:pre",
        *("yes:pre", "yes:post"),  # The prepare is inside the transaction.
        "transfer:post",
        *("do:pre", "do:post"),
        *("rollback-prepared:pre", "rollback-prepared:post"),
        *("rpc.vote:pre", "rpc.vote:post"),
    ]


@pytest.mark.parametrize(
    ("point", "syncs", "answers"),
    [
        ("voter.decision:pre", 0, 0),
        ("voter.decision:post", 1, 0),
        ("voter.reply.vote_ok:pre", 1, 0),
        ("voter.reply.vote_ok:post", 1, 1),
    ],
)
async def test_node_reports_the_armed_point_and_crashes(node, point, syncs, answers):
    await node.start(armed=arm(point))
    await request_votes(node)
    assert node.host.exit_reason is not None
    assert (len(node.disk.syncs), len(node.sent("vote_ok"))) == (syncs, answers)
    report = node.host.lines[-1]["body"]
    assert bool(report.pop("unsynced", None)) == (syncs == 0)
    assert report == {"type": "point_reached", "point": point}
    assert not node.sent("problem")


async def test_node_crashes_at_the_nth_time_and_not_before(node):
    await node.start(armed=arm("voter.decision:post", nth=3))
    await request_votes(node, times=5)
    assert (len(node.disk.syncs), len(node.sent("vote_ok"))) == (3, 2)


async def test_send_does_not_yield_if_nothing_is_armed(node):
    await node.start()
    order = []

    async def send(name):
        for _ in range(2):
            await node.probe.send("n2", Vote())
            order.append(name)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send, "one")
        nursery.start_soon(send, "other")
    assert order[0] == order[1] != order[2]


async def test_point_is_reported_if_no_events_are_wanted(node):
    await node.start(armed=arm("voter.decision:pre", action="report"), events=False)
    await request_votes(node)
    assert node.sent("point_reached")
