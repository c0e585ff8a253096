"""A key-value store in Flask, on a primary and a hot standby. Only the primary serves, and the standby answers 503.

    ROLE=primary LISTEN=127.0.0.1:8001 PEER=127.0.0.1:8002 DATA=a python3 pair.py
    ROLE=standby LISTEN=127.0.0.1:8002 PEER=127.0.0.1:8001 DATA=b python3 pair.py

The primary sends its state with each heartbeat. After a second without one, the standby promotes itself, and serves
alone until the other node is back as its standby.

The bug: the primary answers before the standby has the write, so a failover loses what came after the last heartbeat.
With --synchronous, it answers only after the standby has confirmed the state that the answer rests on. That also stops
a replaced primary, since its former standby refuses the old term. The price: without its standby, a primary cannot
serve, because it cannot tell a dead standby from one that has taken over.
"""

import json
import logging
import os
import sqlite3
import sys
import threading
import time
from http.server import HTTPServer
from socketserver import TCPServer
from types import SimpleNamespace
from urllib.request import Request, urlopen

from flask import Flask, abort, request

HEARTBEAT_S = 0.2
PEER_TIMEOUT_S = 0.5
FAILOVER_AFTER_S = 1.0
IS_SYNCHRONOUS = "--synchronous" in sys.argv

app = Flask(__name__)
lock = threading.Lock()
# When this node last got a heartbeat as a standby, and when it sent the last confirmed one as a primary.
last = SimpleNamespace(heard=time.monotonic(), confirmed=-PEER_TIMEOUT_S)

database = sqlite3.connect(os.path.join(os.environ["DATA"], "pair.db"), check_same_thread=False)
database.execute("PRAGMA journal_mode = WAL")
database.execute("CREATE TABLE IF NOT EXISTS state (id PRIMARY KEY, json)")
saved = database.execute("SELECT json FROM state").fetchone()
# The role is "primary", "standby", or "alone" for a primary whose peer is not its standby yet.
state = json.loads(saved[0]) if saved else {"role": os.environ["ROLE"], "term": 1, "version": 0, "data": {}}


def save(**changes):
    state.update(changes)
    with database:
        database.execute("REPLACE INTO state VALUES (1, ?)", [json.dumps(state)])


def call_peer(path, body=None):
    """Return whether the other node answered with 200."""
    content = json.dumps(body).encode() if body else None
    try:
        urlopen(Request(f"http://{os.environ['PEER']}{path}", content), timeout=PEER_TIMEOUT_S).close()
    except OSError:
        return False
    return True


def replicate():
    """Send the state to the standby, and return whether it has saved it. The caller holds the lock."""
    sent_at = time.monotonic()
    is_confirmed = call_peer("/replica", state)
    if is_confirmed:
        last.confirmed = sent_at
    return is_confirmed


def is_serving():
    has_standby = time.monotonic() - last.confirmed < PEER_TIMEOUT_S
    return state["role"] == "alone" or (state["role"] == "primary" and has_standby)


@app.get("/status")
def status():
    return {"primary": is_serving(), "term": state["term"]}


@app.route("/kv/<key>", methods=["GET", "PUT"])
def key_value(key):
    if not is_serving():  # Before the lock too, so that requests do not queue behind a silent standby.
        abort(503)
    with lock:
        if not is_serving():
            abort(503)
        if request.method == "PUT":
            save(version=state["version"] + 1, data=state["data"] | {key: request.json["value"]})
        if IS_SYNCHRONOUS and state["role"] == "primary" and not replicate():
            abort(500)  # Not 503, because the write may have reached the standby.
        return {"value": state["data"][key]} if key in state["data"] else abort(404)


@app.post("/replica")
def replica():
    primary = request.get_json(force=True)
    if primary["term"] < state["term"]:  # Before the lock too, because a replaced primary holds its own meanwhile.
        abort(409)
    with lock:
        if primary["term"] < state["term"]:
            abort(409)
        if (primary["term"], primary["version"]) > (state["term"], state["version"]):
            save(**primary | {"role": "standby"})
        last.heard = time.monotonic()
    return {}


def watch():
    while True:
        time.sleep(HEARTBEAT_S)
        is_peer_back = state["role"] == "alone" and call_peer("/status")
        with lock:
            if is_peer_back:
                save(role="primary")  # First, because the peer may take over as soon as it has our state.
            if state["role"] == "primary":
                replicate()
            elif state["role"] == "standby" and state["version"] and time.monotonic() - last.heard > FAILOVER_AFTER_S:
                print("no heartbeat, promoting myself", file=sys.stderr)
                save(role="alone", term=state["term"] + 1)


logging.getLogger("werkzeug").setLevel(logging.WARNING)
threading.Thread(target=watch, daemon=True).start()
host, port = os.environ["LISTEN"].rsplit(":", 1)
HTTPServer.server_bind = TCPServer.server_bind  # Skips Flask's reverse DNS lookup, which takes 35 s on some Macs.
app.run(host, int(port))
