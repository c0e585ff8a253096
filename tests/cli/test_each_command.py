"""Each command does its main job, once and on the smallest input, so that the quick tests notice if one is broken."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.cli.app import COMMANDS
from tests.cli.commands import run_chaosctl
from tests.conftest import SHORT_PAXOS

LOST_WRITE = """
name = "lost"
seed = 1
duration = "100ms"
system = { pattern = "single", nodes = 1, broken = "ack-before-fsync" }
workload.script = [
    { at = "10ms", node = "n1", f = "write", value = [0, 1] },
    { at = "50ms", node = "n1", f = "read", value = 0 },
]
faults = [{ kind = "crash", target = "n1", when = { message = "write_ok" }, restart_after = "10ms" }]
"""

IN_THIS_PROCESS = {
    "list": ("patterns", 0, "two-phase-commit"),
    "new": ("mine --pattern paxos", 0, "mine.toml"),
    "validate": ("ask.toml", 0, "valid"),
    "preflight": ("ask.toml", 0, "chaosctl run ask.toml"),
    "play": ("", 0, "split-brain"),
    "run": ("ask.toml --simulate", 0, "PASS"),
    "sweep": ("ask.toml --seeds 1 --workers 1", 0, "PASS"),
    "explore": ("lost.toml --seeds 1 --limit 1 --workers 1", 1, "FOUND A BUG"),
    "compare": ("ask.toml --vary system.nodes=3,5 --seeds 1", 0, "messages-per-operation"),
    "test": ("-w echo --bin ask.toml --print", 0, "echo"),
    "verify": ("ask.toml --workers 1 --set verify.operations=1 --set verify.timers=0 --set system.nodes=1", 0, "PASS"),
    "report": ("lost", 0, "FAIL"),
    "check": ("lost", 1, "FAIL"),
    "shrink": ("lost --limit 3", 0, "lost"),
    "replay": ("lost", 0, "PASS"),
}
"""For each command its arguments, its exit code, and a word of its output. CI lets `play` and `test` run for real."""


def test_no_command_is_left_out():
    assert {*IN_THIS_PROCESS, "node"} == set(COMMANDS)


@pytest.mark.parametrize("command", IN_THIS_PROCESS)
def test_a_command_does_its_job(command):
    arguments, exit_code, word = IN_THIS_PROCESS[command]
    Path("ask.toml").write_text(SHORT_PAXOS)
    Path("lost.toml").write_text(LOST_WRITE)
    if arguments.partition(" ")[0] == "lost":
        run_chaosctl("run lost.toml --simulate", exit_code=1)
    assert word in run_chaosctl(f"{command} {arguments}", exit_code=exit_code)


@pytest.mark.processes
def test_a_pattern_passes_on_real_processes(on_processes):
    run = on_processes(SHORT_PAXOS)
    assert run.as_expected, run.why


@pytest.mark.thorough
@pytest.mark.processes
def test_node_answers_the_init_of_maelstrom():
    body = {"type": "init", "msg_id": 1, "node_id": "n1", "node_ids": ["n1"]}
    command = [sys.executable, "-m", "chaosctl", "node", "single"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as node:
        print(json.dumps({"src": "c0", "dest": "n1", "body": body}), file=node.stdin, flush=True)
        assert json.loads(node.stdout.readline())["body"]["type"] == "init_ok"
