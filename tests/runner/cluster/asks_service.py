"""A stateless pattern that forwards requests to lin-kv, for testing Maelstrom's services in both runtimes."""

import os

from chaosctl.node.host import read_settings
from chaosctl.node.pattern import Pattern
from chaosctl.node.role import Role
from chaosctl.patterns.replication.key_value import Cas, CasOk, Read, ReadOk, Write, WriteOk
from chaosctl.runner.runtimes import node_process

TIMEOUT_S = 0.5


class Proxy(Role):
    """Forwards each request and relays the result."""

    async def on_read(self, read: Read) -> None:
        await self.reply(read, await self.rpc("lin-kv", Read(key=read.key), TIMEOUT_S, ReadOk))

    async def on_write(self, write: Write) -> None:
        await self.reply(write, await self.rpc("lin-kv", Write(key=write.key, value=write.value), TIMEOUT_S, WriteOk))

    async def on_cas(self, cas: Cas) -> None:
        request = Cas(key=cas.key, from_=cas.from_, to=cas.to)
        await self.reply(cas, await self.rpc("lin-kv", request, TIMEOUT_S, CasOk))


ASKS_SERVICE = Pattern(
    name="asks-service",
    summary="Nodes that ask lin-kv",
    roles={"proxy": Proxy},
    workloads=("key-value",),
    checks=("linearizable",),
)

if __name__ == "__main__":  # Run as a command, because the supervisor process does not know this pattern.
    node_process.main(ASKS_SERVICE, read_settings(os.environ))
