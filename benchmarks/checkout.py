"""A request like the checkout of a real shop, for application.py.

Usage: checkout.py migrate ROWS | api PORT | scenario

It has 116 messages: a transaction that reads each of 14 tables twice, and then updates and extends it. It is correct.
"""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.request import urlopen

# ruff: noqa: S608 - the names of the tables are ours.

TABLES = [f"table_{letter}" for letter in "abcdefghijklmn"]
LARGE_TABLES = TABLES[:4]


def connect() -> Any:
    import psycopg  # noqa: PLC0415 - the scenario must start quickly.

    return psycopg.connect(os.environ["DATABASE_URL"])


def migrate(rows: int) -> None:
    with connect() as db:
        for table in TABLES:
            db.execute(f"CREATE TABLE {table} (id serial PRIMARY KEY, name text, state text, count int)")
            fill = f"INSERT INTO {table} (name, state, count) SELECT n::text, 'old', 0 FROM generate_series(1, %s) n"
            db.execute(fill, [rows if table in LARGE_TABLES else 10])


class Api(BaseHTTPRequestHandler):
    """Answers every POST with a checkout."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()

    def do_POST(self) -> None:
        with connect() as db:
            for table in TABLES:
                db.execute(f"SELECT name FROM {table} WHERE id = 1")
                db.execute(f"SELECT count FROM {table} WHERE id = 2")
                db.execute(f"UPDATE {table} SET count = count + 1 WHERE id = 2")
                db.execute(f"INSERT INTO {table} (name, state, count) VALUES (%s, 'new', 1)", [self.path])
        self.do_GET()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["migrate", rows]:
            migrate(int(rows))
        case ["api", port]:
            ThreadingHTTPServer(("127.0.0.1", int(port)), Api).serve_forever()
        case _:
            urlopen(f"{os.environ['BASE_URL']}/checkout/{os.environ['CHAOSCTL_ID']}", b"")  # noqa: S310
