"""A shop on PostgreSQL and Redis. The API stores an order, and a worker charges for it.

    api --> orders, outbox --> relay --> list "payments" --> worker --> payments

Usage: shop.py migrate | api PORT | relay | worker

BUG=dual-write       The API commits the order and then publishes the message itself, without an outbox.
BUG=hides-errors     The API reports success even if the order was not stored.
BUG=not-idempotent   The worker does not remember which messages it has handled.
"""

import os
import sys
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

import psycopg
import redis

BUG = os.environ.get("BUG")
ERRORS = (psycopg.OperationalError, redis.RedisError)

broker = redis.Redis.from_url(os.environ["BROKER_URL"], socket_timeout=3)  # Without it, a read can wait for ever.
pool = []


@contextmanager
def transaction():
    try:
        db = pool.pop()
    except IndexError:
        db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
    try:
        with db.transaction():
            yield db
    except psycopg.OperationalError:
        pool.clear()  # The other connections are probably broken too.
        raise
    pool.append(db)


def migrate():
    with transaction() as db:
        for table in ("orders", "outbox", "inbox"):
            db.execute(f"CREATE TABLE {table} (key text PRIMARY KEY)")
        db.execute("CREATE TABLE payments (key text)")


def order(key):
    with transaction() as db:
        is_new = db.execute("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", [key]).rowcount
        if is_new and BUG != "dual-write":
            db.execute("INSERT INTO outbox VALUES (%s)", [key])
    if is_new and BUG == "dual-write":
        broker.rpush("payments", key)


def relay():
    """Publish the outbox. If the commit fails, the same messages are published again."""
    with transaction() as db:
        if keys := [key for (key,) in db.execute("DELETE FROM outbox RETURNING key")]:
            broker.rpush("payments", *keys)
    time.sleep(0.1)


def work():
    """Handle one message. It stays in the list "working" until its payment is committed."""
    if message := broker.lindex("working", 0) or broker.blmove("payments", "working", 1):
        key = message.decode()
        with transaction() as db:
            is_new = db.execute("INSERT INTO inbox VALUES (%s) ON CONFLICT DO NOTHING", [key]).rowcount
            if is_new or BUG == "not-idempotent":
                db.execute("INSERT INTO payments VALUES (%s)", [key])
        broker.lrem("working", 1, key)


def repeat(step):
    while True:
        try:
            step()
        except ERRORS as error:
            print(error, flush=True)
            time.sleep(0.1)


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        try:
            order(self.headers["Idempotency-Key"])
        except ERRORS:
            self.answer(201 if BUG == "hides-errors" else 503)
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
    Server((os.environ.get("HOST", "127.0.0.1"), int(sys.argv[2])), Api).serve_forever()
elif sys.argv[1] == "relay":
    repeat(relay)
elif sys.argv[1] == "worker":
    repeat(work)
