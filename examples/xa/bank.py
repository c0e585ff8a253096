"""A bank that moves money from PostgreSQL to MariaDB with two-phase commit.

    prepare both branches --> log the decision --> commit both branches

If the API fails on the way, the recovery ends the prepared branches. Without a logged decision, it decides to abort.

Usage: bank.py migrate | api PORT | recovery

BUG=late-decision   The API logs its decision after the commits.
BUG=in-doubt        The recovery only looks for a decision, and never makes one.
"""

import os
import sys
import time
import uuid
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

import psycopg
import pymysql

BUG = os.environ.get("BUG")
ERRORS = (psycopg.Error, pymysql.Error)


def connect_checking():
    return closing(psycopg.connect(os.environ["CHECKING_URL"], autocommit=True))


def connect_savings():
    host, port = os.environ["SAVINGS_ADDRESS"].split(":")
    return pymysql.connect(host=host, port=int(port), user="app", database="app", autocommit=True, ssl_disabled=True)


def migrate():
    with connect_checking() as checking, connect_savings() as savings:
        for db in (checking, savings):
            db.cursor().execute("CREATE TABLE accounts (owner varchar(20) PRIMARY KEY, balance int)")
            db.cursor().execute("INSERT INTO accounts VALUES ('ann', 1000000)")
        checking.execute("CREATE TABLE decisions (xid text PRIMARY KEY, outcome text)")


def decide(log, xid, outcome):
    """Log a decision, and return the one that counts: the first."""
    log.execute("INSERT INTO decisions VALUES (%s, %s) ON CONFLICT DO NOTHING", [xid, outcome])
    return decision(log, xid)


def decision(log, xid):
    row = log.execute("SELECT outcome FROM decisions WHERE xid = %s", [xid]).fetchone()
    return row and row[0]


def transfer(owner, amount):
    xid = uuid.uuid4().hex
    with connect_checking() as checking, connect_savings() as savings:
        checking.execute("BEGIN")
        checking.execute("UPDATE accounts SET balance = balance - %s WHERE owner = %s", [amount, owner])
        savings.query(f"XA START '{xid}'")
        savings.cursor().execute("UPDATE accounts SET balance = balance + %s WHERE owner = %s", [amount, owner])
        savings.query(f"XA END '{xid}'")

        checking.execute(f"PREPARE TRANSACTION '{xid}'")
        savings.query(f"XA PREPARE '{xid}'")
        outcome = "commit" if BUG == "late-decision" else decide(checking, xid, "commit")
        checking.execute(f"{outcome} PREPARED '{xid}'")
        savings.query(f"XA {outcome} '{xid}'")
        if BUG == "late-decision":
            decide(checking, xid, "commit")
    return outcome == "commit"


def recover(earlier):
    """End the branches that were prepared in the last round already. Return those of this round."""
    with connect_checking() as checking, connect_savings() as connection, connection.cursor() as savings:
        savings.execute("XA RECOVER")
        in_savings = {xid.decode() for *_, xid in savings}
        in_checking = {xid for (xid,) in checking.execute("SELECT gid FROM pg_prepared_xacts")}
        for xid in (in_checking | in_savings) & earlier:
            outcome = decision(checking, xid) if BUG == "in-doubt" else decide(checking, xid, "rollback")
            if outcome and xid in in_checking:
                checking.execute(f"{outcome} PREPARED '{xid}'")
            if outcome and xid in in_savings:
                savings.execute(f"XA {outcome} '{xid}'")
    return in_checking | in_savings


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        try:
            self.answer(201 if transfer("ann", 30) else 503)
        except ERRORS:
            self.answer(503)

    def answer(self, status):
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if sys.argv[1] == "migrate":
    migrate()
elif sys.argv[1] == "api":
    Server(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
elif sys.argv[1] == "recovery":
    prepared = set()
    while True:
        with suppress(*ERRORS):
            prepared = recover(prepared)
        time.sleep(1)
