"""Books a trip as a saga: charge the customer, then take a room. If a step fails, compensate.

Usage: saga.py trips|payments|hotels PORT, or saga.py migrate

The bug: it compensates only the steps that have answered. A step whose answer was lost has happened too, so the
customer pays for a trip that has failed. COMPENSATE=all is the fix.
"""

import os
import sys
import time
import uuid
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from threading import Thread
from urllib.request import urlopen

import psycopg

PRICE = 120
STEPS = [("PAYMENTS_URL", "charge", "refund"), ("HOTELS_URL", "book", "cancel")]
SCHEMA = """
CREATE TABLE trips (id text PRIMARY KEY, status text, begun timestamptz DEFAULT now());
CREATE TABLE payments (trip text PRIMARY KEY, status text);
CREATE TABLE ledger (trip text, kind text, amount int, PRIMARY KEY (trip, kind));
CREATE TABLE bookings (trip text PRIMARY KEY, status text, hotel text);
CREATE TABLE hotels (name text PRIMARY KEY, rooms_free int);
INSERT INTO hotels VALUES ('ritz', 100000), ('inn', 0);
"""


def connect():
    return psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=3)


def query(sql, *values):
    with connect() as db:
        return db.execute(sql, values).fetchall()


# The coordinator.


def call(service, action, trip, hotel):
    urlopen(f"{os.environ[service]}/{action}?{trip}&{hotel}", data=b"", timeout=2).close()


def move(trip, old, new):
    return query("UPDATE trips SET status = %s WHERE id = %s AND status = %s RETURNING id", new, trip, old)


def book_trip(hotel):
    trip, answered = str(uuid.uuid4()), []
    query("INSERT INTO trips VALUES (%s, 'started') RETURNING id", trip)
    with suppress(OSError):
        for step in STEPS:
            call(step[0], step[1], trip, hotel)
            answered.append(step)
        if move(trip, "started", "booked"):
            return 201
    compensate(trip, STEPS if os.environ["COMPENSATE"] == "all" else answered)
    return 409


def compensate(trip, steps):
    if query(
        "UPDATE trips SET status = 'undoing' WHERE id = %s AND status IN ('started', 'undoing') RETURNING id", trip
    ):
        for service, _action, compensation in reversed(steps):
            call(service, compensation, trip, "")
        move(trip, "undoing", "failed")


def recover():
    while True:
        time.sleep(0.5)
        with suppress(OSError, psycopg.Error):
            stuck = "SELECT id FROM trips WHERE status IN ('started', 'undoing') AND begun < now() - interval '4s'"
            for (trip,) in query(stuck):
                compensate(trip, STEPS)


# The participants. A compensation always leaves a row, which refuses a step that comes after it.


def charge(db, trip, _hotel):
    if not db.execute("INSERT INTO payments VALUES (%s, 'paid') ON CONFLICT DO NOTHING", [trip]).rowcount:
        return 409
    db.execute("INSERT INTO ledger VALUES (%s, 'charge', %s)", [trip, -PRICE])
    return 200


def refund(db, trip, _hotel):
    db.execute("INSERT INTO payments VALUES (%s, 'refunded') ON CONFLICT DO NOTHING", [trip])
    if db.execute("UPDATE payments SET status = 'refunded' WHERE trip = %s AND status = 'paid'", [trip]).rowcount:
        db.execute("INSERT INTO ledger VALUES (%s, 'refund', %s)", [trip, PRICE])
    return 200


def book(db, trip, hotel):
    take = "UPDATE hotels SET rooms_free = rooms_free - 1 WHERE name = %s AND rooms_free > 0"
    is_new = db.execute("INSERT INTO bookings VALUES (%s, 'booked', %s) ON CONFLICT DO NOTHING", [trip, hotel]).rowcount
    if is_new and db.execute(take, [hotel]).rowcount:
        return 200
    db.rollback()
    return 409


def cancel(db, trip, _hotel):
    db.execute("INSERT INTO bookings VALUES (%s, 'cancelled') ON CONFLICT DO NOTHING", [trip])
    booked = "UPDATE bookings SET status = 'cancelled' WHERE trip = %s AND status = 'booked' RETURNING hotel"
    for (hotel,) in db.execute(booked, [trip]).fetchall():
        db.execute("UPDATE hotels SET rooms_free = rooms_free + 1 WHERE name = %s", [hotel])
    return 200


ACTIONS = {"/charge": charge, "/refund": refund, "/book": book, "/cancel": cancel}


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        path, _, arguments = self.path.partition("?")
        try:
            if path == "/trips":
                status = book_trip(arguments.removeprefix("hotel="))
            else:
                with connect() as db:  # One transaction.
                    status = ACTIONS[path](db, *arguments.split("&"))
        except (OSError, psycopg.Error):
            status = 503
        self.answer(status)

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if sys.argv[1] == "migrate":
    with connect() as db:
        db.execute(SCHEMA)
else:
    if sys.argv[1] == "trips":
        Thread(target=recover, daemon=True).start()
    Server(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
