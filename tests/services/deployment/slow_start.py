"""A set in a file, which is unusable for a while after each restart.

Arguments: the port, the data directory, how the service is unusable, and for how many seconds.

    closed    It does not listen yet.
    busy      It is ready, and rejects every operation.
    no-adds   It rejects only the adds.
"""

import json
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

port, data, mode, seconds = sys.argv[1:]
log = Path(data, "log")
usable_at = time.monotonic() + (float(seconds) if log.exists() else 0)
log.touch()


class Handler(BaseHTTPRequestHandler):
    def respond(self, status, value=None):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path == "/items" and mode == "busy" and time.monotonic() < usable_at:
            self.respond(503)
        else:
            self.respond(200, list(map(int, log.read_text().split())))

    def do_POST(self):
        element = int(self.rfile.read(int(self.headers["Content-Length"])))
        if time.monotonic() < usable_at:
            self.respond(503)
            return
        with log.open("a") as file:
            file.write(f"{element}\n")
        self.respond(201)

    def log_message(self, *_args):
        pass


if mode == "closed":
    time.sleep(max(0, usable_at - time.monotonic()))
ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
