"""A tiny pattern of a user, for tests of what a swarm draws."""

from pathlib import Path

ECHO = """
from chaosctl import Message, Pattern, Role

class Echo(Message):
    echo: str
class EchoOk(Message):
    echo: str
class Hello(Message):
    pass
class Alarm(Message):
    pass

class Parrot(Role):
    async def on_echo(self, echo: Echo) -> None:
        self.emit("heard")
        await self.store.sync("always")
        await self.send("n1", Hello())
        if echo.echo == "fire":
            self.emit("alarmed")
            await self.store.sync("rarely")
            await self.send("n1", Alarm())
        await self.reply(echo, EchoOk(echo=echo.echo))

ECHO = Pattern(name="parrot", summary="", roles={"parrot": Parrot}, workloads=("echo",), checks=("echo",), %s)
"""


def echo_file(keywords=""):
    Path("parrot.py").write_text(ECHO % keywords)
    Path("parrot.toml").write_text(text := f'system.pattern = "{Path.cwd()}/parrot.py"\n')
    return text
