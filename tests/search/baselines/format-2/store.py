"""A key-value store over HTTP with one file for each key. Usage: store.py HOST:PORT FOLDER."""

import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

HOST, PORT = sys.argv[1].split(":")
FOLDER = Path(sys.argv[2])


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        file = FOLDER / self.path.lstrip("/")
        if self.path == "/health":
            self.respond(200)
        elif file.exists():
            self.respond(200, file.read_bytes())
        else:
            self.respond(404)

    def do_PUT(self):
        draft = FOLDER / "draft"
        draft.write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        os.replace(draft, FOLDER / self.path.lstrip("/"))
        self.respond(200)

    def respond(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


HTTPServer((HOST, int(PORT)), Handler).serve_forever()
