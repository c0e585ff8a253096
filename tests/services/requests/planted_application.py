"""A shop that chooses its own IDs, with files for tables. Usage: migrate | api PORT | bank PORT | worker.

The worker pays each order at the bank, and repeats that after an error. With REFUNDS=yes, it refunds every fourth
order. The environment variable BUG plants one of these:

    twice           The bank charges again for a repeated payment.
    stuck           The worker hangs after an error.
    drops           The worker skips the order after an error.
    exits           The worker exits instead of paying.
    slow-race       The API pays. It takes a second, and then checks for an earlier payment without a lock.
    new-paths       Each call to the bank has another path.
    unreadable      The worker also sends noise to the bank.
"""

import json
import os
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from pathlib import Path

BUG = os.environ.get("BUG")
ROLE = sys.argv[1]
TABLES = ("orders", "handled", "payments", "refunds")
REFUND_EVERY = 4
TLS_LOOKALIKE = b"\x16\x03\x01\x00\x10" + bytes(12) + b"\r\n\r\n"
POLL_S = 0.02
RETRY_S = 0.1
BANK_TIMEOUT_S = 5
HANG_S = 3600
CHARGES_AGAIN = ROLE == "bank" and BUG in ("twice", "slow-race")


def read_table(table):
    return Path(table).read_text().split()


def insert(table, value):
    with Path(table).open("a") as file:
        file.write(f"{value}\n")


class Handler(BaseHTTPRequestHandler):
    """Both the API, which takes orders, and the bank, which takes payments and refunds."""

    def do_GET(self):
        backlog = len(read_table("orders")) - len(read_table("handled"))
        self.answer({"payments": [{"order": row} for row in read_table("payments")], "backlog": backlog})

    def do_POST(self):
        if ROLE == "api":
            table, key = "orders", f"o-{self.path[1:]}"
        else:
            table, key = "payments", Path(self.path).name
        if key not in read_table(table) or CHARGES_AGAIN:
            insert(table, key)
        if (ROLE, BUG) == ("api", "slow-race"):
            time.sleep(1)
            if key not in read_table("payments"):
                pay(key)
        self.answer({"order": key})

    def do_DELETE(self):
        if self.path[1:] not in read_table("refunds"):
            insert("refunds", self.path[1:])
        self.answer({})

    def answer(self, body):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def pay(order):
    """Pay an order, and refund it if it is its turn. The result is true if the worker may move on."""
    order_number = len(read_table("handled")) + 1
    needs_refund = "REFUNDS" in os.environ and order_number % REFUND_EVERY == 0
    if not ask_bank("POST", order):
        return False
    return ask_bank("DELETE", order) if needs_refund else True


def ask_bank(method, order):
    """Send one request. The result is true if the bank accepted it, or if a bug hides the error."""
    if BUG == "exits":
        sys.exit("cannot pay")
    bank_address = ("127.0.0.1", int(os.environ["BANK_PORT"]))
    try:
        if BUG == "unreadable":
            with socket.create_connection(bank_address, BANK_TIMEOUT_S) as bank:
                bank.sendall(TLS_LOOKALIKE)
                bank.recv(1)
        with socket.create_connection(bank_address, BANK_TIMEOUT_S) as bank:
            folder = "/x" * (len(read_table("handled")) + 1) if BUG == "new-paths" else ""
            bank.sendall(f"{method} {folder}/{order} HTTP/1.0\r\n\r\n".encode())
            answer = bank.makefile().read()
    except OSError:
        return handle_bank_error()
    return bool(answer) and (answer.startswith("HTTP/1.0 200") or handle_bank_error())


def handle_bank_error():
    """Wait for the next try. Return whether a bug skips the order instead."""
    time.sleep(HANG_S if BUG == "stuck" else RETRY_S)
    return BUG == "drops"


def migrate():
    for table in TABLES:
        Path(table).write_text("")


def work():
    """Pay the orders one after the other. With slow-race, the API has paid them."""
    with socket.create_server(("127.0.0.1", 0)):  # Shows chaosctl that the worker has started.
        while True:
            waiting = read_table("orders")[len(read_table("handled")) :]
            if waiting and (BUG == "slow-race" or pay(waiting[0])):
                insert("handled", waiting[0])
            time.sleep(POLL_S)


def serve(port):
    server_class = ThreadingHTTPServer if (ROLE, BUG) == ("api", "slow-race") else HTTPServer
    server_class(("127.0.0.1", port), Handler).serve_forever()


if ROLE == "migrate":
    migrate()
elif ROLE == "worker":
    work()
else:
    serve(int(sys.argv[2]))
