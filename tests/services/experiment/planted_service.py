"""A store, counter, queue and lock whose first node does all the work, for test_default_plan.py.

Its arguments are LISTEN NODE_NUMBER MEMBERS DATA_FOLDER BUG.

A request is a path, such as /write/KEY/VALUE. The other nodes forward it to the first, which serves them only while
they keep a session open. BUG plants one of these:

    early-answer   A change is acknowledged before it is on disk.
    forgets-owner  A restart frees the lock.
    lazy-dequeue   Only the next enqueue writes a dequeue to disk.
    retries        A node forwards a request again after an error, so it may take effect twice.
    no-keep-alive  A node does not notice that the first one has forgotten its session.
"""

import json
import os
import socket
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

LISTEN, NODE_NUMBER, MEMBERS, DATA_FOLDER, BUG = sys.argv[1:]
LATE_SYNC_S = 0.05
LOG_FILE = Path(DATA_FOLDER, "log")


class Decision(NamedTuple):
    """The response to a request, and the changes that it makes to the state."""

    status: int = 200
    answer: object = None
    changes: dict | None = None


def recover_state():
    """Return the state after all changes in the log."""
    state = {"total": 0, "queue": [], "owner": None, "token": 0}
    if LOG_FILE.exists():
        *complete_lines, _rest = LOG_FILE.read_text().split("\n")  # A crash may have cut off the last line.
        for line in complete_lines:
            state.update(json.loads(line))
    if BUG == "forgets-owner":
        state["owner"] = None
    return state


state = recover_state()
mutex = threading.Lock()
sessions = []


def write_to_log(changes):
    with LOG_FILE.open("a") as file:
        print(json.dumps(changes), file=file, flush=True)
        os.fsync(file)


def decide(words):
    """Decide about a request, given the words of its path. The state stays as it is."""
    match words:
        case ["read", key] if key in state:
            decision = Decision(answer=state[key])
        case ["write", key, value]:
            decision = Decision(changes={key: int(value)})
        case ["cas", key, old, new] if state.get(key) == int(old):
            decision = Decision(changes={key: int(new)})
        case ["add", delta]:
            decision = Decision(changes={"total": state["total"] + int(delta)})
        case ["enqueue", value]:
            decision = Decision(changes={"queue": [*state["queue"], int(value)]})
        case ["dequeue"] if state["queue"]:
            decision = Decision(answer=state["queue"][0], changes={"queue": state["queue"][1:]})
        case ["acquire", owner] if not state["owner"]:
            token = state["token"] + 1
            decision = Decision(answer=token, changes={"owner": owner, "token": token})
        case ["release", owner] if state["owner"] == owner:
            decision = Decision(changes={"owner": None})
        case ["read" | "dequeue", *_]:
            decision = Decision(status=404)
        case _:
            decision = Decision(status=409)
    return decision


def serve_locally(path):
    """Serve a request on the first node. Return the status and the answer."""
    with mutex:
        status, answer, changes = decide(path.split("/")[1:])
        if changes and BUG == "early-answer":
            threading.Timer(LATE_SYNC_S, write_to_log, [changes]).start()
        elif changes and (BUG, path) != ("lazy-dequeue", "/dequeue"):
            write_to_log(changes)
        state.update(changes or {})
    return status, answer


def forward(path):
    """Pass a request to the first node. Return its status and answer, or 504 if it is unreachable."""
    attempts = 2 if BUG == "retries" else 1
    for _ in range(attempts):
        with suppress(OSError, HTTPException), closing(HTTPConnection(MEMBERS.split(",")[0], timeout=5)) as connection:
            connection.request("POST", path, headers={"Node": NODE_NUMBER})
            response = connection.getresponse()
            return response.status, json.load(response)
    return 504, None


def keep_session():
    host, port = MEMBERS.split(",")[0].split(":")
    while True:
        with suppress(OSError), socket.create_connection((host, int(port))) as connection:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, BUG != "no-keep-alive")
            connection.sendall(f"PUT / HTTP/1.0\r\nNode: {NODE_NUMBER}\r\n\r\n".encode())
            connection.recv(1)
        time.sleep(0.05)


class Handler(BaseHTTPRequestHandler):
    wbufsize = -1

    def do_GET(self):
        self.answer(200, None)

    def do_PUT(self):
        sessions.append(self.headers["Node"])
        with suppress(OSError):
            self.rfile.read(1)
        sessions.remove(self.headers["Node"])

    def do_POST(self):
        if "Node" in self.headers and self.headers["Node"] not in sessions:
            self.answer(503, None)
            return
        handle = serve_locally if NODE_NUMBER == "1" else forward
        self.answer(*handle(self.path))

    def answer(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_): ...


if NODE_NUMBER != "1":
    threading.Thread(target=keep_session, daemon=True).start()
host, port = LISTEN.split(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
