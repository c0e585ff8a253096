"""Takes the place of examples/lock/bank.py, with other ways to write a lock. LOCK names one. Each yields a token."""

import os
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
import redis

locks = redis.Redis.from_url(os.environ["LOCKS_URL"])


@contextmanager
def endless(_db):
    assert locks.setnx("lock", 1)
    locks.expire("lock", 600)
    yield locks.incr("fence")
    locks.delete("lock")


@contextmanager
def extended(_db):
    is_done = threading.Event()

    def extend():
        while not is_done.wait(0.7):
            locks.expire("lock", 2)

    assert locks.eval("return redis.call('set', KEYS[1], 1, 'NX', 'PX', ARGV[1])", 1, "lock", 2000)
    threading.Thread(target=extend).start()
    yield locks.incr("fence")
    is_done.set()
    locks.delete("lock")


@contextmanager
def row(db):
    take = "UPDATE leases SET holder = 'me', token = token + 1, ends = now() + interval '2 seconds'"
    (token,) = db.execute(f"{take} WHERE holder IS NULL OR ends < now() RETURNING token").fetchone()
    yield token
    db.execute("UPDATE leases SET holder = NULL WHERE token = %s", [token])


@contextmanager
def frozen(db):
    """No lock at all, although a cell is filled and cleared beside a time."""
    db.execute("UPDATE leases SET token = token + 2500, ends = now()")
    yield 0
    db.execute("UPDATE leases SET token = token - 2500, ends = now()")


def connect():
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        locks.ping()  # Even a run with a row must use each of its servers.
        self.answer(200)

    def do_POST(self):
        with connect() as db, globals()[os.environ["LOCK"]](db) as token:
            (balance,) = db.execute("SELECT balance FROM accounts").fetchone()
            fence = "" if os.environ.get("BUG") else f", token = {token} WHERE token < {token}"
            write = "UPDATE accounts SET balance = %s"
            is_written = db.execute(write + fence, [balance + 10]).rowcount
            self.answer(200 if is_written else 412)  # Before the release.

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


if sys.argv[1] == "migrate":
    connect().execute("""
        CREATE TABLE accounts (id int PRIMARY KEY, balance int, token int); INSERT INTO accounts VALUES (1, 0, 0);
        CREATE TABLE leases (id int PRIMARY KEY, token int, holder text, ends timestamptz);
        INSERT INTO leases VALUES (1, 0)""")
else:
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
