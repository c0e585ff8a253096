"""A built-in node as a standalone process that speaks Maelstrom's protocol on stdin and stdout.

Keyword arguments of `start_node` are the node's settings. No pattern has the message type "unknown", so the
node answers it with an error.
"""

import json
import os
import select
import signal
import subprocess
import sys
import threading
import time

import pytest

from tests.conftest import HANG_TIMEOUT_S

pytestmark = pytest.mark.processes


INIT = {"type": "init", "msg_id": 1, "node_id": "n1", "node_ids": ["n1"]}
READ_BYTES = 1 << 16


class NodeProcess:
    """`python -m chaosctl.runner.runtimes PATTERN` on two pipes."""

    def __init__(self, pattern="paxos", python_options=(), **settings):
        environment = dict(os.environ)
        if settings:
            environment["CHAOSCTL_NODE"] = json.dumps({"events": True, **settings})
        command = [sys.executable, *python_options, "-m", "chaosctl.runner.runtimes", pattern]
        pipe = subprocess.PIPE
        self.popen = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, env=environment)
        self.unread_bodies = []
        self._partial_line = b""

    def send(self, *bodies, src="c1"):
        lines = [json.dumps({"src": src, "dest": "n1", "body": body}) for body in bodies]
        self.popen.stdin.write(("\n".join(lines) + "\n").encode())
        self.popen.stdin.flush()

    def initialize(self):
        """Send init, and wait for the answer."""
        self.send(INIT)
        self.wait_for("init_ok")

    def wait_for(self, kind):
        """Read until a body of this type comes, and return it."""
        deadline = time.monotonic() + HANG_TIMEOUT_S
        while (remaining_s := deadline - time.monotonic()) > 0:
            for body in self.unread_bodies:
                if body["type"] == kind:
                    self.unread_bodies.remove(body)
                    return body
            if select.select([self.popen.stdout], [], [], remaining_s)[0]:
                chunk = os.read(self.popen.stdout.fileno(), READ_BYTES)
                assert chunk, f"the node ended: {self.popen.stderr.read().decode()}"
                *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
                self.unread_bodies += [json.loads(line)["body"] for line in lines]
        raise AssertionError(f"no {kind} came")

    def close(self):
        """Close its stdin and return (exit status, the rest of stdout, stderr)."""
        stdout, stderr = self.popen.communicate(timeout=HANG_TIMEOUT_S)
        return self.popen.returncode, stdout.decode(), stderr.decode()


@pytest.fixture
def start_node():
    """Return a function that starts a `NodeProcess`. All are killed after the test."""
    nodes = []

    def start(*arguments, **settings):
        nodes.append(NodeProcess(*arguments, **settings))
        return nodes[-1]

    yield start
    for node in nodes:
        if node.popen.poll() is None:
            node.popen.kill()
        node.popen.communicate()


@pytest.mark.thorough
def test_node_runs_without_settings_and_emits_no_events(start_node):
    node = start_node()
    node.send(INIT)
    assert node.wait_for("init_ok")["in_reply_to"] == 1
    node.send({"type": "propose", "msg_id": 2, "value": "x"})
    prepare = node.wait_for("prepare")
    assert prepare["msg_id"]
    assert not [body for body in node.unread_bodies if body["type"] == "event"]


@pytest.mark.thorough
def test_node_reads_several_lines_in_one_read(start_node):
    node = start_node()
    node.send(INIT, {"type": "unknown", "msg_id": 2}, {"type": "unknown", "msg_id": 3})
    assert [node.wait_for("error")["in_reply_to"] for _ in range(2)] == [2, 3]


@pytest.mark.thorough
def test_node_exits_when_stdin_closes(start_node):
    node = start_node()
    node.initialize()

    assert node.close() == (0, "", "")


@pytest.mark.thorough
def test_node_does_not_import_the_cli(start_node):
    node = start_node(python_options=("-X", "importtime"))
    node.initialize()

    _, _, imported = node.close()
    assert "trio" in imported
    for package in ("typer", "rich", "pydantic", "chaosctl.cli", "chaosctl.experiment"):
        assert f" {package}\n" not in imported


@pytest.mark.thorough
def test_synced_state_survives_a_kill(start_node, tmp_path):
    settings = {"pattern": "paxos", "directory": str(tmp_path)}
    node = start_node(**settings, incarnation=0)
    node.initialize()

    node.send({"type": "prepare", "msg_id": 2, "ballot": [7, "n9"]}, src="n9")
    node.wait_for("synced")
    node.popen.kill()

    restarted = start_node(**settings, incarnation=1)
    restarted.initialize()
    restarted.send({"type": "prepare", "msg_id": 3, "ballot": [3, "n9"]}, src="n9")
    assert restarted.wait_for("nack")["promised"] == [7, "n9"]


@pytest.mark.thorough
def test_node_reports_an_armed_point_and_then_crashes(start_node, tmp_path):
    node = start_node(
        directory=str(tmp_path), armed=[{"name": "acceptor.reply.promise:pre", "nth": 1, "action": "crash"}]
    )
    node.initialize()

    node.send({"type": "prepare", "msg_id": 2, "ballot": [7, "n9"]}, src="n9")
    assert node.wait_for("point_reached")["point"] == "acceptor.reply.promise:pre"
    status, rest, stderr = node.close()
    assert (status, rest) == (-signal.SIGKILL, "")
    assert "acceptor.reply.promise:pre" in stderr


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("pattern", "settings", "message"),
    [
        ("paxoss", {}, 'unknown pattern "paxoss"'),
        ("paxos", {"broken": "nothing"}, 'no broken variant "nothing"'),
        ("paxos", {"incarnation": "first"}, "CHAOSCTL_NODE"),
        ("paxos", {"options": {"retyr": 1}}, "retyr"),
    ],
)
def test_invalid_settings_exit_2_with_a_message(start_node, pattern, settings, message):
    node = start_node(pattern, **settings)
    node.send(INIT)
    status, _, stderr = node.close()
    assert status == 2
    assert message in stderr
    assert "Traceback" not in stderr


@pytest.mark.thorough
def test_node_blocks_on_unread_output_and_loses_no_line(start_node):
    node = start_node()
    node.initialize()

    bodies = [{"type": "unknown" + "x" * 1000, "msg_id": number} for number in range(3000)]
    writer = threading.Thread(target=node.send, args=bodies)  # 3 MB: more than the pipes and the buffer take.
    writer.start()
    writer.join(timeout=0.5)
    assert writer.is_alive(), "the node kept reading although its output was full"
    answers = [node.wait_for("error")["in_reply_to"] for _ in bodies]
    writer.join()
    assert answers == [body["msg_id"] for body in bodies]
