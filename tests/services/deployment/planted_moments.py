"""Clusters that go wrong only at a certain moment, or when a certain link is cut. For test_steps.py.

Its arguments are NAME LISTEN PEERS DATA_FOLDER BUG. Among the nodes that it hears, each backs the one with the lowest
name, and a node leads if a majority backs it. As a store, the first node logs each write and copies it to all others.
BUG plants one of these:

    answers-before-others A write is acknowledged, and synced right afterwards. Key 1 goes first.
                          So while a sync is held, only its write is acknowledged.
    shows-before-sync     A read returns a value whose sync is still under way.
    never-syncs           No write is synced.
    answers-before-copy   A write is acknowledged, and copied right afterwards.
    counts-who-it-hears   A node leads if it backs itself and hears a majority, as in Elasticsearch's issue 2488.
    returns-mute          A node that has restarted backs nobody, until it hears all others.
    exits-at-stall        No bug: a node syncs all the time, and exits if that hangs.
    slow                  No bug: a node counts as heard for 2 s.
"""

import json
import os
import sys
import threading
import time
from contextlib import nullcontext, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

NAME, LISTEN, PEER_LIST, DATA_FOLDER, BUG = sys.argv[1:]
PEERS = PEER_LIST.split(",") if PEER_LIST else []
HEARD_FOR_S = 2 if BUG == "slow" else 1

has_restarted = Path(DATA_FOLDER, "log").exists()
log = Path(DATA_FOLDER, "log").open("a+")  # noqa: SIM115 - it stays open.
log.seek(0)
values = dict(line.split() for line in log if line.endswith("\n"))
if BUG != "never-syncs":
    os.fsync(log)
    os.fsync(os.open(DATA_FOLDER, os.O_RDONLY))
mutex = threading.Lock()
heard = {}


def status():
    fresh = [answer for asked_s, answer in list(heard.values()) if time.monotonic() - asked_s < HEARD_FOR_S]
    backs = min([NAME, *(answer["name"] for answer in fresh)])
    if BUG == "returns-mute" and has_restarted and len(heard) < len(PEERS):
        backs = ""
    votes = 1 + sum(BUG == "counts-who-it-hears" or answer["backs"] == NAME for answer in fresh)
    return {"name": NAME, "backs": backs, "leads": backs == NAME and 2 * votes > len(PEERS) + 1}


def listen_to(peer):
    while True:
        asked_s = time.monotonic()
        with suppress(Exception):
            heard[peer] = asked_s, json.load(urlopen(f"http://{peer}/", timeout=HEARD_FOR_S))
        time.sleep(0.1)


def sync():
    if BUG != "never-syncs":
        os.fsync(log)


def watch_disk():
    while True:
        syncing = threading.Thread(target=sync)
        syncing.start()
        for _ in range(20):  # In steps, because a pause of this process would use up a single wait of 2 s.
            syncing.join(0.1)
        if syncing.is_alive():
            os._exit(1)
        time.sleep(0.1)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/":
            self.answer(200, json.dumps(status()))
        elif NAME != "n1" and status()["backs"] == "n1":
            self.answer(503)
        else:
            with nullcontext() if BUG == "shows-before-sync" else mutex:
                value = values.get(self.path)
            self.answer(404 if value is None else 200, value or "")

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        if NAME != "n1":
            self.answer(503)
            return
        if BUG == "answers-before-others" and self.path != "/1":
            time.sleep(0.05)
        with mutex:
            print(self.path, value.decode(), file=log, flush=True)
            values[self.path] = value.decode()
            if BUG.startswith("answers-before"):
                self.answer(200)
            sync()
            for peer in PEERS:
                urlopen(f"http://{peer}{self.path}", value).close()
            if not BUG.startswith("answers-before"):
                self.answer(200)

    def do_POST(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.answer(200)

    def answer(self, code, body=""):
        self.send_response_only(code)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


if BUG == "exits-at-stall":
    threading.Thread(target=watch_disk, daemon=True).start()
for address in PEERS:
    threading.Thread(target=listen_to, args=[address], daemon=True).start()
host, port = LISTEN.split(":")
ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
