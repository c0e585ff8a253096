"""A program and its experiment, for the tests of the guard."""

import json
import sys
from pathlib import Path

PROGRAM = """
import os, socket, subprocess, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer

def write(address):
    connection = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.getaddrinfo(*address)[0][0])
    connection.connect(address)
    connection.sendall(b"INCR orders")
    return connection

def act(moment):
    if moment == os.environ["MOMENT"]:
        exec(open("action.py").read(), globals())

class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        if os.environ["MOMENT"] == "child":
            subprocess.run([sys.executable, __file__, "child"], env={"MOMENT": "child"}, start_new_session=True)
        with open("orders", "a") as orders:
            print(self.path[1:], file=orders)
        self.do_GET()

act(sys.argv[1])
if sys.argv[1] == "start":
    HTTPServer(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
"""

EXPERIMENT = """name = "real"
duration = "200ms"
grace = "0s"
settle = "0s"
faults = []
workload = { rate = 10, timeout = "30s" }
expect.effects.order.command = ["cat", "orders"]
expect.pending.nothing.command = ["echo", "0"]
[system.services]
migration = { start = [PYTHON, "app.py", "migration"], once = true }
seed = { start = [PYTHON, "app.py", "seed"], once = true, after = "api" }
[system.services.api]
start = [PYTHON, "app.py", "start", "{port:80}"]
ready = "http://{listen:80}/"
operations.order = { post = "/{id}" }
""".replace("PYTHON", json.dumps(sys.executable))


def write_files(action):
    for name, text in {"orders": "", "app.py": PROGRAM, "action.py": action, "real.toml": EXPERIMENT}.items():
        Path(name).write_text(text)
