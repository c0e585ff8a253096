"""Runs one export at a time, under a lock in Redis. With BUG, the lock gets its expiry in a second command."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

LOCK, LOCK_S = "lock:export", 1

locks = redis.Redis.from_url(os.environ["LOCKS_URL"], retry=Retry(NoBackoff(), 0))


def acquire():
    if os.environ["BUG"]:
        return locks.set(LOCK, "taken", nx=True) and locks.expire(LOCK, LOCK_S)
    return locks.set(LOCK, "taken", nx=True, ex=LOCK_S)


def export():
    if not acquire():
        return 409
    locks.incr("exports")
    locks.delete(LOCK)
    return 200


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        try:
            self.answer(export())
        except redis.RedisError:
            self.answer(503)

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Api).serve_forever()
