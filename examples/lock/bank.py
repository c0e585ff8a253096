"""A deposit reads and writes a balance in PostgreSQL, under a lock in Redis that expires after 2 s.

Each holder of the lock draws a fencing token, and the account accepts a write only with the newest one.
See Kleppmann, "How to do distributed locking" (2016).

Usage: bank.py migrate | api PORT

BUG=expired-lock   The write has no token, so a holder that has stalled overwrites the deposit of the next one.
"""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

import psycopg
import redis

BUG = os.environ.get("BUG")

locks = redis.Redis.from_url(os.environ["LOCKS_URL"], socket_timeout=3)


def connect():
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


def migrate():
    with connect() as db:
        db.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int, token int)")
        db.execute("INSERT INTO accounts VALUES (1, 0, 0)")


def deposit():
    with connect() as db, locks.lock("lock:account", timeout=2, blocking_timeout=3):
        if BUG == "expired-lock":
            (balance,) = db.execute("SELECT balance FROM accounts").fetchone()
            db.execute("UPDATE accounts SET balance = %s", [balance + 10])
            return 200
        (token,) = db.execute("UPDATE accounts SET token = token + 1 RETURNING token").fetchone()
        (balance,) = db.execute("SELECT balance FROM accounts").fetchone()
        is_written = db.execute("UPDATE accounts SET balance = %s WHERE token = %s", [balance + 10, token]).rowcount
        return 200 if is_written else 409


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        try:
            status = deposit()
        except (psycopg.OperationalError, redis.RedisError):
            status = 503
        self.answer(status)

    def answer(self, status):
        self.send_response(status)
        self.end_headers()


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if sys.argv[1] == "migrate":
    migrate()
elif sys.argv[1] == "api":
    Server(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
