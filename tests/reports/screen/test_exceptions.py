"""An exception that ends a node comes before every finding that may rest on what the node reported in that step."""

from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app

PATTERN = """
from dataclasses import replace
from chaosctl.patterns.consensus import raft

class CommitsTooMuch(raft.Replica):
    async def commit(self, index):
        await super().commit(index + 1 if index == 2 and self.state == "leader" else index)

MINE = replace(raft.RAFT, name="mine", broken={"too-much": CommitsTooMuch})
"""
"""Its leader reports a commit of an entry that does not exist, and then fails to read it."""

EXPERIMENT = """
duration = "1s"
seed = 1
system = { pattern = "mine.py", broken = "too-much" }
workload.script = [{ at = "500ms", node = "n1", f = "write", value = [0, 1] }]
"""


@pytest.mark.thorough
def test_the_exception_is_the_answer_and_the_last_step(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(PATTERN)
    Path("case.toml").write_text(EXPERIMENT)
    result = CliRunner().invoke(app, ["run", "--simulate", "case.toml"])
    screen = result.stdout

    assert result.exit_code == 1
    assert screen.index("IndexError") < screen.index("progress") < screen.index("leader-completeness")
    assert "crashed with an exception" in screen
    assert "entry 3" not in screen
