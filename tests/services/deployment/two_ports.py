"""A set whose nodes send heartbeats to one port, and their elements to another. Usage: see test_two_ports.py.

Each node prints what it receives from a peer, so that a test learns from the program itself which port was open.
"""

import json
import os
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

name, data, api, heartbeats, replication, heartbeat_peers, replication_peers = sys.argv[1:]
bug = os.environ.get("BUG")
marker = Path(data, "started")
has_restarted = marker.exists()
marker.touch()
elements = set()


def log(text):
    os.write(sys.stderr.fileno(), f"{text}\n".encode())


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/leader":
            self.reply(200 if name == "n1" else 503)
        else:
            self.reply(503 if bug == "unready" and has_restarted else 200)

    def do_POST(self):
        added = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        log(f"got {self.path[1:]}")
        if bug == "errors" and self.path == "/add" and added[0] % 4 == 3:
            log("KeyError: 'trace'")
            self.reply(500)
        else:
            elements.update(added)
            self.reply(200)

    def reply(self, status):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps({"elements": list(elements)}).encode())

    def log_message(self, *_arguments):
        pass


def keep_sending(url, content):
    while True:
        time.sleep(0.1)
        with suppress(OSError), urlopen(url, json.dumps(list(content)).encode()) as response:  # noqa: S310 - HTTP.
            response.read()


for peers, path, content in ((heartbeat_peers, "heartbeat", ()), (replication_peers, "replication", elements)):
    for peer in filter(None, peers.split(",")):
        threading.Thread(target=keep_sending, args=(f"http://{peer}/{path}", content)).start()
for port in (heartbeats, replication, api):
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever).start()
threading.Event().wait()
