"""The clients of a user's service fail over, unless it is an application."""

import pytest

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.recording.calls import workload_calls
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of


def test_an_application_cannot_fail_over():
    application = """
    name = "shop"
    system.service = { start = ["true"], ready = "http://{listen:80}/", operations.order = { post = "/orders" } }
    workload.sticky = false
    expect.effects.order = { get = "/orders" }
    """
    with pytest.raises(BadInput, match=r"workload\.sticky: unknown key .* is for an application"):
        plan_of(application)


SHARED_FOLDER_STORE = """
import os, sys, threading, time, uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

address, name = sys.argv[1:]

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        file = Path("key" + self.path.strip("/"))
        self.answer(200, file.read_bytes()) if file.exists() else self.answer(404, b"")

    def do_PUT(self):
        draft = Path(uuid.uuid4().hex)
        draft.write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        draft.rename("key" + self.path.strip("/"))
        self.answer(200, b"")

    def answer(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

host, port = address.split(":")
ThreadingHTTPServer.request_queue_size = 128
while True:
    with ThreadingHTTPServer((host, int(port)), Handler) as server:
        server.timeout = 0.02
        while not os.path.exists(f"{name}-closed"):
            server.handle_request()
    while os.path.exists(f"{name}-closed"):
        time.sleep(0.02)
"""
"""Replicas that share their files. One stops listening, but goes on running, while a file says so."""

SERVICE = """
name = "replicas"
duration = "4s"
grace = "1s"
workload = { rate = 15, timeout = "5s" }
[system]
nodes = 3
[system.service]
start = ["python3", "store.py", "{listen:80}", "{name}"]
ready = "http://{listen:80}"
operations.read = { get = "/{key}", missing = 404 }
operations.write = { put = "/{key}", body = "{value}" }
"""


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(
    "fault",
    ['kind = "crash", target = "n2"', 'kind = "command", start = ["touch", "n2-closed"], end = ["rm", "n2-closed"]'],
    ids=["crash", "closed port"],
)
def test_clients_of_a_service_use_another_replica(on_processes, tmp_path, fault):
    (tmp_path / "store.py").write_text(SHARED_FOLDER_STORE)
    schedule = f'faults=[{{ {fault}, at = "500ms", duration = "3s" }}]'
    run = on_processes(SERVICE, overrides=[f'system.service.folder="{tmp_path}"', schedule])
    recording = run.finished.recording
    [period] = Phases.of(recording).faults
    moved = [call for call in workload_calls(recording) if call.invoked.node != call.home]

    assert not run.violated
    assert any(call.home == "n2" and call.has_result and call.due_ns < period.end_ns for call in moved)
