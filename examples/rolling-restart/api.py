"""A stateless API: all its copies share one SQLite file. With --drain, it finishes its requests after SIGTERM."""

import select
import signal
import sqlite3
import sys
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

host, port = sys.argv[1].split(":")


def query(sql, *values):
    with closing(sqlite3.connect(sys.argv[2], isolation_level=None)) as database:
        database.execute("PRAGMA synchronous = off")
        return database.execute(sql, values).fetchone()


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        row = query("SELECT value FROM kv WHERE key = ?", self.path)
        self.answer(row[0] if row else b"null")

    def do_PUT(self):
        query("REPLACE INTO kv VALUES (?, ?)", self.path, self.rfile.read(int(self.headers["Content-Length"])))
        time.sleep(0.3)  # More work, such as a call to another service.
        self.answer(b"")

    def answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.
    daemon_threads = False  # Closing the server waits for its requests.
    request_queue_size = 128
    timeout = 0.05


query("CREATE TABLE IF NOT EXISTS kv (key PRIMARY KEY, value)")
stopping = threading.Event()
if "--drain" in sys.argv:
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
with Server((host, int(port)), Api) as server:
    # Closing the port resets connections that wait to be accepted, so take those first.
    while not stopping.is_set() or select.select([server], [], [], 0)[0]:
        server.handle_request()
