"""Redeems a voucher. It checks and then inserts without a lock, so a double click redeems it twice."""

import sys
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200)

    def do_POST(self):
        try:
            with psycopg.connect() as database:
                if not database.execute("SELECT 1 FROM redeemed WHERE code = %s", [self.path]).fetchone():
                    database.execute("INSERT INTO redeemed VALUES (%s)", [self.path])
        except psycopg.Error:
            traceback.print_exc()
            self.answer(500)
        else:
            self.answer(200)

    def answer(self, status):
        self.send_response(status)
        self.end_headers()


if sys.argv[1] == "migrate":
    with psycopg.connect() as database:
        database.execute("CREATE TABLE IF NOT EXISTS redeemed (code text)")
else:
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
