"""A program with a route for each kind of store, a server with its own protocol, and a scenario with a WebSocket."""

import os
import socket
import sqlite3
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

SCHEMA = """
    CREATE TABLE IF NOT EXISTS notes (until date);
    ALTER TABLE notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    DROP POLICY IF EXISTS only_add ON notes; CREATE POLICY only_add ON notes FOR INSERT WITH CHECK (true)
"""


def execute(statement):
    import psycopg  # noqa: PLC0415 - slow, and the scenario does not need it.

    with psycopg.connect(os.environ["DATABASE"]) as database:
        database.execute(statement)


def connect(address):
    return socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])))


def call(service):
    with connect(os.environ[service]) as connection:
        connection.sendall(b"put\n")
        connection.recv(1)


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(101 if self.headers["Upgrade"] else 204)
        self.end_headers()
        if self.headers["Upgrade"]:
            self.wfile.write(self.rfile.readline().upper())

    def do_POST(self):
        if self.path == "/file":
            with closing(sqlite3.connect(sys.argv[3])) as database:
                database.executescript("CREATE TABLE IF NOT EXISTS points (n); INSERT INTO points VALUES (1)")
        else:
            call(self.path[1:].upper())
        self.do_GET()


def serve_own_protocol():
    listener = socket.create_server(("127.0.0.1", int(sys.argv[2])))
    while True:
        with listener.accept()[0] as connection:
            if connection.recv(4) and "DATABASE" in os.environ:
                execute("INSERT INTO notes VALUES ('infinity')")
            connection.sendall(b"k")


def run_scenario(url):
    with connect(url) as live:
        live.sendall(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: WebSocket\r\n\r\n")
        for path in ("file", "vault", "notes"):
            urlopen(f"{url}/{path}", b"").close()  # noqa: S310 - the URL of chaosctl.
        live.sendall(b"hello\n")
        assert live.makefile().read().endswith("HELLO\n")


if __name__ == "__main__":
    if "DATABASE" in os.environ:
        execute(SCHEMA)
    match sys.argv[1]:
        case "api":
            ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
        case "server":
            serve_own_protocol()
        case "scenario":
            run_scenario(sys.argv[2])
