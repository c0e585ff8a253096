"""No program writes silently to a server outside the experiment. The "real server" is a socket of the test."""

import json
import re
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from chaosctl.cli.running import run_one
from chaosctl.reports.details.limits import untested_notes
from chaosctl.runner.planning import load_plan
from chaosctl.services.adapter.guard import UNGUARDED
from chaosctl.services.process.call_filter import can_filter
from chaosctl.support import progress
from chaosctl.support.errors import BadInput
from tests.services.adapter.guarded_program import write_files

pytestmark = pytest.mark.processes
needs_filter = pytest.mark.skipif(not can_filter(), reason="this machine cannot hold a connection back")


HARMLESS_CONNECTIONS = """
own = socket.create_server(("127.0.0.1", 0))
named = socket.create_server("own.socket", family=socket.AF_UNIX)
os.link("own.socket", "linked.socket")
kept = [write(address) for address in (own.getsockname(), "own.socket", "linked.socket")]
socket.create_server("stale.socket", family=socket.AF_UNIX).close()
assert all(socket.socket(socket.AF_UNIX).connect_ex(name) for name in ("stale.socket", "missing.socket"))
assert socket.socket().connect_ex(("127.0.0.1", 1))
socket.socket(type=socket.SOCK_DGRAM).connect_ex(("203.0.113.1", 80))
"""


def notes_of_run(moment, action, *overrides):
    write_files(action)
    overrides = (f"system.environment.MOMENT={moment}", *overrides)
    plan = load_plan(Path("real.toml").absolute(), seed=1, overrides=overrides, simulate=False)
    return "\n".join(untested_notes(run_one(plan, Path.cwd() / "results", simulate=False).recording))


def received(server):
    server.setblocking(False)
    data = b""
    with suppress(BlockingIOError):
        while True:
            with server.accept()[0] as connection:
                data += connection.recv(99)
    return data


@pytest.fixture
def server():
    with socket.create_server(("", 0)) as listener:
        yield listener


@pytest.mark.thorough
@needs_filter
@pytest.mark.parametrize(
    ("moment", "host"),
    [
        ("child", "127.0.0.1"),
        pytest.param("migration", "127.0.0.2", marks=pytest.mark.thorough),
        pytest.param("seed", "::ffff:127.0.0.1", marks=pytest.mark.thorough),
        pytest.param("start", "203.0.113.1", marks=pytest.mark.thorough),
    ],
)
def test_a_short_connection_stops_the_run_before_its_first_byte(server, moment, host):
    port = server.getsockname()[1]
    with pytest.raises(BadInput, match=rf"api tried to reach \S+:{port},"):
        notes_of_run(moment, f"write({host, port}).close()")
    assert received(server) == b""


@needs_filter
@pytest.mark.conformance
def test_a_unix_socket_is_reached_only_after_following_the_advice():
    with socket.create_server("real.socket", family=socket.AF_UNIX) as server:
        with pytest.raises(BadInput) as stop:
            notes_of_run("start", "write('real.socket')")
        assert received(server) == b""

        allowed = re.search(r"allow = (.*)\.", str(stop.value))[1]
        assert "real.socket, which" in notes_of_run("start", "write('real.socket')", f"system.allow={allowed}")
        assert received(server) == b"INCR orders"


@pytest.mark.thorough
def test_a_lasting_connection_stops_the_run_on_any_machine(server):
    port = server.getsockname()[1]
    with pytest.raises(BadInput, match=f"127.0.0.1:{port}, outside the experiment"):
        notes_of_run("start", f"kept = write(('127.0.0.1', {port})); time.sleep(600)")


def output_with_scenario(action, *settings):
    """Run in another process, because the sockets of the runner belong to the experiment."""
    write_files(f"{action}\nimport urllib.request; urllib.request.urlopen(os.environ['BASE_URL'])")
    scenario = json.dumps(["env", "MOMENT=scenario", sys.executable, "app.py", "scenario"])
    settings = ("system.environment.MOMENT=never", f"workload.scenario={scenario}", *settings)
    command = [sys.executable, "-m", "chaosctl", "run", "--all", "real.toml"]
    command += [f"--set={each}" for each in settings]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    return " ".join((run.stdout + run.stderr).split())


@needs_filter
@pytest.mark.conformance
def test_a_scenario_reaches_a_real_server_only_after_following_the_advice(server):
    action = f"write(('127.0.0.1', {server.getsockname()[1]})).close()"
    output = output_with_scenario(action)
    assert "workload.scenario fails" in output
    assert received(server) == b""

    allowed = re.search(r"allow = (\S+)\.", output)[1]
    assert "which system.allow permits" in output_with_scenario(action, f"system.allow={allowed}")
    assert received(server).startswith(b"INCR orders")


@needs_filter
@pytest.mark.conformance
def test_a_scenario_may_ignore_a_refusal_and_reach_its_own_server(server):
    port = server.getsockname()[1]
    output = output_with_scenario(f"""
assert socket.socket().connect_ex(("127.0.0.1", {port}))
own = socket.create_server(("127.0.0.1", 0))
address = own.getsockname()
subprocess.run(["sh", "-c", "sleep 300 &"], pass_fds=[own.fileno()])  # An orphan has the socket now.
own.close()
write(address)
""")

    assert "Traceback" not in output
    assert re.findall(r"tried to reach (\S+),", output) == [f"127.0.0.1:{port}"]


@pytest.mark.conformance
def test_other_connections_stop_nothing_and_only_an_unguarded_run_warns(server, capsys):
    progress.warn.cache_clear()
    with socket.create_connection(("127.0.0.1", server.getsockname()[1])):
        notes = notes_of_run("start", HARMLESS_CONNECTIONS)

    assert "is connected" not in notes
    assert [UNGUARDED.template in text for text in (capsys.readouterr().err, notes)] == [not can_filter()] * 2
