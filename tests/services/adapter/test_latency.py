"""The latency of a service leaves out chaosctl's own work, and nothing else.

Three writes are due at the same moment, and the server handles one at a time. All bounds are lower bounds from
arithmetic, so a slow machine cannot break them.
"""

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.calls import workload_calls
from chaosctl.runner.planning import load_plan
from chaosctl.support.units import NS_PER_MS

SERVER_MS = 20
"""How long both slow servers below take for one request."""

MAX_OVERHEAD_MS = 5
"""The way from a client to the server is chaosctl's own work, and is left out."""

SLOW_SERVER = """
import http.server, socketserver, sys, time

class Register(http.server.BaseHTTPRequestHandler):
    value = b""

    def do_GET(self):
        time.sleep(0.02)
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + Register.value)

    def do_PUT(self):
        Register.value = self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

http.server.HTTPServer.server_bind = socketserver.TCPServer.server_bind  # No reverse DNS lookup.
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Register).serve_forever()
"""

SLOW_SYSTEM_WITH_ONE_CLIENT = """
import time
from chaosctl import System

class Slow(System):
    ports = (80,)
    workloads = ("key-value",)
    max_clients = 1
    value = None

    def start(self): return [["sleep", "600"]]
    def connect(self): return object()
    def is_ready(self, client): return True
    def read(self, client, key): return self.value

    def write(self, client, key, value):
        time.sleep(0.02)
        self.value = value
"""

EXPERIMENT = """
name = "slow"
duration = "1s"
grace = "0s"
faults = []
[system]
nodes = 1
[system.service]
start = ["python3", "server.py", "{port:80}"]
ready = "http://{listen:80}/"
[system.service.operations]
read = { get = "/{key}" }
write = { put = "/{key}", body = "{value}" }
[workload]
timeout = "20s"
options = { keys = 1 }
script = [
    { at = "100ms", node = "n1", f = "write", value = [0, 1] },
    { at = "100ms", node = "n1", f = "write", value = [0, 2] },
    { at = "100ms", node = "n1", f = "write", value = [0, 3] },
]
"""

pytestmark = pytest.mark.processes


@pytest.fixture
def run_writes(tmp_path):
    """Return a function that runs EXPERIMENT with overrides, and returns its three calls."""

    def run(*overrides):
        (tmp_path / "server.py").write_text(SLOW_SERVER)
        (tmp_path / "slow.toml").write_text(EXPERIMENT)
        plan = load_plan(tmp_path / "slow.toml", seed=1, overrides=overrides, simulate=False)
        calls = workload_calls(run_one(plan, tmp_path, simulate=False).recording)
        assert {call.outcome for call in calls} == {"ok"}
        return calls

    return run


@pytest.mark.thorough
def test_the_time_of_the_server_counts_and_the_history_keeps_the_outer_times(run_writes):
    for call in run_writes():
        assert SERVER_MS * NS_PER_MS <= call.latency_ns < call.completed.time - call.due_ns


@pytest.mark.thorough
def test_the_wait_behind_earlier_requests_counts(run_writes):
    calls = run_writes("workload.clients=1", "workload.max_clients=1")
    for position, call in enumerate(calls, start=1):
        assert call.due_ns + call.latency_ns >= calls[0].due_ns + position * SERVER_MS * NS_PER_MS


@pytest.mark.conformance
def test_the_wait_for_a_connection_of_the_adapter_counts(run_writes, tmp_path):
    (tmp_path / "slow.py").write_text(SLOW_SYSTEM_WITH_ONE_CLIENT)
    first, _, last = run_writes('system.service={ kind = "slow.py" }')
    assert last.due_ns + last.latency_ns >= first.due_ns + (3 * SERVER_MS - MAX_OVERHEAD_MS) * NS_PER_MS


@pytest.mark.thorough
def test_a_delay_on_the_links_of_clients_counts(run_writes):
    delay_ms = 50
    delay = f'{{ kind = "delay", amount = "{delay_ms}ms", match = {{ message = "write" }}, at = "0s" }}'
    calls = run_writes(f"faults=[{delay}]")
    assert min(call.latency_ns for call in calls) >= (delay_ms + SERVER_MS) * NS_PER_MS


@pytest.mark.conformance
def test_the_wait_for_a_frozen_server_counts(run_writes):
    pause_ms = 800
    pause = f'{{ kind = "pause", target = "n1", at = "0s", duration = "{pause_ms}ms" }}'
    for call in run_writes(f"faults=[{pause}]"):
        assert call.due_ns + call.latency_ns >= (pause_ms - MAX_OVERHEAD_MS) * NS_PER_MS


@pytest.mark.conformance
def test_a_latency_that_the_file_asks_for_counts_in_both_directions(run_writes):
    one_way_ms = 30
    calls = run_writes(f"network.latency={one_way_ms}ms")
    assert min(call.latency_ns for call in calls) >= (one_way_ms + SERVER_MS + one_way_ms) * NS_PER_MS
