"""A service gets its secrets, and the results do not. Each has "made-up" in it, so one search finds any leak."""

import os
import sys
from unittest.mock import patch

import pytest

from tests.logs import read_log
from tests.runner.credentials import CREDENTIAL, run_command

LEAKY_SERVICE = """
import json, os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

values = {}
requests = []

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        print(self.headers, sys.argv, os.environ["DB_PASSWORD"], file=sys.stderr)
        requests.append(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        credentials = [self.headers["X-Mine"], self.headers["Authorization"]]

        status = 200
        text = values.get(self.path, b"null")
        if credentials != [os.environ["MINE"], "Bearer made-up-1"]:
            status = 401
        elif len(requests) > 10 and len(requests) % 3 == 0:  # The first requests show that the service works.
            status = 500
            text = json.dumps(credentials).encode()
        elif body:
            values[self.path] = body

        self.send_response(status)
        self.end_headers()
        self.wfile.write(text)

    do_PUT = do_GET

HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""

EXPERIMENT = """
name = "secrets"
duration = "1s"
workload = { rate = 100, timeout = "10s" }
faults = [{ kind = "command", start = ["ls", "${MINE}"], at = "100ms", duration = "100ms" }]
[system]
nodes = 1
[system.service]
start = ["PYTHON", "service.py", "{port:80}", "--token", "made-up-2"]
ready = "http://{listen:80}/"
environment = { DB_PASSWORD = "made-up-3" }
headers = { X-Mine = "${MINE}", Authorization = "Bearer made-up-1" }
operations = { read = { get = "/{key}" }, write = { put = "/{key}", body = "{value}" } }
""".replace("PYTHON", sys.executable)


@pytest.mark.thorough
@pytest.mark.processes
@patch.dict(os.environ)  # Loading stores the secrets there.
def test_secrets_reach_the_service_but_not_the_results(tmp_path):
    (tmp_path / "service.py").write_text(LEAKY_SERVICE)
    (tmp_path / "secrets.toml").write_text(EXPERIMENT)
    assert "secrets.toml:5: the environment variable MINE is not set" in run_command("run", "secrets.toml")

    os.environ["MINE"] = CREDENTIAL
    assert "made-up" not in run_command("run", "secrets.toml")
    assert "made-up" not in run_command("report", "--html", "--junit", "junit.xml")

    paths = [path for path in (tmp_path / "results").rglob("*") if path.is_file()]
    for path in paths:
        assert b"made-up" not in read_log(path), path

    contents = {path.name: read_log(path).decode() for path in paths}
    assert '"type":"ok"' in contents["history.jsonl"], "the service did not accept the credentials"
    for name in ("stderr.log", "events.jsonl.gz", "experiment.toml", "report.html"):
        assert "${MINE}" in contents[name], name
    printed = [line for line in run_command("report", "--transcript").splitlines() if " printed " in line]
    assert float(printed[0].split()[0]) < 0 < float(printed[-1].split()[0]), "it printed before and after time 0"
    assert "X-Mine: ${MINE}" in "".join(printed)
