"""A correct service with records, until a restart gives it the habit that its last argument names: PORT DATA HABIT.

long-ids      each new ID has a million characters
large-list    a list also has 17 MiB of other fields
many-values   a list also has 2 MiB of values that no client has written
broken-list   each list gets a 500
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from socketserver import TCPServer

MIB = 2**20

port, data, habit_after_restart = sys.argv[1:]
log = Path(data, "log")
habit = habit_after_restart if log.exists() else ""
log.touch()
texts = dict(map(json.loads, log.read_text().splitlines()))


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        text = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"]
        key = f"k{len(texts)}".ljust(1_000_000 if habit == "long-ids" else 0, "x")
        with log.open("a") as file:
            file.write(json.dumps([key, text]) + "\n")
        texts[key] = text
        self.respond(201, {"id": key})

    def do_GET(self):
        key = self.path.removeprefix("/notes/")
        if self.path != "/notes":
            self.respond(200 if key in texts else 404, {"text": texts.get(key)})
            return
        others = ["x" * 1024] * 2048 if habit == "many-values" else []
        document = {"items": [*texts.values(), *others], "banner": "x" * 17 * MIB if habit == "large-list" else ""}
        self.respond(500 if habit == "broken-list" else 200, document)

    def respond(self, status, document):
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Server(HTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which is slow on some Macs.
    request_queue_size = 128


Server(("127.0.0.1", int(port)), Handler).serve_forever()
