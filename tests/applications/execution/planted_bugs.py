"""One bug of each kind that `explore` finds. Usage: migrate | api PORT | bank PORT | mail PORT | worker | converter.

Each request is `METHOD /ACTION/ID[/ARGUMENT]`, and calls the function ACTION in a transaction. With BUG=0, each
function is its correct twin. test_kinds_of_bugs.py has the scenarios.
"""

import os
import smtplib
import socketserver
import sys
import time
import zlib
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BUG = os.environ["BUG"] == "1"
LOCK = "" if BUG else " FOR UPDATE"
SCHEMA = """
    CREATE TABLE things (id text PRIMARY KEY, amount int DEFAULT 1, state text DEFAULT 'open');
    CREATE TABLE members (thing text, name text, amount int DEFAULT 10, UNIQUE (thing, name));
    CREATE TABLE records (id serial PRIMARY KEY, thing text);
    CREATE TABLE jobs (thing text PRIMARY KEY)"""

seen_orders = set()


def connect():
    import psycopg  # noqa: PLC0415 - the stubs need no driver.

    return psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=2)


def cache():
    import redis  # noqa: PLC0415

    return redis.Redis.from_url(os.environ["CACHE_URL"], retry=None)


def column(db, name, key, lock=LOCK):
    return db.execute(f"SELECT {name} FROM things WHERE id = %s{lock}", [key]).fetchone()[0]  # noqa: S608


def update(db, name, key, value):
    db.execute(f"UPDATE things SET {name} = %s WHERE id = %s", [value, key])  # noqa: S608


def record(db, key):
    db.execute("INSERT INTO records (thing) VALUES (%s)", [key])


def create(db, key):
    db.execute("INSERT INTO things (id) VALUES (%s) ON CONFLICT DO NOTHING", [key])
    db.execute("INSERT INTO members VALUES (%s, 'ann'), (%s, 'ben') ON CONFLICT DO NOTHING", [key, key])


# Races.


def pay(db, key):
    if column(db, "state", key) != "open":
        return 409
    update(db, "state", key, "paid")
    return record(db, key)


def cancel(db, key):
    if column(db, "state", key) != "open":
        return 409
    return update(db, "state", key, "cancelled")


login = pay


def reopen(db, key):
    update(db, "state", key, "open")


def number(db, key):
    return str(db.execute("UPDATE things SET amount = amount + 1 WHERE id = %s RETURNING amount", [key]).fetchone()[0])


def transfer(db, key, payer):
    names = [payer, "ben" if payer == "ann" else "ann"]
    for name in names if BUG else sorted(names):
        db.execute("SELECT FROM members WHERE thing = %s AND name = %s FOR UPDATE", [key, name])
    for name, amount in zip(names, (-1, 1), strict=True):
        db.execute("UPDATE members SET amount = amount + %s WHERE thing = %s AND name = %s", [amount, key, name])


def show(db, key):
    if not (state := cache().get(f"thing:{key}")):
        state = column(db, "state", key, "" if BUG else " FOR SHARE")
        cache().set(f"thing:{key}", state, ex=3600)
    return state


def close(db, key):
    update(db, "state", key, "closed")
    cache().delete(f"thing:{key}")


# Faults.


def announce(db, key):
    if not db.execute("SELECT 1 FROM records WHERE thing = %s", [key]).rowcount:
        record(db, key)


def order(db, key):
    """The bug remembers the order as done before it commits."""
    if BUG and key in seen_orders:
        return 409
    seen_orders.add(key)
    is_new = db.execute("UPDATE things SET state = 'ordered' WHERE id = %s AND state = 'open'", [key]).rowcount
    return record(db, key) if is_new else 409


def call_bank(key, timeout):
    bank = HTTPConnection(os.environ["BANK"], timeout=timeout)
    try:
        bank.request("POST", "/charges", headers={"Idempotency-Key": key})
        return bank.getresponse().status
    finally:
        bank.close()


def quote(db, key):
    return 502 if call_bank(key, timeout=None if BUG else 2) != 200 else update(db, "state", key, "paid")


def invite(db, key):
    with suppress(OSError if BUG else ()), smtplib.SMTP(os.environ["MAIL"], local_hostname="api", timeout=2) as smtp:
        smtp.sendmail("api@example.com", f"{key}@example.com", "Subject: Welcome\r\n\r\nCome in.")
    update(db, "state", key, "invited")


def export(db, key):
    db.execute("INSERT INTO jobs VALUES (%s) ON CONFLICT DO NOTHING", [key])


def convert(_db, key):
    job = f"job:{zlib.crc32(key.encode())}"
    if cache().set(job, f"{key} waits", nx=True, ex=3600):
        cache().lpush("todo", job)


def convert_next():
    if job := cache().rpop("todo"):
        cache().set(job, cache().get(job).replace(b"waits", b"is done"), ex=3600)


def work():
    with connect() as db:
        for (key,) in db.execute("SELECT thing FROM jobs FOR UPDATE").fetchall():
            db.execute("DELETE FROM jobs WHERE thing = %s", [key])
            if BUG:
                db.commit()
            update(db, "state", key, "exported")


# The programs.


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        _, action, *arguments = self.path.split("/")
        result = None
        if arguments:
            db_error = sys.modules["psycopg"].Error
            try:
                with connect() as db:
                    result = globals()[action](db, *arguments)
            except (OSError, HTTPException, db_error, sys.modules["redis"].RedisError):
                result = 503
        self.send_response(result if isinstance(result, int) else 200)
        self.end_headers()
        self.wfile.write(result.encode() if isinstance(result, str) else result if isinstance(result, bytes) else b"")

    do_POST = do_GET  # noqa: N815


class Mail(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 mail\r\n")
        for line in self.rfile:
            if line.upper().startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                while self.rfile.readline() not in (b".\r\n", b""):
                    pass
            self.wfile.write(b"221 bye\r\n" if line.upper().startswith(b"QUIT") else b"250 ok\r\n")


if sys.argv[1] == "migrate":
    with connect() as database:
        database.execute(SCHEMA)
elif sys.argv[1] in ("worker", "converter"):
    do_job = work if sys.argv[1] == "worker" else convert_next
    while True:
        with suppress(Exception):
            do_job()
        time.sleep(0.3)
elif sys.argv[1] == "mail":
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("127.0.0.1", int(sys.argv[2])), Mail).serve_forever()
else:
    if sys.argv[1] == "api":
        import psycopg  # noqa: F401
        import redis  # noqa: F401
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
