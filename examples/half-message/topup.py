"""A phone is topped up with a transactional message, as in RocketMQ. Each service has its own tables.

    client --> bank --> broker --> phones

The bank sends a *half message*, which the broker keeps hidden. Then it takes the money in a local transaction, and
tells the broker to deliver the message. If the broker hears nothing for 2 s, it *checks back* with the bank.

Usage: topup.py migrate | bank PORT | broker PORT | phones PORT

BUG=early-rollback   The check-back answers "rollback" if it finds no outcome, though the transaction may still commit.
"""

import os
import sys
import threading
import time
import uuid
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from urllib.parse import parse_qsl, urlencode
from urllib.request import urlopen

import psycopg

BUG = os.environ.get("BUG")
ROLE = sys.argv[1]
AMOUNT = 30
ERRORS = (OSError, HTTPException, psycopg.Error)


def transaction():
    return psycopg.connect(os.environ["DATABASE_URL"])


def call(service, path, **fields):
    with urlopen(os.environ[f"{service.upper()}_URL"] + path, urlencode(fields).encode(), timeout=2) as response:
        return response.read().decode()


def migrate():
    with transaction() as db:
        db.execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int)")
        db.execute("INSERT INTO accounts VALUES (1, 1000000)")
        db.execute("CREATE TABLE outcomes (message text PRIMARY KEY, outcome text)")
        db.execute("CREATE TABLE messages (id text PRIMARY KEY, phone text, state text, created_at timestamptz)")
        db.execute("CREATE TABLE credits (message text PRIMARY KEY, phone text, amount int)")


# The bank.


def top_up(phone):
    message = str(uuid.uuid4())
    call("broker", "/half", message=message, phone=phone)
    with transaction() as db:
        db.execute("UPDATE accounts SET balance = balance - %s", [AMOUNT])
        db.execute("INSERT INTO outcomes VALUES (%s, 'commit')", [message])
    try:
        call("broker", "/end", message=message, outcome="commit")
    except OSError as error:
        print("left to the check-back:", error, flush=True)


def check(message):
    with transaction() as db:
        if BUG != "early-rollback":  # The primary key lets only one win: this rollback, or the local transaction.
            db.execute("INSERT INTO outcomes VALUES (%s, 'rollback') ON CONFLICT DO NOTHING", [message])
        row = db.execute("SELECT outcome FROM outcomes WHERE message = %s", [message]).fetchone()
    return row[0] if row else "rollback"


# The broker.


def keep_half(message, phone):
    with transaction() as db:
        db.execute("INSERT INTO messages VALUES (%s, %s, 'half', now())", [message, phone])


def end(message, outcome):
    move(message, "half", {"commit": "ready", "rollback": "discarded"}[outcome])


def move(message, old, new):
    with transaction() as db:
        db.execute("UPDATE messages SET state = %s WHERE id = %s AND state = %s", [new, message, old])


def deliver_and_check_back():
    due = "state = 'ready' OR state = 'half' AND created_at < now() - interval '2 seconds'"
    while True:
        time.sleep(0.3)
        try:
            with transaction() as db:
                messages = db.execute(f"SELECT id, phone, state FROM messages WHERE {due}").fetchall()
            for message, phone, state in messages:
                if state == "half":
                    end(message, call("bank", "/check", message=message))
                else:
                    call("phones", "/credits", message=message, phone=phone)
                    move(message, "ready", "delivered")
        except ERRORS as error:
            print(error, flush=True)


# The phone company.


def add_credit(message, phone):
    with transaction() as db:
        db.execute("INSERT INTO credits VALUES (%s, %s, %s) ON CONFLICT DO NOTHING", [message, phone, AMOUNT])


ROUTES = {"/topups": top_up, "/check": check, "/half": keep_half, "/end": end, "/credits": add_credit}


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        fields = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        try:
            self.answer(200, ROUTES[self.path](**fields) or "")
        except ERRORS:
            self.answer(503)

    def answer(self, status, text=""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if ROLE == "migrate":
    migrate()
else:
    if ROLE == "broker":
        threading.Thread(target=deliver_and_check_back, daemon=True).start()
    Server(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
