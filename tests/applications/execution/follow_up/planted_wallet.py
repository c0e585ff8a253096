"""A wallet on Redis that counts each attempt, with the habit that HABIT names. Usage: PORT.

bug     takes the money before it notes the payment, so a retry pays twice
plain   notes no payment, so each request pays
slow    pays in the background
locked  like bug, and a request that meets another one raises an error after it has paid
"""

import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

HABIT = os.environ["HABIT"]
store = redis.Redis.from_url(f"redis://{os.environ['STORE']}", retry=Retry(NoBackoff(), 0))


def pay(user):
    if HABIT == "plain" or not store.exists(f"seen:{user}"):
        store.incrby(f"paid:{user}", 30)
        store.set(f"seen:{user}", "yes")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        user = self.path[1:]
        store.incrby(f"calls:{user}", 1)
        if HABIT == "slow":
            threading.Timer(1, pay, [user]).start()
        elif HABIT == "locked":
            is_alone = store.set(f"lock:{user}", "yes", nx=True)
            pay(user)
            assert is_alone
            store.delete(f"lock:{user}")
        else:
            pay(user)
        self.answer(b"")

    def do_GET(self):
        self.answer(store.get(f"paid:{self.path[1:]}") or b"0")

    def answer(self, body):
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
