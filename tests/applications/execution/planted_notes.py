"""Notes in PostgreSQL or MariaDB, with a cache and a queue in Redis. Usage: api PORT | mail PORT | worker | scenario.

A PUT stores a note, counts it, clears its cache, and leaves a row in an outbox. The worker calls the stub `mail` for
each such row. The environment variable BUG plants one of these:

    lost-count    The counter is read, raised and written back without a lock.
    rare-mail     One repeated call of the worker has no idempotency key. That does not happen again on new servers.
"""

import os
import sys
import time
import urllib.request
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

BUG = os.environ.get("BUG")
ROLE = sys.argv[1]
MAIL_TIMEOUT_S = 3
SCHEMA = (
    "CREATE TABLE notes (name varchar(40) PRIMARY KEY, text varchar(40))",
    "CREATE TABLE outbox (name varchar(40) PRIMARY KEY)",
    "CREATE TABLE totals (id int PRIMARY KEY, edits int)",
    "INSERT INTO totals VALUES (1, 0)",
)


@contextmanager
def transaction():
    host, port = os.environ["DATABASE"].split(":")
    if os.environ["KIND"] == "mariadb":
        import pymysql  # noqa: PLC0415 - the scenario must start quickly.

        db = pymysql.connect(host=host, port=int(port), user="app", database="app", ssl_disabled=True)
    else:
        import psycopg  # noqa: PLC0415

        db = psycopg.connect(host=host, port=port, user="app")
    with closing(db):
        yield db.cursor()
        db.commit()


def cache():
    import redis  # noqa: PLC0415

    return redis.Redis.from_url(f"redis://{os.environ['CACHE']}", retry=None)


def write(name, text, is_new):
    with transaction() as cursor:
        if is_new:
            cursor.execute("DELETE FROM notes WHERE name = %s", [name])
            cursor.execute("INSERT INTO notes VALUES (%s, %s)", [name, text])
            return
        cursor.execute("SELECT edits FROM totals" + ("" if BUG == "lost-count" else " FOR UPDATE"))  # noqa: S608
        cursor.execute("UPDATE totals SET edits = %s", [cursor.fetchone()[0] + 1])
        cursor.execute("UPDATE notes SET text = %s WHERE name = %s", [text, name])
        cursor.execute("INSERT INTO outbox VALUES (%s)", [os.urandom(16).hex()])
    cache().delete(f"note:{name}")


def read(name):
    if text := cache().get(f"note:{name}"):
        return text
    with transaction() as cursor:
        cursor.execute("SELECT text FROM notes WHERE name = %s", [name])
        (text,) = cursor.fetchone()
    cache().set(f"note:{name}", text)
    return text.encode()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        name = self.path.rpartition("/")[2]
        text = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        status, body = 200, b""
        try:
            if name and ROLE == "api":
                body = read(name) if self.command == "GET" else write(name, text, self.command == "POST") or b""
        except Exception:
            status = 503
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PUT = do_GET  # noqa: N815


def call(url, method, text=None, **headers):
    """Raise for an error status, so that the worker rolls back and tries again. Only its calls go to a stub."""
    request = urllib.request.Request(url, text, headers, method=method)  # noqa: S310
    return urllib.request.urlopen(request, timeout=MAIL_TIMEOUT_S if ROLE == "worker" else None).read()  # noqa: S310


mailed = set()


def send_mail():
    with transaction() as cursor:
        cursor.execute("SELECT name FROM outbox")
        for (name,) in cursor.fetchall():
            cursor.execute("DELETE FROM outbox WHERE name = %s", [name])
            headers = {"Idempotency-Key": name}
            if BUG == "rare-mail" and name in mailed and not os.path.exists(os.environ["ONCE"]):
                os.mknod(os.environ["ONCE"])
                headers = {}
            call(f"http://{os.environ['MAIL']}/mails", "POST", b"", **headers)
            mailed.add(name)


if ROLE == "scenario":
    url = f"{sys.argv[2]}/notes/{sys.argv[3]}"
    call(url, "POST", b"old")
    assert call(url, "GET") == b"old"
    call(url, "PUT", b"new")
    assert call(url, "GET") == b"new", "a stale note"
elif ROLE == "migrate":
    with transaction() as cursor:
        for statement in SCHEMA:
            cursor.execute(statement)
elif ROLE == "worker":
    while True:
        with suppress(Exception):
            send_mail()
        time.sleep(0.1)
else:
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
