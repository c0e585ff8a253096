"""A shop that chooses its own IDs, with files for tables. Usage: migrate | api PORT | bank PORT | worker.

The worker pays each order at the bank, and repeats that after an error. With REFUNDS=yes, it refunds every fourth
order. The environment variable BUG plants one of these:

    twice           The bank charges again for a repeated payment.
    twice-at-times  The same, and the worker also repeats the first payment that had an error.
    refunds-twice   The bank refunds again for a repeated refund.
    stuck           The worker hangs after an error.
    drops           The worker skips the order after an error.
    late            The first order with an error waits for the second error.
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
CHARGES_AGAIN = ROLE == "bank" and BUG in ("twice", "twice-at-times", "slow-race")


def rows(table):
    return Path(table).read_text().split()


def insert(table, value):
    with Path(table).open("a") as file:
        file.write(f"{value}\n")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        backlog = len(rows("orders")) - len(rows("handled"))
        self.answer({"payments": [{"order": row} for row in rows("payments")], "backlog": backlog})

    def do_POST(self):
        table, key = ("orders", f"o-{self.path[1:]}") if ROLE == "api" else ("payments", Path(self.path).name)
        if key not in rows(table) or CHARGES_AGAIN:
            insert(table, key)
        if (ROLE, BUG) == ("api", "slow-race"):
            time.sleep(1)
            if key not in rows("payments"):
                pay(key)
        self.answer({"order": key})

    def do_DELETE(self):
        if self.path[1:] not in rows("refunds") or BUG == "refunds-twice":
            insert("refunds", self.path[1:])
        self.answer({})

    def answer(self, body):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def pay(order):
    """Pay an order, and refund it if it is its turn. The result is true if the worker may move on."""
    is_refunded = "REFUNDS" in os.environ and len(rows("handled")) % 4 == 3
    return ask_bank("POST", order) and (not is_refunded or ask_bank("DELETE", order))


def ask_bank(method, order):
    """Send one request. The result is true if the bank answered, or if a bug hides the error."""
    if BUG == "exits":
        sys.exit("cannot pay")
    try:
        if BUG == "unreadable":
            with socket.create_connection(("127.0.0.1", int(os.environ["BANK_PORT"]))) as bank:
                bank.sendall(b"\x16\x03\x01\x00\x10" + bytes(12) + b"\r\n\r\n")  # Like the start of TLS.
                bank.recv(1)
        with socket.create_connection(("127.0.0.1", int(os.environ["BANK_PORT"]))) as bank:
            folder = "/" + "/".join("x" * (len(rows("handled")) + 1)) if BUG == "new-paths" else ""
            bank.sendall(f"{method} {folder}/{order} HTTP/1.0\r\n\r\n".encode())
            return bank.makefile().read()
    except OSError:
        time.sleep(3600 if BUG == "stuck" else 0.1)
        if BUG == "twice-at-times" and not rows("errors"):
            insert("errors", order)
            pay(order)
        return BUG == "drops" or (BUG == "late" and put_off(order))


def put_off(order):
    """Skip the first order with an error, and pay it at later errors. Return whether `order` is skipped."""
    insert("errors", order)
    first, *later = rows("errors")
    if later:
        pay(first)
    return not later


if ROLE == "migrate":
    for name in ("orders", "handled", "payments", "refunds", "errors"):
        Path(name).write_text("")
elif ROLE == "worker":
    connection = socket.create_server(("127.0.0.1", 0))  # Shows chaosctl that the worker has started.
    while True:
        waiting = rows("orders")[len(rows("handled")) :]
        if waiting and (BUG == "slow-race" or pay(waiting[0])):
            insert("handled", waiting[0])
        time.sleep(0.02)
else:
    server = ThreadingHTTPServer if (ROLE, BUG) == ("api", "slow-race") else HTTPServer
    server(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
