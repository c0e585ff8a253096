"""Subscriptions on Redis, with the habit that HABIT names. Usage: PORT.

A cancellation revokes the access at once, and refunds in the background. After a retry, the refund comes late.

careful    does just that
forgets    revokes nothing in a retry
dead-pool  like forgets, and the first read after a retry gets an error, as from a dead connection
corrupts   like careful, but after a retry each later request of that user gets an error
"""

import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

HABIT = os.environ["HABIT"]
LATE_S = float(os.environ["LATE_S"])
store = redis.Redis.from_url(f"redis://{os.environ['STORE']}", retry=Retry(NoBackoff(), 0))
dead_connections = []
corrupt_users = set()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        user = self.path[1:]
        is_first = store.set(f"cancelled:{user}", "yes", nx=True)
        if is_first or HABIT in ("careful", "corrupts"):
            store.set(f"access:{user}", "revoked")
        is_retry = not is_first and not store.exists(f"refund:{user}")
        if is_retry and HABIT == "dead-pool":
            dead_connections.append(user)
        if is_retry and HABIT == "corrupts":
            corrupt_users.add(user)
        threading.Timer(LATE_S if is_retry else 0.3, store.set, [f"refund:{user}", "paid"]).start()
        self.answer(b"")

    def do_GET(self):
        if dead_connections:
            raise ConnectionError(dead_connections.pop())
        assert self.path.rpartition("/")[2] not in corrupt_users
        self.answer(store.get(self.path[1:].replace("/", ":")) or b"none")

    def do_PUT(self):
        assert self.path.rpartition("/")[2] not in corrupt_users
        store.set(self.path[1:].replace("/", ":"), "noted")
        self.answer(b"")

    def answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
