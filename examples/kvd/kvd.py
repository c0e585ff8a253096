#!/usr/bin/env python3
"""A small replicated key-value store with an ordinary bug: GET and PUT /kv/KEY on any node.

A write asks all nodes for their version of the key, and then stores a newer version on all nodes. A read returns the
newest version. A node that does not respond counts as crashed. This is the bug: the node may only be partitioned, and
serve other clients. With --majority, each step needs responses from more than half of the nodes, as in "Sharing memory
robustly in message-passing systems" (Attiya, Bar-Noy, Dolev 1995).
"""

import argparse
import json
import os
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

TIMEOUT = 0.5  # Seconds that a node waits for another one.
PAUSE = 1.0  # Seconds for which it skips a node that did not respond.
NOTHING = [[0, ""], None]  # The version and the value of a key that was never written.


class Copy:
    """The node's copy of all keys. It appends each change to a file, and reads the file when it starts."""

    def __init__(self, file):
        self.lock = threading.Lock()
        self.keys = {}
        self.log = file.open("a", buffering=1)
        *lines, torn = file.read_bytes().split(b"\n")
        if torn:  # A power cut has left a torn line, which was never acknowledged.
            self.log.truncate(file.stat().st_size - len(torn))
        for line in lines:
            key, *self.keys[key] = json.loads(line)

    def get(self, key):
        return self.keys.get(key, NOTHING)

    def put(self, key, version, value):
        with self.lock:
            if version > self.get(key)[0]:
                self.log.write(json.dumps([key, version, value]) + "\n")
                os.fsync(self.log.fileno())
                self.keys[key] = [version, value]
        return "stored"


class Peer:
    """Another node. Each thread keeps a connection to it."""

    def __init__(self, address):
        self.address = address
        self.local = threading.local()
        self.silent_until = 0.0

    def ask(self, method, path, body=None):
        """Return the response, or None after a timeout."""
        if time.monotonic() < self.silent_until:
            return None
        local = self.local
        try:
            if getattr(local, "connection", None) is None:
                local.connection = HTTPConnection(self.address, timeout=TIMEOUT)
            local.connection.request(method, path, body and json.dumps(body))
            return json.loads(local.connection.getresponse().read())
        except (OSError, HTTPException):
            self.local = threading.local()  # Drop all connections, or each stale one would cost another pause.
            self.silent_until = time.monotonic() + PAUSE
            return None


class Store:
    """All replicas together. `needed` is how many nodes must respond."""

    def __init__(self, copy, peers, needed):
        self.copy, self.peers, self.needed = copy, peers, needed
        self.threads = ThreadPoolExecutor(32)

    def ask_peers(self, *request):
        answers = self.threads.map(lambda peer: peer.ask(*request), self.peers)
        return [answer for answer in answers if answer is not None]

    def read(self, key):
        """Return the status and the value. Other nodes must know a value before a client does."""
        copies = [self.copy.get(key), *self.ask_peers("GET", f"/copy/{key}")]
        newest = max(copies, key=lambda copy: copy[0])
        is_known = all(copy == newest for copy in copies) or self.spread(key, newest)
        if len(copies) < self.needed or not is_known:
            return 503, "no quorum"
        return (200, newest[1]) if newest[0] != NOTHING[0] else (404, "no such key")

    def write(self, key, value):
        """Return the status and a text."""
        copies = [self.copy.get(key), *self.ask_peers("GET", f"/copy/{key}")]
        if len(copies) < self.needed:
            return 503, "no quorum"
        highest = max(version[0] for version, _ in copies)
        is_written = self.spread(key, [[highest + 1, uuid.uuid4().hex], value])
        return (200, "written") if is_written else (500, "no quorum: perhaps written")

    def spread(self, key, copy):
        """Store a version on all nodes, and return whether enough of them have it."""
        self.copy.put(key, *copy)
        return 1 + len(self.ask_peers("PUT", f"/copy/{key}", copy)) >= self.needed


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1

    def do_GET(self):
        kind, _, key = self.path.strip("/").partition("/")
        if kind == "kv":
            self.answer(*self.server.store.read(key))
        elif kind == "copy":
            self.answer(200, self.server.store.copy.get(key))
        else:
            self.answer(*((200, "ready") if kind == "health" else (404, "no such path")))

    def do_PUT(self):
        kind, _, key = self.path.strip("/").partition("/")
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if kind == "kv":
            self.answer(*self.server.store.write(key, body))
        elif kind == "copy":
            self.answer(200, self.server.store.copy.put(key, *body))
        else:
            self.answer(404, "no such path")

    def answer(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_): ...


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--listen", required=True)
    parser.add_argument("--peers", required=True)
    parser.add_argument("--data", required=True, type=Path)
    parser.add_argument("--majority", action="store_true")
    options = parser.parse_args()
    peers = [Peer(address) for address in options.peers.split(",")]
    host, port = options.listen.split(":")
    ThreadingHTTPServer.request_queue_size = 128
    server = Server((host, int(port)), Handler)
    needed = (len(peers) + 1) // 2 + 1 if options.majority else 1
    server.store = Store(Copy(options.data / "log.jsonl"), peers, needed)
    server.serve_forever()
