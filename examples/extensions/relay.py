"""A pattern whose nodes have different roles: one passes the requests of clients on to the others."""

from chaosctl import Message, Pattern, Role


class Echo(Message):
    echo: str


class EchoOk(Message):
    echo: str


class Repeat(Message):
    echo: str


class Front(Role):
    async def on_echo(self, echo: Echo) -> None:
        worker = self.random.choice(self.placement["worker"])
        answer = await self.rpc(worker, Repeat(echo=echo.echo), 0.5, EchoOk)
        await self.reply(echo, EchoOk(echo=answer.echo))


class Worker(Role):
    async def on_repeat(self, repeat: Repeat) -> None:
        await self.reply(repeat, EchoOk(echo=repeat.echo))


RELAY = Pattern(
    name="relay",
    summary="One node passes requests on to the others",
    roles={"front": Front, "worker": Worker},
    placement=lambda nodes: {"front": nodes[:1], "worker": nodes[1:]},
    serving_role="front",
    workloads=("echo",),
    checks=("echo",),
)
