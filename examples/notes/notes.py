#!/usr/bin/env python3
"""A small service for notes with an ordinary bug: POST and GET /notes, and GET, PUT and DELETE /notes/ID.

It keeps the notes in memory, appends each change to a log, and replays that log when it starts. This is the bug: a
DELETE changes only the memory. Every test passes until the service restarts, and the deleted notes come back.
With --log-deletes, they stay deleted.
"""

import argparse
import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

NOT_FOUND = 404, {"error": "no such note"}


class Notes:
    """Each public method returns the status and the body of a response."""

    def __init__(self, file, *, logs_deletes):
        self.logs_deletes = logs_deletes
        self.texts = {}  # By ID.
        self.ids = {}  # By the Idempotency-Key of their POST, so that a retry creates no second note.
        self.last_id = 0
        self.log = file.open("a", buffering=1)
        *lines, torn = file.read_bytes().split(b"\n")
        if torn:  # A power cut has left a torn line, which was never acknowledged.
            self.log.truncate(file.stat().st_size - len(torn))
        for line in lines:
            self._apply(json.loads(line))

    def create(self, text, key):
        if key in self.ids:
            return 200, {"id": self.ids[key]}
        self._save({"id": self.last_id + 1, "text": text, "key": key})
        return 201, {"id": self.last_id}

    def read(self, note_id):
        return (200, {"id": note_id, "text": self.texts[note_id]}) if note_id in self.texts else NOT_FOUND

    def update(self, note_id, text):
        if note_id not in self.texts:
            return NOT_FOUND
        self._save({"id": note_id, "text": text})
        return 200, {}

    def delete(self, note_id):
        if note_id not in self.texts:
            return NOT_FOUND
        if self.logs_deletes:
            self._save({"id": note_id, "deleted": True})
        else:
            del self.texts[note_id]  # BUG: the log still has the note.
        return 200, {}

    def list(self):
        return 200, {"items": [{"id": note_id, "text": text} for note_id, text in self.texts.items()]}

    def _save(self, change):
        self.log.write(json.dumps(change) + "\n")
        os.fsync(self.log.fileno())
        self._apply(change)

    def _apply(self, change):
        if change.get("deleted"):
            del self.texts[change["id"]]
            return
        self.texts[change["id"]] = change["text"]
        self.last_id = max(self.last_id, change["id"])
        if change.get("key"):
            self.ids[change["key"]] = change["id"]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1

    def handle_request(self):
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with self.server.lock:
            status, document = self.route(json.loads(content) if content else {})
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_DELETE = handle_request  # noqa: N815 - the names that http.server looks for.

    def route(self, body):
        notes = self.server.notes
        if self.path == "/health":
            return 200, {}
        if self.path == "/notes":
            is_new = self.command == "POST"
            return notes.create(body["text"], self.headers["Idempotency-Key"]) if is_new else notes.list()
        number = self.path.removeprefix("/notes/")
        if not number.isdecimal():
            return 404, {"error": "no such path"}
        if self.command == "PUT":
            return notes.update(int(number), body["text"])
        return notes.delete(int(number)) if self.command == "DELETE" else notes.read(int(number))

    def log_message(self, *_): ...


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--listen", required=True)
    parser.add_argument("--data", required=True, type=Path)
    parser.add_argument("--log-deletes", action="store_true")
    options = parser.parse_args()
    host, port = options.listen.split(":")
    server = Server((host, int(port)), Handler)
    server.lock = threading.Lock()
    server.notes = Notes(options.data / "log.jsonl", logs_deletes=options.log_deletes)
    server.serve_forever()
