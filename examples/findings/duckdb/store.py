"""A table of DuckDB with an index, behind HTTP. The newest row of a key has its value. SIGTERM closes the database."""

import os
import signal
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer

import duckdb

port, data = sys.argv[1:]
is_new = not os.path.exists(f"{data}/store.db")
database = duckdb.connect(f"{data}/store.db", config={"threads": 1})
if is_new:
    database.execute("CREATE TABLE items (key TEXT, value BLOB); CREATE INDEX by_key ON items (key); CHECKPOINT")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/":
            self.answer(200)
        elif rows := database.execute("SELECT rowid, value FROM items WHERE key = ?", [self.path]).fetchall():
            self.answer(200, max(rows)[1])
        else:
            self.answer(404)

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        database.execute("INSERT INTO items VALUES (?, ?)", [self.path, value])
        self.answer(200)

    def answer(self, status, body=b""):
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(HTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


HTTPServer.request_queue_size = 64
server = Server(("127.0.0.1", int(port)), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever(poll_interval=0.05)
database.close()
