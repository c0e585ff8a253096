"""Usage: compacting_store.py ADDRESS VERSION. A key-value store in memory, with an administrator's requests.

POST /compact rebuilds the store, and takes writes meanwhile. The version "lossy" then drops those writes.
"""

import os
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

address, version = sys.argv[1:]
values = {"/": b"0"}


class Handler(BaseHTTPRequestHandler):
    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.answer(*((200, values[self.path]) if self.path in values else (404,)))

    def do_PUT(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        written.append(self.path)
        self.answer(200)

    def do_POST(self):
        if self.path == "/compact":
            copy, count = dict(values), len(written)
            while len(written) < count + 12:  # However slow the machine is, writes meet the compaction.
                time.sleep(0.01)
            if version == "lossy":
                values.clear()
                values.update(copy)
        elif self.path == "/hang":
            time.sleep(600)
        elif self.path == "/exit":
            os._exit(1)
        self.answer(*((500, b"the disk is on fire") if self.path == "/fail" else (200,)))

    def log_message(self, *_):
        pass


def note(what):
    with Path("notes").open("a") as notes:
        notes.write(f"{what}\n")


written = []
signal.signal(signal.SIGHUP, lambda *_: note("reloaded"))
signal.signal(signal.SIGTERM, lambda *_: note("asked to stop"))
note(version)
host, port = address.split(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
