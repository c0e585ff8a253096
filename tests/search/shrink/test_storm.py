"""A failure among many faults shrinks to those that it needs, and the reports show each of them with the proof."""

import json
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app

REGISTER = """
from chaosctl import Message, Pattern, Role

class Read(Message):
    key: int

class ReadOk(Message):
    value: int | None

class Write(Message):
    value: int

class WriteOk(Message):
    pass

class Register(Role):
    async def start(self):
        self.starts = self.store.get("starts", int, 0) + 1
        self.store.put("starts", self.starts)
        await self.store.sync()

    async def on_write(self, write: Write):
        self.store.put("old", self.store.get("new", int))
        self.store.put("new", write.value)
        await self.store.sync()
        await self.sleep(0.1 if write.value == 2 else 0)
        await self.reply(write, WriteOk())

    async def on_read(self, read: Read):
        self.reads = getattr(self, "reads", 0) + 1
        is_stale = self.starts > 6 and self.reads == 2
        await self.reply(read, ReadOk(value=self.store.get("old" if is_stale else "new", int)))

REGISTER = Pattern("register", "", {"register": Register}, ("key-value",), ("linearizable",), grace=0.2, settle=0)
"""
"""After six crashes, its second read returns the previous value."""

STORM = """
name = "storm"
duration = "3s"
system = { pattern = "register.py", nodes = 1 }
faults = [
    { kind = "crash", target = "random", at = "50ms", every = "50ms", count = 8, restart_after = "5ms" },
    { kind = "pause", target = "random", at = "1s", every = { random = ["50ms", "100ms"] }, duration = "5ms" },
]
workload.options.keys = 1
workload.script = [
    { at = "600ms", node = "n1", f = "write", value = [0, 1] },
    { at = "620ms", node = "n1", f = "write", value = [0, 2] },
    { at = "640ms", node = "n1", f = "read", value = 0 },
    { at = "660ms", node = "n1", f = "read", value = 0 },
    { at = "2s", node = "n1", f = "read", value = 0 },
    { at = "2.3s", node = "n1", f = "read", value = 0 },
    { at = "2.6s", node = "n1", f = "read", value = 0 },
]
"""


@pytest.fixture(autouse=True)
def _files(tmp_path):
    (tmp_path / "register.py").write_text(REGISTER)
    (tmp_path / "storm.toml").write_text(STORM)


def output_of(line):
    return CliRunner().invoke(app, line.split(), catch_exceptions=False).output


def diagram_of(file):
    output_of(f"run --simulate --seed 1 {file}")
    return re.search(r"\nsequence\n(.*?)\n\n", output_of("report storm"), re.DOTALL)[1]


@pytest.mark.conformance
def test_each_fault_that_is_left_is_shown():
    output = output_of("shrink storm.toml --seed 1")
    assert "6 faults and " in output
    assert output.partition("chaosctl report storm")[2].count(" crash") >= 6
    assert diagram_of(Path("results/storm/shrink/seed-1.toml")).count(" crash") == 6


@pytest.mark.thorough
def test_the_diagram_has_the_read_that_saw_an_unfinished_write():
    assert re.findall(r"ok: value (\d)", diagram_of("storm.toml")) == ["2", "1"]


RACE = """
from chaosctl import Message, Pattern, Role

class Read(Message):
    key: int

class ReadOk(Message):
    value: int | None

class Write(Message):
    key: int
    value: int

class WriteOk(Message):
    pass

class Register(Role):
    async def on_write(self, write: Write):
        self.value = write.value
        await self.sleep(0.001)
        self.store.put(str(write.key), self.value)
        await self.store.sync()
        await self.reply(write, WriteOk())

    async def on_read(self, read: Read):
        await self.reply(read, ReadOk(value=self.store.get(str(read.key), int)))

RACE = Pattern("race", "", {"register": Register}, ("key-value",), ("linearizable",), grace=0.2, settle=0)
"""
"""Of two concurrent writes, both store the value of the second."""

PAUSED = """
name = "paused"
duration = "1s"
system = { pattern = "race.py", nodes = 1 }
faults = [{ kind = "pause", target = "n1", at = "100ms", duration = "200ms" }]
workload.options.keys = 2
workload.script = [
    { at = "150ms", node = "n1", f = "write", value = [0, 1] },
    { at = "200ms", node = "n1", f = "write", value = [1, 2] },
    { at = "500ms", node = "n1", f = "read", value = 0 },
]
"""


@pytest.mark.thorough
def test_a_fault_that_only_makes_operations_overlap_is_removed():
    Path("race.py").write_text(RACE)
    Path("paused.toml").write_text(PAUSED)
    document = json.loads(output_of("shrink paused.toml --seed 1 --json"))
    assert (document["before"]["faults"], document["after"]["faults"]) == (1, 0)


IN_A_ROW = """
name = "in-a-row"
duration = "2s"
system = { pattern = "saga", broken = "no-compensation-on-timeout", nodes = 3 }
faults = [
    { kind = "partition", shape = "one-way", from = "n2", at = "90ms", duration = "40ms" },
    { kind = "partition", shape = "one-way", from = "n2", at = "130ms", duration = "60ms" },
    { kind = "partition", shape = "one-way", from = "n2", at = "190ms", duration = "150ms" },
]
workload.script = [{ at = "100ms", node = "n1", f = "transfer", value = { from = "a0", to = "a1", amount = 5 } }]
"""
"""Each partition drops a response that would have kept the orchestrator from giving up."""


@pytest.mark.conformance
def test_short_faults_in_a_row_become_one_long_fault():
    Path("in-a-row.toml").write_text(IN_A_ROW)
    document = json.loads(output_of("shrink in-a-row.toml --seed 1 --json"))
    assert (document["before"]["faults"], document["after"]["faults"]) == (3, 1)
