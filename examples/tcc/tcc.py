"""A checkout with Try, Confirm and Cancel (TCC). Each service has its own tables.

    client --> orders --> wallet     Try freezes an amount. Confirm spends it, and Cancel gives it back.
                      --> stock

Usage: tcc.py migrate | orders PORT | wallet PORT | stock PORT

BUG=empty-rollback   A Cancel gives the amount back although no Try has frozen it.
BUG=hanging-try      A Cancel without a Try leaves no record, so a Try that comes after it freezes the amount for ever.
BUG=double-confirm   A Confirm that is sent again spends the amount again.
"""

import os
import sys
import threading
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from urllib.parse import parse_qsl, urlencode
from urllib.request import urlopen

import psycopg

BUG = os.environ.get("BUG")
ROLE = sys.argv[1]
AMOUNTS = {"wallet": 30, "stock": 2}
ERRORS = (OSError, psycopg.OperationalError)


def transaction():
    return psycopg.connect(os.environ["DATABASE_URL"])


def migrate():
    with transaction() as db:
        db.execute("CREATE TABLE orders (id text PRIMARY KEY, customer text, status text, created_at timestamptz)")
        for name in AMOUNTS:
            db.execute(f"CREATE TABLE {name} (id int PRIMARY KEY, available int, frozen int)")
            db.execute(f"INSERT INTO {name} VALUES (1, 1000000, 0)")
            db.execute(f"CREATE TABLE {name}_branches (order_id text PRIMARY KEY, customer text, state text)")


# The coordinator.


def place_order(customer):
    order = str(uuid.uuid4())
    with transaction() as db:
        db.execute("INSERT INTO orders VALUES (%s, %s, 'trying', now())", [order, customer])
    try:
        call_participants("try", order, customer)
    except OSError:
        return finish(order, "cancelling")
    return finish(order, "confirming")


def finish(order, decision):
    """Store the decision, unless there is one, and carry it out."""
    with transaction() as db:
        db.execute("UPDATE orders SET status = %s WHERE id = %s AND status = 'trying'", [decision, order])
        customer, status = db.execute("SELECT customer, status FROM orders WHERE id = %s", [order]).fetchone()
    phase, end = ("confirm", "confirmed") if status.startswith("confirm") else ("cancel", "cancelled")
    call_participants(phase, order, customer)
    with transaction() as db:
        db.execute("UPDATE orders SET status = %s WHERE id = %s", [end, order])
    return 201 if end == "confirmed" else 409


def call_participants(phase, order, customer):
    for name, amount in AMOUNTS.items():
        body = urlencode({"order": order, "customer": customer, "amount": amount}).encode()
        urlopen(f"{os.environ[f'{name.upper()}_URL']}/{phase}", body, timeout=2).close()


def recover():
    """Finish the orders that an error or a crash has left open."""
    overdue = "status NOT IN ('confirmed', 'cancelled') AND created_at < now() - interval '3 seconds'"
    while True:
        time.sleep(0.5)
        try:
            with transaction() as db:
                orders = db.execute(f"SELECT id FROM orders WHERE {overdue}").fetchall()
            for (order,) in orders:
                finish(order, "cancelling")
        except ERRORS as error:
            print(error, flush=True)


# A participant.


def take_part(phase, order, customer, amount):
    amount = int(amount)
    with transaction() as db:
        db.execute(f"SELECT 1 FROM {ROLE} FOR UPDATE")
        (state,) = db.execute(f"SELECT max(state) FROM {ROLE}_branches WHERE order_id = %s", [order]).fetchone()

        def move(new_state, available=0, frozen=0):
            db.execute(f"UPDATE {ROLE} SET available = available + %s, frozen = frozen + %s", [available, frozen])
            upsert = "VALUES (%s, %s, %s) ON CONFLICT (order_id) DO UPDATE SET state = excluded.state"
            db.execute(f"INSERT INTO {ROLE}_branches {upsert}", [order, customer, new_state])

        if phase == "try" and state is None:
            move("tried", available=-amount, frozen=amount)
        elif phase == "try" and state == "cancelled":
            return 409
        elif phase == "confirm" and (state == "tried" or BUG == "double-confirm"):
            move("confirmed", frozen=-amount)
        elif phase == "cancel" and (state == "tried" or (state is None and BUG == "empty-rollback")):
            move("cancelled", available=amount, frozen=-amount)
        elif phase == "cancel" and state is None and BUG != "hanging-try":
            move("cancelled")
    return 200


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        body = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        try:
            status = place_order(**body) if ROLE == "orders" else take_part(self.path[1:], **body)
        except ERRORS:
            status = 503
        self.answer(status)

    def answer(self, status):
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if ROLE == "migrate":
    migrate()
else:
    if ROLE == "orders":
        threading.Thread(target=recover, daemon=True).start()
    Server(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
