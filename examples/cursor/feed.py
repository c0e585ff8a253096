"""The API adds events to a table. A reader polls that table, and makes a notification of each.

Usage: feed.py migrate | api PORT | reader

BUG=skipped-row   The reader asks for `id > position`. But IDs are drawn in one order and committed in another, so it
                  never sees an event that commits after a later one. The fix marks each event as handled.
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

import psycopg

BUG = os.environ.get("BUG")


def transaction():
    return psycopg.connect(os.environ["DATABASE_URL"])


def migrate():
    with transaction() as db:
        db.execute("CREATE TABLE events (id bigserial PRIMARY KEY, author text, is_handled boolean DEFAULT false)")
        db.execute("CREATE TABLE notifications (author text)")
        db.execute("CREATE TABLE cursors (name text PRIMARY KEY, position bigint)")
        db.execute("INSERT INTO cursors VALUES ('reader', 0)")


def post(author):
    with transaction() as db:
        db.execute("INSERT INTO events (author) VALUES (%s)", [author])
    return 201


def read():
    if BUG == "skipped-row":
        is_new, mark = "id > (SELECT position FROM cursors)", "UPDATE cursors SET position = %s"
    else:
        is_new, mark = "NOT is_handled", "UPDATE events SET is_handled = true WHERE id = %s"
    with transaction() as db:
        for event, author in db.execute(f"SELECT id, author FROM events WHERE {is_new} ORDER BY id").fetchall():
            db.execute("INSERT INTO notifications VALUES (%s)", [author])
            db.execute(mark, [event])


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        try:
            status = post(self.path.rpartition("/")[2])
        except psycopg.OperationalError:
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
elif sys.argv[1] == "reader":
    while True:
        time.sleep(0.3)
        try:
            read()
        except psycopg.OperationalError as error:
            print(error, flush=True)
