"""The API of examples/lock as two programs. One takes the lock, and the other has the accounts and their tokens."""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import psycopg
import redis

FENCE = "" if os.environ.get("BUG") else "WHERE token = %(token)s"
STATEMENTS = {
    "/open": "UPDATE accounts SET token = token + 1 RETURNING token, balance",
    "/write": f"UPDATE accounts SET balance = %(balance)s {FENCE} RETURNING balance",  # noqa: S608 (a constant)
}


def call(path, **values):
    return json.load(urlopen(sys.argv[2] + path, json.dumps(values).encode()))  # noqa: S310 (the test gives the URL)


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer("ready")

    def do_POST(self):
        if self.path in STATEMENTS:
            values = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
                row = db.execute(STATEMENTS[self.path], values).fetchone()
        else:
            with redis.Redis.from_url(os.environ["LOCKS_URL"]).lock("lock:account", timeout=2):
                token, balance = call("/open")
                row = call("/write", token=token, balance=balance + 10)
        self.answer(row)

    def answer(self, row):
        self.send_response(200 if row else 409)
        self.end_headers()
        self.wfile.write(json.dumps(row).encode())


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Api).serve_forever()
