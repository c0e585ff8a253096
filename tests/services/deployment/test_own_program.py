"""A team's program runs as it is written, and as it would on a server. Errors about it say what to correct."""

import json
import re

import pytest

from chaosctl.cli.running import run_one
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import BadInput, RunError

STORE = """
import json, os, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

values = {}

class Handler(BaseHTTPRequestHandler):
    def answer(self, status, document=None):
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.answer(200, os.environ["NODE"] if self.path == "/" else values.get(self.path))

    def do_PUT(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if not all(isinstance(value, str) for value in body.values()):
            self.answer(422, "expected a string")
        elif "old" in body and body["old"] != values.get(self.path):
            self.answer(409)
        else:
            values[self.path] = body["value"]
            self.answer(200)

    def log_message(self, *_):
        pass

ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""
"""A key-value store on one node, which takes only texts."""

pytestmark = pytest.mark.processes


@pytest.fixture
def run(tmp_path):
    """Return a function that runs STORE with these keys of its service. It first runs the code in `prologue`."""

    def run_store(keys, *, prologue="", nodes=1, start='["python3", "store.py"]'):
        (tmp_path / "store.py").write_text(prologue + STORE)
        file = tmp_path / "store.toml"
        file.write_text(
            f"""duration = "500ms"
faults = []
workload.timeout = "20s"
system.nodes = {nodes}
[system.service]
start = {start}
ready = "http://{{listen:8080}}/"
environment.PORT = "{{port:8080}}"
environment.NODE = "{{name}}"
{keys}
"""
        )
        return run_one(load_plan(file, seed=1, overrides=[], simulate=False), tmp_path / "results", simulate=False)

    return run_store


LEADER = 'leader = { get = "/", success = "n1" }'


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("start", "arguments"),
    [
        ('["python3", "store.py", { n1 = "150", n2 = "{name}" }]', {"primary": ["150"], "backup": ["n2"]}),
        (
            '{ n1 = ["python3", "store.py"], n2 = ["python3", "store.py", "--follow", "{number}"] }',
            {"primary": [], "backup": ["--follow", "2"]},
        ),
    ],
    ids=["one argument", "whole command"],
)
def test_each_node_gets_its_own_arguments_and_environment(run, tmp_path, start, arguments):
    prologue = "import json, os, sys; open(os.environ['ROLE'], 'w').write(json.dumps(sys.argv[1:]))"
    run(f'{LEADER}\nenvironment.ROLE = {{ n1 = "primary", n2 = "backup" }}', prologue=prologue, nodes=2, start=start)
    assert {role: json.loads((tmp_path / role).read_text()) for role in arguments} == arguments


STOP_A_DAEMON = """
import os, subprocess, time
daemon = int(subprocess.check_output("sleep 600 >/dev/null 2>&1 & echo $!", shell=True))
os.kill(daemon, 15)
while os.path.exists(f"/proc/{daemon}"):
    time.sleep(0.05)
"""
"""Patroni waits in this way for PostgreSQL when it steps down."""


@pytest.mark.thorough
def test_a_daemon_that_has_ended_leaves_no_zombie(run):
    assert run(LEADER, prologue=STOP_A_DAEMON).verdict.verdict == "pass"


@pytest.mark.thorough
def test_a_program_keeps_its_exit_status_while_orphans_end(run):
    with pytest.raises(RunError, match="exit status 7"):
        run(LEADER, prologue=f"{STOP_A_DAEMON}os._exit(7)")


def operations(value="{value|text}", old="{from|text}"):
    return f"""
operations.read = {{ get = "/kv/{{key}}" }}
operations.write = {{ put = "/kv/{{key}}", body = {{ value = "{value}" }} }}
operations.cas = {{ put = "/kv/{{key}}", body = {{ old = "{old}", value = "{{to|text}}" }} }}
"""


@pytest.mark.conformance
def test_a_store_of_texts_passes(run):
    finished = run(operations())
    assert finished.verdict.checks["linearizable"].result == "pass"
    assert {row.f for row in finished.recording.operations if row.type == "ok"} == {"read", "write", "cas"}


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("keys", "operation", "field", "advice"),
    [(operations(value="{value}"), "write", "value", "value"), (operations(old="{from}"), "cas", "old", "from")],
    ids=["write", "cas"],
)
def test_a_rejected_number_is_shown_with_the_answer_and_the_remedy(run, keys, operation, field, advice):
    sent = rf"""operations.{operation}: PUT /kv/\d+ '{{"{field}": \d+.*}}'"""
    with pytest.raises(RunError, match=rf'{sent}: status 422 .*expected a string.* write "{{{advice}\|text}}"'):
        run(keys)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("start", "error"),
    [('["python3", "-m", "app"]', RunError), ('["python3", "app.py"]', BadInput), ('["./app"]', BadInput)],
    ids=["exits", "no script", "no program"],
)
def test_a_program_that_does_not_start_names_its_folder_and_the_key(run, tmp_path, start, error):
    with pytest.raises(
        error, match=re.escape(f"directory {tmp_path}. If it needs another one, set system.service.folder")
    ):
        run(LEADER, start=start)
