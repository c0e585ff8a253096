"""Node startup: settings, init, early messages, and validation of handlers.

`bench(name=Role)` builds the node n1 in memory, with that role.
"""

import pytest
import trio

from chaosctl.node.dispatch import MAX_EARLY_MESSAGES, handler_table
from chaosctl.node.host import Settings
from chaosctl.node.messages import ErrorCode, Message
from chaosctl.node.node import Node
from chaosctl.node.pattern import Options
from chaosctl.node.role import Role
from chaosctl.support.errors import BadInput
from tests.node.fake_host import FakeHost, Probe, in_virtual_time, make_pattern

pytestmark = in_virtual_time

START_S = 5.0
"""How long `SlowStarter` takes to start."""


class Ping(Message):
    pass


class Pong(Message):
    pass


class Ponger(Role):
    async def on_ping(self, ping: Ping) -> None:
        await self.reply(ping, Pong())


class SlowStarter(Ponger):
    async def start(self) -> None:
        await self.sleep(START_S)


class AsksFirst(Ponger):
    async def start(self) -> None:
        await self.rpc("n2", Ping(), 5.0, Pong)


# Roles with an invalid handler.


class AlsoPonger(Ponger):
    pass


class Misnamed(Role):
    async def on_pang(self, ping: Ping) -> None: ...


class Unannotated(Role):
    async def on_ping(self, ping) -> None: ...


class NotAsync(Role):
    def on_ping(self, ping: Ping) -> None: ...


class Clock(Message):
    pass


class HandlesReservedType(Role):
    async def on_clock(self, clock: Clock) -> None: ...


# A pattern with an option and a broken variant.


class Forgetful(Ponger):
    violates = "agreement"


class SpeedOptions(Options):
    speed: float = 1.0


PATTERN = make_pattern({"ponger": Ponger}, options=SpeedOptions, broken={"forgetful": Forgetful})


# Init.


async def test_init_is_answered_once_all_roles_have_started(bench):
    node = bench(ponger=SlowStarter)
    await node.start()
    assert not node.sent("init_ok")
    await trio.sleep(START_S + 0.1)
    (line,) = node.host.lines
    assert (line["src"], line["dest"], line["body"]) == ("n1", "c0", {"type": "init_ok", "in_reply_to": 1})


async def test_init_is_idempotent(bench):
    node = bench(probe=Probe)
    await node.start()
    probe = node.probe
    node.init()
    await node.settle()
    assert len(node.sent("init_ok")) == 2
    assert node.probe is probe


async def test_messages_before_init_are_kept_until_the_roles_have_started(bench):
    node = bench(ponger=SlowStarter)
    await node.start(init=False)
    node.deliver("n2", type="ping", msg_id=3)
    await node.settle()
    node.init()
    node.deliver("n2", type="ping", msg_id=4)
    await trio.sleep(START_S + 0.1)
    assert node.host.lines[0]["body"]["type"] == "init_ok"
    assert sorted(body["in_reply_to"] for body in node.sent("pong")) == [3, 4]


@pytest.mark.thorough
async def test_too_many_messages_before_init_are_dropped_and_reported(bench):
    node = bench(ponger=Ponger)
    await node.start(init=False)
    for number in range(MAX_EARLY_MESSAGES + 5):
        node.deliver("n2", type="ping", msg_id=number)
    node.init()
    await node.settle()
    assert len(node.sent("pong")) == MAX_EARLY_MESSAGES
    assert "5 messages were dropped" in node.sent("problem")[0]["what"]


async def test_role_may_ask_others_before_it_has_started(bench):
    node = bench(ponger=AsksFirst, nodes=("n1", "n2"))
    await node.start()
    node.deliver("n2", type="pong", in_reply_to=node.sent("ping")[0]["msg_id"])
    await node.settle()
    assert node.sent("init_ok")


# Settings and handlers.


async def test_role_knows_its_node_and_the_placement(bench):
    node = bench(probe=Probe, nodes=("n1", "n2", "n3"))
    await node.start(placement={"probe": ["n3", "n1"]})
    probe = node.probe
    assert (probe.node_id, probe.nodes) == ("n1", ("n1", "n2", "n3"))
    assert probe.placement == {"probe": ("n3", "n1")}


async def test_role_that_is_placed_elsewhere_does_not_run_here(bench):
    node = bench(ponger=Ponger, probe=Probe, nodes=("n1", "n2"))
    await node.start(placement={"ponger": ["n2"]})
    assert (await node.ask(type="ping", msg_id=1))["code"] == ErrorCode.NOT_SUPPORTED
    assert node.probe.node_id == "n1"


async def test_role_reads_the_options_that_the_settings_give(bench):
    node = bench(pattern=make_pattern({"probe": Probe}, options=SpeedOptions))
    await node.start(options={"speed": 3})
    assert node.probe.options == SpeedOptions(speed=3.0)


async def test_broken_variant_takes_the_place_of_the_role_it_derives_from():
    node = Node(FakeHost(), PATTERN, Settings(broken="forgetful"))
    assert node._role_classes == {"ponger": Forgetful}


@pytest.mark.parametrize(
    ("settings", "error"),
    [
        (Settings(broken="amnesic"), 'no broken variant "amnesic". Valid: forgetful'),
        (Settings(options={"sped": 1}), "sped"),
        (Settings(options={"speed": "fast"}), "speed"),
    ],
    ids=["unknown variant", "unknown option", "option of the wrong type"],
)
async def test_node_refuses_settings_that_do_not_fit_its_pattern(settings, error):
    with pytest.raises(BadInput, match=error):
        Node(FakeHost(), PATTERN, settings)


@pytest.mark.parametrize(
    ("roles", "error"),
    [
        ((Ponger, AlsoPonger), 'Ponger and AlsoPonger both handle messages of type "ping"'),
        ((Misnamed,), "call it on_ping"),
        ((Unannotated,), "annotated with its class"),
        ((NotAsync,), "async"),
        ((HandlesReservedType,), "belongs to the node itself"),
    ],
    ids=["two for one type", "wrong name", "no annotation", "not async", "reserved type"],
)
async def test_invalid_handlers_are_rejected(roles, error):
    with pytest.raises(BadInput, match=error):
        handler_table(roles)
