#!/usr/bin/env python3
"""Three or more nodes elect a leader as in Raft, for example to run a job on only one of them.

A node that hears of no leader for a while begins a new term, and asks for votes. It leads if a majority agrees.
GET /leader returns 200 at the leader, and 503 elsewhere.
"""

import argparse
import json
import os
import random
import threading
import time
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

TIMEOUT_S = 1.0
HEARTBEAT_S = 0.1


class Node:
    def __init__(self, options):
        self.options = options
        self.peers = options.peers.split(",")
        self.file = Path(options.data, "vote.json")
        self.term, self.voted_for = json.loads(self.file.read_text()) if self.file.exists() else (0, None)
        self.role = "follower"
        self.agreed_at = {}  # For each peer, when we sent the last request of this term to which it agreed.
        self.lock = threading.Lock()
        self.postpone_election()

    def postpone_election(self):
        self.election_at = time.monotonic() + TIMEOUT_S * random.uniform(1, 1.5)

    def save(self, term, voted_for):
        """Fsync before sending anything: a node that forgets its vote could elect two leaders in one term."""
        self.term, self.voted_for = term, voted_for
        with open(f"{self.file}.new", "w") as file:
            json.dump([term, voted_for], file)
            file.flush()
            os.fsync(file.fileno())
        os.replace(file.name, self.file)
        folder = os.open(self.file.parent, os.O_RDONLY)
        os.fsync(folder)
        os.close(folder)

    def see_term(self, term):
        if term > self.term:
            self.role = "follower"
            self.save(term, None)

    def has_majority(self):
        recent = [at for at in self.agreed_at.values() if at > time.monotonic() - TIMEOUT_S]
        return 2 * (len(recent) + 1) > len(self.peers) + 1

    def update_role(self):
        if self.role == "leader":
            self.postpone_election()
            # BUG without --check-quorum: only a higher term deposes a leader, and an isolated one never hears of any.
            if self.options.check_quorum and not self.has_majority():
                self.role = "follower"
        elif self.role == "candidate" and self.has_majority():
            self.role = "leader"
        elif time.monotonic() > self.election_at:
            self.role, self.agreed_at = "candidate", {}
            self.save(self.term + 1, self.options.listen)
            self.postpone_election()

    def answer(self, request):
        """Respond to a candidate's request for a vote, or a leader's heartbeat."""
        self.see_term(request["term"])
        if request["term"] == self.term and self.voted_for is None:
            self.save(self.term, request["from"])
        agrees = request["term"] == self.term and (request["role"] == "leader" or self.voted_for == request["from"])
        if agrees:
            self.role = "follower"
            self.postpone_election()
        return {"term": self.term, "agrees": agrees}

    def talk_to(self, peer):
        while True:
            time.sleep(HEARTBEAT_S)
            with self.lock:
                self.update_role()
                request = {"from": self.options.listen, "term": self.term, "role": self.role}
            sent_at = time.monotonic()
            if request["role"] != "follower" and (answer := post(peer, request)):
                with self.lock:
                    self.see_term(answer["term"])
                    if answer["agrees"] and request["term"] == self.term:
                        self.agreed_at[peer] = sent_at


def post(address, body):
    """Return the response of another node, or None after a timeout."""
    connection = HTTPConnection(address, timeout=TIMEOUT_S / 2)
    try:
        connection.request("POST", "/", json.dumps(body))
        return json.load(connection.getresponse())
    except (OSError, HTTPException, ValueError):
        return None
    finally:
        connection.close()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        with node.lock:
            node.update_role()  # The process may just have woken from a pause.
            role, term = node.role, node.term
        self.reply(200 if role == "leader" or self.path == "/health" else 503, {"term": term})

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with node.lock:
            answer = node.answer(request)
        self.reply(200, answer)

    def reply(self, status, body):
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--listen", required=True, help="HOST:PORT of this node")
parser.add_argument("--peers", required=True, help="the addresses of the other nodes, separated by commas")
parser.add_argument("--data", required=True, help="a folder that survives crashes")
parser.add_argument("--check-quorum", action="store_true", help="step down without responses from a majority")
node = Node(parser.parse_args())
for peer in node.peers:
    threading.Thread(target=node.talk_to, args=[peer], daemon=True).start()
host, port = node.options.listen.split(":")
Server((host, int(port)), Handler).serve_forever()
