"""A store, counter, queue and lock whose first node does all the work. Arguments: LISTEN NUMBER MEMBERS DATA BUG.

A request is a path, such as /write/KEY/VALUE. The other nodes forward it to the first. BUG plants one of these:

    no-mutex       Concurrent requests race.
    early-answer   A change is acknowledged before it is on disk.
    forgets-owner  A restart frees the lock.
    retries        A node forwards a request again after an error, so it may take effect twice.
    breaker        After one error, a node never forwards again.
"""

import json
import os
import sys
import threading
import time
from contextlib import closing, nullcontext
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

LISTEN, NUMBER, MEMBERS, DATA, BUG = sys.argv[1:]
RACE_WINDOW_S = 0.001
LATE_SYNC_S = 0.05
LOG = Path(DATA, "log")
mutex = threading.Lock()
breaker = threading.Event()
state = {"total": 0, "queue": [], "owner": None, "token": 0}
if LOG.exists():
    for line in LOG.read_text().split("\n")[:-1]:  # A crash may have cut off the last line.
        state.update(json.loads(line))
if BUG == "forgets-owner":
    state["owner"] = None


def log(changes):
    with LOG.open("a") as file:
        print(json.dumps(changes), file=file, flush=True)
        os.fsync(file)


def decide(words):
    """Return the status, the answer and the changes."""
    match words:
        case ["read", key] if key in state:
            result = 200, state[key], {}
        case ["write", key, value]:
            result = 200, None, {key: int(value)}
        case ["cas", key, old, new] if state.get(key) == int(old):
            result = 200, None, {key: int(new)}
        case ["add", delta]:
            result = 200, None, {"total": state["total"] + int(delta)}
        case ["enqueue", value]:
            result = 200, None, {"queue": [*state["queue"], int(value)]}
        case ["dequeue"] if state["queue"]:
            result = 200, state["queue"][0], {"queue": state["queue"][1:]}
        case ["acquire", owner] if not state["owner"]:
            result = 200, state["token"] + 1, {"owner": owner, "token": state["token"] + 1}
        case ["release", owner] if state["owner"] == owner:
            result = 200, None, {"owner": None}
        case _:
            result = 404 if words[0] in ("read", "dequeue") else 409, None, {}
    return result


def work(path):
    """Serve a request on the first node. Return the status and the answer."""
    with nullcontext() if BUG == "no-mutex" else mutex:
        status, answer, changes = decide(path.split("/")[1:])
        if changes and BUG == "early-answer":
            threading.Timer(LATE_SYNC_S, log, [changes]).start()
        elif changes:
            log(changes)
            time.sleep(RACE_WINDOW_S)
        state.update(changes)
    return status, answer


def forward(path):
    """Pass a request to the first node. Return its status and answer, or 504 if it is unreachable."""
    if breaker.is_set():
        return 504, None
    attempts = 2 if BUG == "retries" else 1
    for _ in range(attempts):
        try:
            with closing(HTTPConnection(MEMBERS.split(",")[0], timeout=5)) as connection:
                connection.request("POST", path)
                response = connection.getresponse()
                return response.status, json.load(response)
        except (OSError, HTTPException):
            if BUG == "breaker":
                breaker.set()
    return 504, None


class Handler(BaseHTTPRequestHandler):
    wbufsize = -1

    def do_GET(self):
        self.answer(200, None)

    def do_POST(self):
        handle = work if NUMBER == "1" else forward
        self.answer(*handle(self.path))

    def answer(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_): ...


host, port = LISTEN.split(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
