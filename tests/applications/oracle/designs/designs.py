"""Usage: designs.py PORT. Each route is a common design for which the oracle has a special case.

trials.toml breaks the call to a partner in each. Run it, and keep its result as "designs" with keep.py.
"""

import os
import sys
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
import redis

SCHEMA = """
CREATE TABLE partners (id int);
CREATE TABLE trips (id serial PRIMARY KEY, owner text, status text, step text);
CREATE TABLE tours (id serial PRIMARY KEY, owner text, state int);
CREATE TABLE charges (id serial PRIMARY KEY, owner text, status text);
CREATE TABLE ledger (id serial PRIMARY KEY, owner text, amount int);
CREATE TABLE refunds (id serial PRIMARY KEY, owner text, amount int);
CREATE TABLE notes (id serial PRIMARY KEY, owner text);
CREATE TABLE posts (id serial PRIMARY KEY, owner text);
CREATE TABLE receipts (id serial PRIMARY KEY, owner text);
CREATE TABLE jobs (id serial PRIMARY KEY, owner text, status text, tries int, worker text, error text, meta jsonb);
CREATE TABLE hotels (id int PRIMARY KEY, free int, version int, last_post int);
INSERT INTO hotels VALUES (1, 9000, 0, 0);
"""
START = "INSERT INTO trips (owner, status) VALUES (%(id)s, 'started')"
BOOK = "UPDATE trips SET status = 'booked' WHERE owner = %(id)s AND status = 'started'"
FAIL = BOOK.replace("booked", "failed")
CANCEL = "UPDATE trips SET status = 'cancelled' WHERE owner = %(id)s"
NOTE = "INSERT INTO notes (owner) VALUES (%(id)s)"
RECEIPT = "INSERT INTO receipts (owner) VALUES (%(id)s)"
DEBIT = "INSERT INTO ledger (owner, amount) VALUES (%(id)s, -50)"
CREDIT = DEBIT.replace("-50", "50")
PAY_IF_OPEN = (
    "INSERT INTO ledger (owner, amount) SELECT owner, -50 FROM trips WHERE (owner, status) = (%(id)s, 'started')"
)
REFUND_IF_PAID = PAY_IF_OPEN.replace("-50", "50").replace("started", "booked")
TAKE_ROOM = "UPDATE hotels SET free = free - 1, version = version + 1"
FREE_ROOM = TAKE_ROOM.replace("- 1", "+ 1")
POINT = "UPDATE hotels SET last_post = (SELECT max(id) FROM posts)"
FINISH_JOB = "UPDATE jobs SET status = 'done' WHERE owner = %(id)s"

# The commits before the call, those after it, those after its failure, and the status of the answer then.
ROUTES = {
    "version": ([START, f"{TAKE_ROOM}; {NOTE}"], [BOOK], [FREE_ROOM, FAIL], 422),
    "items": ([START, f"{DEBIT}; {NOTE}"], [BOOK], [CREDIT, FAIL], 422),
    "key": ([NOTE, START], [BOOK], [FAIL], 422),
    "refund": ([START, DEBIT], [BOOK], [CREDIT.replace("ledger", "refunds"), FAIL], 422),
    "forgotten": ([f"{START}; {DEBIT}"], [BOOK], [FAIL], 422),  # A bug: the money is not given back.
    "number": (
        ["INSERT INTO tours (owner, state) VALUES (%(id)s, 0)"],
        [TAKE_ROOM, "UPDATE tours SET state = 1 WHERE state = 0"],
        ["UPDATE tours SET state = 2 WHERE state = 0"],
        422,
    ),
    "step": (
        ["INSERT INTO trips (owner, status, step) VALUES (%(id)s, 'started', 'paying')"],
        [BOOK.replace("SET", "SET step = 'over',")],
        [FAIL],
        422,
    ),
    "captured": (
        [START, "INSERT INTO charges (owner, status) VALUES (%(id)s, 'captured')"],
        [BOOK],
        ["UPDATE charges SET status = 'stuck' WHERE owner = %(id)s", FAIL],
        422,
    ),
    "order": ([START], [f"{PAY_IF_OPEN}; {BOOK}"], [], 503),
    "cancel": ([f"{REFUND_IF_PAID}; {CANCEL}"], [], [], 503),
    "gap": ([], [NOTE.replace("notes", "posts"), POINT], ["SELECT nextval('posts_id_seq')"], 503),
    "receipt": ([RECEIPT], [], [RECEIPT], 200),
    "job": (
        ["INSERT INTO jobs (owner, status, tries, worker, meta) VALUES (%(id)s, 'running', 1, 'ann', '{}')"],
        [FINISH_JOB],
        [FINISH_JOB.replace("SET", """SET tries = 2, worker = 'ben', error = 'reset', meta = '{"waits": [5]}',""")],
        200,
    ),
}
KEY_LIFE_S = {"lock": 60, "session": 86400}


def commit(statements, owner):
    with psycopg.connect(os.environ["DATABASE_URL"]) as db:
        for statement in statements.split(";"):
            db.execute(statement, {"id": owner})


def call_partner():
    with suppress(psycopg.OperationalError):
        commit("SELECT id FROM partners", "")
        return True
    return False


def run_steps(route, owner, *, is_declined):
    before, after, after_failure, status = ROUTES[route]
    for statements in before:
        commit(statements, owner)
    if is_declined:
        after = [CREDIT, FAIL]
    elif call_partner():
        status = 200
    else:
        after = after_failure
    for statements in after:
        commit(statements, owner)
    return status


def use_key(route, owner):
    keys, name = redis.Redis.from_url(os.environ["KEYS_URL"]), f"{route}:{owner}"
    if route == "cache":
        if not keys.get(name) and call_partner():
            keys.set(name, "partners")
    elif route == "hits":
        keys.incr(name)
        if not call_partner():
            return 422
        commit(NOTE, owner)
    elif call_partner():
        keys.set(name, "open", ex=KEY_LIFE_S[route])
    return 200


class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        _, route, owner = self.path.split("/")
        if route in ROUTES:
            owner += " order" if route in ("order", "cancel") else ""  # Only these two share a trip.
            self.send_response(run_steps(route, owner, is_declined="Declined" in self.headers))
        else:
            self.send_response(use_key(route, owner) if owner else 200)
        self.end_headers()

    def do_GET(self):
        self.do_POST()


if __name__ == "__main__":
    with suppress(psycopg.errors.DuplicateTable):
        commit(SCHEMA, "")
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Api).serve_forever()
