"""Version 1 of a small service for contacts: POST /contacts, and GET, PUT and DELETE /contacts/ID.

All replicas share one SQLite file, as yours may share a database server. The column `name` is to become `full_name`.
rename.py and expand.py are two attempts at that version 2, and differ from this one only in their SQL.
"""

import json
import os
import select
import signal
import sqlite3
import threading
import traceback
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer

SCHEMA = "CREATE TABLE IF NOT EXISTS contacts (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT, city TEXT)"

STATEMENTS = {
    "POST": "INSERT INTO contacts (name, city) VALUES (:name, :city)",
    "GET": "SELECT id, name, city FROM contacts WHERE id = :id",
    "PUT": "UPDATE contacts SET name = :name, city = :city WHERE id = :id",
    "DELETE": "DELETE FROM contacts WHERE id = :id",
}

NOT_FOUND = 404, {"error": "no such contact"}


def connect():
    database = sqlite3.connect(os.environ["DATABASE"], isolation_level=None)
    database.row_factory = sqlite3.Row
    database.execute("PRAGMA synchronous = off")  # Keeps the example quick. A release has no power cut.
    return closing(database)


def migrate(statement):
    with connect() as database:
        database.execute(statement)


def serve(statements):
    """Serve until SIGTERM, and then finish the requests in flight."""
    migrate(SCHEMA)
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    host, port = os.environ["LISTEN"].split(":")
    with Server((host, int(port)), Handler) as server:
        server.statements = statements
        # Closing the port resets connections that wait to be accepted, so take those first.
        while not stopping.is_set() or select.select([server], [], [], 0)[0]:
            server.handle_request()


class Handler(BaseHTTPRequestHandler):
    def handle_request(self):
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            status, document = self.route(json.loads(content) if content else {})
        except sqlite3.Error as error:
            traceback.print_exc()
            status, document = 500, {"error": str(error)}
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_DELETE = handle_request  # noqa: N815 - the names that http.server looks for.

    def route(self, body):
        """Return the status and the body of the response."""
        if self.path == "/health":
            return 200, {}
        parameters = {**body, "id": self.path.removeprefix("/contacts/")}
        with connect() as database:
            cursor = database.execute(self.server.statements[self.command], parameters)
            row = cursor.fetchone()
        if self.command == "POST":
            return 201, {"id": cursor.lastrowid}
        if self.command == "GET":
            return (200, dict(row)) if row else NOT_FOUND
        return (200, {}) if cursor.rowcount else NOT_FOUND

    def log_message(self, *_): ...


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.
    daemon_threads = False  # Closing the server waits for its requests.
    request_queue_size = 128
    timeout = 0.05


if __name__ == "__main__":
    serve(STATEMENTS)
