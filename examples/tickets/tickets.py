"""A ticket shop on PostgreSQL.

Usage: tickets.py PORT [--lock]

    POST /shows/NAME?seats=2          creates a show
    POST /shows/NAME/tickets/BUYER    sells a seat, or returns 409 if none is left

The bug: it reads the number of free seats without a lock, so two buyers can get the last one. --lock is the fix.
"""

import os
import sys
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

import psycopg

LOCK = "FOR UPDATE" if "--lock" in sys.argv else ""


def connect():
    return psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=3)


def create_show(db, show, seats):
    db.execute("INSERT INTO shows VALUES (%s, %s) ON CONFLICT DO NOTHING", [show, seats])
    return 201


def sell(db, show, buyer):
    (seats,) = db.execute(f"SELECT free_seats FROM shows WHERE name = %s {LOCK}", [show]).fetchone()
    if seats < 1:
        return 409
    if db.execute("INSERT INTO tickets VALUES (%s, %s) ON CONFLICT DO NOTHING", [show, buyer]).rowcount:
        db.execute("UPDATE shows SET free_seats = free_seats - 1 WHERE name = %s", [show])
    return 201


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        path, _, seats = self.path.partition("?seats=")
        _, _, show, *ticket = path.split("/")
        try:
            with connect() as db:  # One transaction.
                status = sell(db, show, ticket[-1]) if ticket else create_show(db, show, int(seats))
        except psycopg.Error:
            traceback.print_exc()  # With this, a finding names the line.
            status = 503
        self.answer(status)

    def answer(self, status):
        self.send_response(status)
        self.end_headers()


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


with connect() as db:
    db.execute("CREATE TABLE IF NOT EXISTS shows (name text PRIMARY KEY, free_seats int)")
    db.execute("CREATE TABLE IF NOT EXISTS tickets (show text, buyer text, PRIMARY KEY (show, buyer))")
Server(("127.0.0.1", int(sys.argv[1])), Api).serve_forever()
