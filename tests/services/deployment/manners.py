"""A durable store and lock on one node, with unusual manners in HTTP: manners.py PORT DATA MANNER [forgetful].

Every manner is correct. If it is `forgetful`, it has a bug: it acknowledges each fifth write without doing it.
"""

import json
import os
import secrets
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from pathlib import Path

port, folder, manner, *bug = sys.argv[1:]
log_path = Path(folder, "log")
log_path.touch()
values = dict(json.loads(line) for line in log_path.read_text().splitlines(keepends=True) if line.endswith("\n"))
log = log_path.open("a")
lock = threading.Lock()
write_numbers = count(len(values))

FIRST_ODD_WRITE = 10
"""Until then, the preflight may be running."""


def store(key, value):
    """Return whether the response must report an error, although the value is stored."""
    number = next(write_numbers)
    is_odd = number >= FIRST_ODD_WRITE and number % 5 == 0
    if not (bug and is_odd):
        log.write(json.dumps([key, value]) + "\n")
        log.flush()
        os.fsync(log.fileno())
        values[key] = value
    return is_odd and not bug


class Handler(BaseHTTPRequestHandler):
    def respond(self, status, document=None, **headers):
        body = b"" if document is None else json.dumps(document).encode()
        self.send_response(status)
        if manner != "no-length":
            self.send_header("Content-Length", str(len(body)))
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        for byte in body:
            time.sleep(0.1 / len(body) if manner == "no-length" else 0)
            self.wfile.write(bytes([byte]))

    def do_GET(self):
        with lock:
            value = values.get(self.path)
        self.respond(404 if value is None and self.path != "/" else 200, value)

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/login":
            token = f"made-up/{secrets.token_hex(8)}"
            print("issued", token, flush=True)
            time.sleep(0.2)
            return self.respond(200, {"token": token})
        print(json.dumps(dict(self.headers)).replace("/", "\\/"), flush=True)
        if manner == "logged-out":
            return self.respond(303, Location="/login")
        with lock:
            is_refused = "from" in request and values.get(self.path) != request["from"]
            is_error = not is_refused and store(self.path, request.get("to"))
        if manner == "form":
            return self.respond(409) if is_refused else self.respond(303, Location="/error" if is_error else self.path)
        if is_refused:  # As etcd's gateway does, it omits a field that is false.
            return self.respond(200, {"revision": len(values)})
        return self.respond(200, {"error": "timeout"} if is_error else {"revision": len(values), "succeeded": True})

    def log_message(self, *_):
        pass


ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
