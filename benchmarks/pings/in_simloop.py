"""The pings in simloop, as datagrams."""

import asyncio
import json
from itertools import count
from typing import Any

import simloop

from benchmarks.pings import INTERVAL_S, LATENCY_S, NODES

PORT = 7000


def run(seconds: float) -> int:
    loop = simloop.SimLoop(seed=1)
    received = count()

    class Answerer(asyncio.DatagramProtocol):
        def connection_made(self, transport: Any) -> None:
            self.transport = transport

        def datagram_received(self, data: bytes, address: Any) -> None:
            body = json.loads(data)
            next(received)
            if body["type"] == "ping":
                self.transport.sendto(json.dumps({"type": "pong", "number": body["number"]}).encode(), address)

    async def ping(node: str) -> None:
        transport, _ = await loop.create_datagram_endpoint(Answerer, local_addr=(node, PORT))
        for number in range(round(seconds / INTERVAL_S)):
            await asyncio.sleep(INTERVAL_S)
            for peer in NODES:
                if peer != node:
                    transport.sendto(json.dumps({"type": "ping", "number": number}).encode(), (peer, PORT))

    async def main() -> None:
        loop.net.set_defaults(latency=(LATENCY_S, LATENCY_S))
        await asyncio.gather(*(loop.net.host(node).create_task(ping(node)) for node in NODES))

    loop.run_until_complete(main())
    return next(received)
