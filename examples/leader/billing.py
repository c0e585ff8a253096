"""Billing on PostgreSQL and Redis. Two schedulers run, and the one that has the lease issues the invoices.

    api --> subscriptions --> scheduler (with the key "leader" in Redis) --> invoices

Usage: billing.py migrate | api PORT | scheduler

A lease cannot stop a leader that has stalled. So each leader gets a higher number, its fencing token, and the database
refuses a lower one.

BUG=stale-leader   The leader trusts its lease, and the database checks no token.
BUG=fails-open     A standby that cannot reach Redis takes the lease for free, and goes on with the newest token.
"""

import os
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

import psycopg
import redis

BUG = os.environ.get("BUG")
LEASE_MS = int(os.environ.get("LEASE_MS", "2000"))

TAKE_OR_RENEW = """
local holder = redis.call('GET', KEYS[1])
if holder and holder ~= ARGV[1] then return 0 end
holder = holder or redis.call('INCR', KEYS[2])
redis.call('SET', KEYS[1], holder, 'PX', ARGV[2])
return tonumber(holder)
"""


def connect():
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)


def migrate():
    with connect() as db:
        db.execute("CREATE TABLE subscriptions (key text PRIMARY KEY, is_due bool DEFAULT true)")
        db.execute("CREATE TABLE invoices (key text, token int)")
        db.execute("CREATE TABLE fence (id int PRIMARY KEY, token int)")
        db.execute("INSERT INTO fence VALUES (1, 0)")


class Scheduler:
    token = 0  # A standby has none.

    def keep_lease(self):
        store = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=1)
        while True:
            try:
                self.token = store.eval(TAKE_OR_RENEW, 2, "leader", "last-token", self.token, LEASE_MS)
            except redis.RedisError:
                self.token = self.newest_token() if BUG == "fails-open" else 0
            time.sleep(0.3)

    def newest_token(self):
        with connect() as db:
            return db.execute("SELECT max(token) FROM invoices").fetchone()[0]

    def run(self):
        threading.Thread(target=self.keep_lease, daemon=True).start()
        while True:
            try:
                if token := self.token:
                    self.lead(token)
            except psycopg.OperationalError as error:
                print(error, flush=True)
            time.sleep(0.1)

    def lead(self, token):
        with connect() as db:
            # Before the first read: from here on, no earlier leader can write.
            db.execute("UPDATE fence SET token = greatest(token, %s)", [token])
            while self.token == token:
                for (key,) in db.execute("SELECT key FROM subscriptions WHERE is_due").fetchall():
                    bill(db, key, token)
                time.sleep(0.3)


def bill(db, key, token):
    with db.transaction():
        if BUG == "stale-leader" or db.execute("SELECT 1 FROM fence WHERE token = %s FOR SHARE", [token]).rowcount:
            db.execute("INSERT INTO invoices VALUES (%s, %s)", [key, token])
            db.execute("UPDATE subscriptions SET is_due = false WHERE key = %s", [key])


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        key = self.headers["Idempotency-Key"]
        try:
            with connect() as db:
                db.execute("INSERT INTO subscriptions VALUES (%s) ON CONFLICT DO NOTHING", [key])
        except psycopg.OperationalError:
            self.answer(503)
        else:
            self.answer(201)

    def answer(self, status):
        self.send_response(status)
        self.end_headers()


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if sys.argv[1] == "migrate":
    migrate()
elif sys.argv[1] == "api":
    Server(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
elif sys.argv[1] == "scheduler":
    Scheduler().run()
