"""The pings in chaosctl, as a whole run: it also has clients, writes each message to a file, checks and measures."""

import gzip
import tempfile
from itertools import count
from pathlib import Path

from benchmarks.pings import INTERVAL_S, LATENCY_S, NODES
from benchmarks.simulating import simulate
from chaosctl.node.messages import Message
from chaosctl.node.pattern import Pattern
from chaosctl.node.role import Role

EXPERIMENT = f"""
system = {{ pattern = '{__file__}', nodes = {len(NODES)} }}
workload = {{ rate = 5 }}
network = {{ latency = "{LATENCY_S}s" }}
"""


def run(seconds: float) -> int:
    with tempfile.TemporaryDirectory() as results:
        simulate(EXPERIMENT, f"duration={seconds}s", results=Path(results))
        (log,) = {path.resolve() for path in Path(results).rglob("messages.jsonl.gz")}
        with gzip.open(log) as rows:
            return rows.read().count(b'"delivered"')


class Ping(Message):
    """Asks for a `Pong`."""

    number: int


class Pong(Message):
    """Answers a `Ping`."""

    number: int


class Echo(Message):
    """A client's request."""

    echo: str


class EchoOk(Message):
    """Answers an `Echo`."""

    echo: str


class Pinger(Role):
    """Pings all other nodes."""

    async def start(self) -> None:
        self.spawn(self.ping)

    async def ping(self) -> None:
        for number in count():
            for peer in self.nodes:
                if peer != self.node_id:
                    await self.send(peer, Ping(number=number))
            await self.sleep(INTERVAL_S)

    async def on_ping(self, ping: Ping) -> None:
        await self.send(ping.src, Pong(number=ping.number))

    async def on_pong(self, pong: Pong) -> None:
        self.last_number = pong.number

    async def on_echo(self, echo: Echo) -> None:
        await self.reply(echo, EchoOk(echo=echo.echo))


PINGS = Pattern(name="pings", summary="Pings.", roles={"pinger": Pinger}, workloads=("echo",), checks=("echo",))
