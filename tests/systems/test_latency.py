"""The latency of a service leaves out chaosctl's own work, and nothing else.

All bounds are lower bounds from arithmetic, so a slow machine cannot break them.
"""

import pytest

from chaosctl.cli.plans import load_plan, run_one
from chaosctl.history.calls import load_of

MS = 1_000_000

SERVER = """
import http.server, sys, time

class Register(http.server.BaseHTTPRequestHandler):
    value = b""

    def do_GET(self):
        time.sleep(0.02)
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + Register.value)

    def do_PUT(self):
        Register.value = self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Register).serve_forever()
"""

ONE_CONNECTION = """
import time
from chaosctl.systems.system import System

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

SERVICE = """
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
def calls_with(tmp_path):
    """Run against a server that takes 20 ms for one request after the other, and return the calls of the load."""

    def run(*overrides):
        (tmp_path / "server.py").write_text(SERVER)
        (tmp_path / "slow.toml").write_text(SERVICE)
        plan = load_plan(tmp_path / "slow.toml", seed=1, overrides=overrides, simulate=False)
        calls = load_of(run_one(plan, tmp_path, simulate=False).recording)
        assert {call.outcome for call in calls} == {"ok"}
        return calls

    return run


def test_the_time_of_the_server_counts_and_the_history_keeps_the_outer_times(calls_with):
    for call in calls_with():
        assert 20 * MS <= call.latency_ns < call.completed.time - call.due_ns


def test_the_wait_behind_earlier_requests_counts(calls_with):
    calls = calls_with("workload.clients=1", "workload.max_clients=1")
    for position, call in enumerate(calls, start=1):
        assert call.due_ns + call.latency_ns >= calls[0].due_ns + position * 20 * MS


@pytest.mark.conformance
def test_the_wait_for_a_connection_of_the_adapter_counts(calls_with, tmp_path):
    (tmp_path / "slow.py").write_text(ONE_CONNECTION)
    first, _, last = calls_with('system.service={ kind = "slow.py" }')
    assert last.due_ns + last.latency_ns >= first.due_ns + (3 * 20 - 5) * MS


def test_a_delay_on_the_links_of_clients_counts(calls_with):
    calls = calls_with('faults=[{ kind = "delay", amount = "50ms", match = { message = "write" }, at = "0s" }]')
    assert min(call.latency_ns for call in calls) >= (20 + 50) * MS


@pytest.mark.conformance
def test_the_wait_for_a_frozen_server_counts(calls_with):
    for call in calls_with('faults=[{ kind = "pause", target = "n1", at = "0s", duration = "800ms" }]'):
        assert call.due_ns + call.latency_ns >= (800 - 5) * MS  # The way to the server is overhead: at most 5 ms.


@pytest.mark.conformance
def test_a_latency_that_the_file_asks_for_counts_in_both_directions(calls_with):
    assert min(call.latency_ns for call in calls_with("network.latency=30ms")) >= (30 + 20 + 30) * MS
