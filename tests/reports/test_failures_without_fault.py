"""Requests that a ready service fails before any fault are told, even if no metric counts them."""

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.details.failed_requests import failures_without_fault
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.runner.planning import load_plan
from tests.analysis.metrics.run_builder import RunBuilder

STORE = """
import http.server, sys
rows, errors = {}, [IndexError("no room")]

class Handler(http.server.BaseHTTPRequestHandler):
    def respond(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.respond(200 if self.path in rows else 404, rows.get(self.path, b""))

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        if errors:
            raise errors.pop()
        rows[self.path] = value
        self.respond(200)

host, port = sys.argv[1].split(":")
http.server.ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
"""

EXPERIMENT = """
duration = "200ms"
grace = "100ms"
faults = []
workload.timeout = "10s"
system.nodes = 1

[system.service]
start = ["python3", "store.py", "{listen:8080}"]
ready = "http://{listen:8080}"
operations.read = { get = "/{key}", missing = 404 }
operations.write = { put = "/{key}", body = "{value}" }
"""


@pytest.mark.parametrize(
    ("at_ms", "outcome", "fields", "count"),
    [
        (0, "info:indeterminate", {"waited": 10**9}, 1),  # The preflight.
        (500, "fail:temporarily-unavailable", {"status": 500}, 1),
        (500, "fail:temporarily-unavailable", {}, 0),  # A follower declines.
        (500, "fail:precondition-failed", {"refused": True}, 0),
        (995, "info:timeout", {}, 0),  # The fault began while it was in flight.
    ],
)
def test_only_a_failure_before_the_first_fault_counts(at_ms, outcome, fields, count):
    run = RunBuilder(2, pattern="", subject_kind="service").fault(1000, 2000, targets=["n1"])
    assert len(failures_without_fault(run.call(at_ms, 10, outcome, **fields).recording)) == count


@pytest.mark.conformance
def test_an_exception_in_the_preflight_is_on_the_screen(tmp_path):
    (tmp_path / "store.py").write_text(STORE)
    (tmp_path / "store.toml").write_text(EXPERIMENT)
    finished = run_one(
        load_plan(tmp_path / "store.toml", seed=1, overrides=[], simulate=False), tmp_path, simulate=False
    )
    assert "IndexError: no room" in screen_of(read_run(finished.folder)).main_notes[0].text
