"""Connections between nodes of a service, as the runner carries them."""

import os
from functools import partial
from random import Random

import pytest
import trio

from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.linux.tcp_proxy import HOST, Streams
from chaosctl.network.network import Effect, Network


class Clock:
    """The time since this test began."""

    def now_ns(self) -> int:
        return round(trio.current_time() * 1e9)

    async def sleep_until(self, time_ns: int) -> None:
        await trio.sleep_until(time_ns / 1e9)


@pytest.mark.trio
@pytest.mark.parametrize(("loses_power", "arrives"), [(False, b"written behind a partition"), (True, b"")])
async def test_what_waits_for_a_partition_to_heal_is_lost_if_its_sender_loses_power(loses_power, arrives):
    """A killed process is another matter: its operating system still sends what it has written."""
    network = Network(NetworkModel(), {}, Random(1))
    with Streams(["n1", "n2"], [80]) as streams:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(streams.carry, network, Clock(), lambda: {"n1": os.getpid()}, print))
            place = streams.places["n2", 80]
            (listener,) = await trio.open_tcp_listeners(place.number, host=HOST)
            sender = await trio.open_tcp_stream(HOST, int(place.outside.split(":")[1]))
            receiver = await listener.accept()
            partition = Effect(lambda *_message: True, cut=True)
            network.add_effect(partition)
            await sender.send_all(b"written behind a partition")
            await sender.aclose()
            if loses_power:
                network.cut_power("n1")
            network.remove_effect(partition, Clock().now_ns())
            with trio.fail_after(60):
                try:
                    assert await receiver.receive_some() == arrives
                except trio.BrokenResourceError:
                    assert loses_power
            nursery.cancel_scope.cancel()
