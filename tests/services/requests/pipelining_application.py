"""An API that sends four requests to a bank in one write, for test_labels.py. Usage: api PORT | bank PORT.

The API ignores errors. Its first request lacks the ID of the order, as a poll would. With OUTSIDER=PORT, it also keeps
connections that chaosctl cannot label.
"""

import os
import socket
import sys
import threading
from contextlib import suppress
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

TLS_CLIENT_HELLO = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"

ROLE = sys.argv[1]
BANK_ADDRESS = ("127.0.0.1", int(os.environ["BANK_PORT"]))


def insert(table, row):
    """Append a row to a table, which is a file that the tests read."""
    with Path(table).open("a") as file:
        file.write(f"{row}\n")


def encode_post(path, body):
    return f"POST {path} HTTP/1.1\r\nHost: bank\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def connect_to_unix_socket():
    connection = socket.socket(socket.AF_UNIX)
    connection.connect("bank.socket")
    return connection


@cache
def keep_unlabelled_connections(port):
    """Open one connection that looks like TLS, and two that bypass the proxy. The cache keeps them open."""
    encrypted = socket.create_connection(BANK_ADDRESS)
    encrypted.sendall(TLS_CLIENT_HELLO)
    outsider = socket.create_connection(("127.0.0.1", port))
    return encrypted, outsider, connect_to_unix_socket()


def place_order(order_id):
    insert("orders", order_id)
    if "OUTSIDER" in os.environ:
        keep_unlabelled_connections(int(os.environ["OUTSIDER"]))
    requests = [
        encode_post("/pay", "poll"),
        encode_post("/reserve", f"{order_id} 1"),
        encode_post("/pay", f"{order_id} 2"),
        encode_post("/pay", f"{order_id} 3"),
    ]
    with suppress(OSError), socket.create_connection(BANK_ADDRESS) as bank:
        bank.sendall(b"".join(requests))
        bank.shutdown(socket.SHUT_WR)
        bank.makefile().read()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        with suppress(OSError):  # After a reset, go on with the requests that have arrived.
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    def do_POST(self):
        if ROLE == "api":
            place_order(self.path[1:])
        else:
            insert("received", self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.do_GET()


def accept_and_keep_connections(listener):
    connections = []
    while True:
        connections.append(listener.accept())


Path("orders").touch()
if ROLE == "bank":
    listener = socket.create_server("bank.socket", family=socket.AF_UNIX)
    threading.Thread(target=accept_and_keep_connections, args=(listener,), daemon=True).start()
    own_connection = connect_to_unix_socket()  # A program that talks to itself bypasses nothing.
ThreadingHTTPServer.server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which is slow on some Macs.
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
