"""A key-value store with a log, and a snapshot after every 50 writes.

    store.py ADDRESS FOLDER [--log-last]

The bug: it empties the log before the new snapshot is in place. With --log-last, it does that afterwards.
"""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from socketserver import TCPServer

address, folder, *options = sys.argv[1:]
os.chdir(folder)
folder_fd = os.open(".", os.O_RDONLY)
log = open("log", "a+")
os.fsync(folder_fd)

values = json.loads(Path("snapshot").read_text()) if Path("snapshot").exists() else {}
records = Path("log").read_text().split("\n")[:-1]  # What follows the last newline was never acknowledged.
log.truncate(sum(len(record) + 1 for record in records))
values.update(map(json.loads, records))


def write_and_sync(file, text):
    file.write(text)
    file.flush()
    os.fsync(file.fileno())


def take_snapshot():
    with open("snapshot.new", "w") as file:
        write_and_sync(file, json.dumps(values))
    if "--log-last" not in options:
        log.truncate(0)  # Until the rename, no file that the next start reads has the last 50 writes.
    os.rename("snapshot.new", "snapshot")
    os.fsync(folder_fd)
    if "--log-last" in options:
        log.truncate(0)
    os.fsync(log.fileno())
    records.clear()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = values.get(self.path, "").encode()
        self.send_response_only(200 if self.path in values else 404)
        self.send_header("Content-Length", str(len(body)))  # Otherwise a response that a crash cuts off looks whole.
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"])).decode()
        records.append(json.dumps([self.path, value]))
        write_and_sync(log, records[-1] + "\n")
        values[self.path] = value
        if len(records) >= 50:
            take_snapshot()
        self.do_GET()


class Server(HTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


host, port = address.split(":")
HTTPServer.request_queue_size = 64
Server((host, int(port)), Handler).serve_forever()
