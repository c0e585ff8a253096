"""A table of Turso with MVCC, behind HTTP. The server makes the IDs, and POST /checkpoint empties the log."""

import json
import sys
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer

import turso

port, data = sys.argv[1:]
database = turso.connect(f"{data}/store.db", isolation_level=None)


def execute(statement, *parameters):
    return database.execute(statement, parameters).fetchall()


execute("PRAGMA journal_mode = mvcc")
execute("CREATE TABLE IF NOT EXISTS notes (id TEXT PRIMARY KEY, text INTEGER, edits INTEGER)")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/":
            self.answer(200, [text for (text,) in execute("SELECT text FROM notes")])
        elif rows := execute("SELECT text FROM notes WHERE id = ?", self.path[1:]):
            self.answer(200, rows[0][0])
        else:
            self.answer(404)

    def do_POST(self):
        if self.path == "/checkpoint":
            self.answer(200, execute("PRAGMA wal_checkpoint(TRUNCATE)"))
            return
        note_id = uuid.uuid4().hex
        execute("INSERT INTO notes VALUES (?, ?, 0)", note_id, self.read_text())
        self.answer(201, {"id": note_id})

    def do_PUT(self):
        note_id, text = self.path[1:], self.read_text()
        execute("BEGIN")  # The bug needs two upserts of one row in one transaction.
        execute("INSERT INTO notes VALUES (?, ?, 0) ON CONFLICT (id) DO UPDATE SET text = excluded.text", note_id, text)
        execute("INSERT INTO notes VALUES (?, ?, 0) ON CONFLICT (id) DO UPDATE SET edits = edits + 1", note_id, text)
        execute("COMMIT")
        self.answer(200)

    def do_DELETE(self):
        execute("DELETE FROM notes WHERE id = ?", self.path[1:])
        self.answer(200)

    def read_text(self):
        return int(self.rfile.read(int(self.headers["Content-Length"])))

    def answer(self, status, document=None):
        body = json.dumps(document).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(HTTPServer):
    request_queue_size = 64
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


Server(("127.0.0.1", int(port)), Handler).serve_forever()
