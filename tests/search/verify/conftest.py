"""Verifies patterns that a test writes into its folder."""

from pathlib import Path
from textwrap import dedent, indent

from chaosctl.runner.planning import load_plan
from chaosctl.search.verify import Verification
from chaosctl.search.verify.document import conclude

TOY = """
import collections, contextlib, contextvars, dataclasses, enum, functools, io, itertools, sys, uuid
from chaosctl import Message, Pattern, Role

class Ping(Message):
    number: int = 0

{definitions}

class Base(Role):
    async def start(self):
        self.peer = "n2" if self.node_id == "n1" else "n1"
        self.emit("became_leader", term=int(self.node_id[1:]))
        if self.node_id == "n2":
            self.spawn(self.work)

    async def work(self):
        pass

    def violate(self):
        self.emit("became_leader", term=1)

class Toy(Base):
{members}

TOY = Pattern(
    name="toy",
    summary="Each node leads a term of its own, until n2 claims that of n1",
    roles={{"toy": Toy}},
    workloads=("leadership",),
    checks=({check!r},),
    leader_event="became_leader",
    {declared}
)
"""


def write_toy(members, definitions="", check="election-safety", declared=""):
    members = indent(dedent(members), "    ")
    text = TOY.format(members=members, definitions=dedent(definitions), check=check, declared=declared)
    Path("toy.py").write_text(text)


def work(body):
    """Return the method that n2 runs in the background."""
    return f"async def work(self):\n{indent(dedent(body), '    ')}"


def search_of(bounds, pattern="toy.py", nodes=2):
    file = Path("toy.toml")
    file.write_text(f'system = {{ pattern = "{pattern}", nodes = {nodes} }}\nverify = {{ operations = 0, {bounds} }}')
    return Verification(load_plan(file, seed=0, overrides=[], simulate=True))


def result_of(search, seconds=600, max_bytes=2**50, on_progress=lambda: None):
    search.run(seconds, max_bytes, on_progress)
    return conclude(search, Path("results"))


def verify(bounds, **system):
    return result_of(search_of(bounds, **system))
