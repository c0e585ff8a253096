"""Built-in patterns also work as external commands that speak Maelstrom's protocol."""

import json
import sys

import pytest

from tests.conftest import is_as_expected
from tests.runner.whole_program import Program

PATTERNS = ("multi-paxos", "raft")


def make_experiment(pattern):
    """Return an experiment whose nodes all crash, and then one of them alone."""
    command = json.dumps([sys.executable, "-m", "chaosctl.runner.runtimes", pattern])
    return f"""
        name = "{pattern}-key-value"
        duration = "4s"
        grace = "1500ms"
        settle = "700ms"
        seed = 1
        [system]
        command = {command}
        nodes = 3
        [workload]
        kind = "key-value"
        rate = 30
        clients = 3
        timeout = "1s"
        [[faults]]
        kind = "crash"
        target = "all"
        at = "1500ms"
        restart_after = "50ms"
        [[faults]]
        kind = "crash"
        target = "n2"
        at = "3s"
        restart_after = "50ms"
        [expect]
        checks = ["linearizable"]
    """


@pytest.mark.conformance
@pytest.mark.processes
def test_built_in_patterns_survive_crashes_as_external_commands(tmp_path):
    files = [tmp_path / f"{pattern}.toml" for pattern in PATTERNS]
    for file in files:
        file.write_text(make_experiment(pattern=file.stem))

    for verdict in Program(tmp_path).run_all(files).values():
        assert is_as_expected(verdict), verdict.why
