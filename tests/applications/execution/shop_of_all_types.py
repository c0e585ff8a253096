"""A correct shop with values of all common types, in PostgreSQL, MariaDB or Redis. Usage: migrate | api PORT.

POST /open/ID makes an account with two holds. POST /buy/ID uses one up, and writes everything else in one transaction.
"""
# ruff: noqa: S608, PLC0415 - the SQL has only constants and IDs, and each store needs only its own driver.

import json
import os
import select
import socket
import sys
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import BaseRequestHandler, UnixStreamServer
from threading import Thread
from typing import NamedTuple
from uuid import uuid4

DAY_S = 86400
SOCKET = ".s.PGSQL.1"
"""As libpq names that of port 1."""


class Column(NamedTuple):
    """In SQL: its type, its value before and after a purchase, and how that moves it in a shared row."""

    type: str
    before: str
    after: str
    step: str = ""


def document(**changes):
    items = [{"sku": "pen", "count": 1}, {"sku": "ink", "count": 4}]
    fields = {"total": 7, "gift": False, "items": items, "seats": {"12": "ann", "14": "ben"}, "path": ["a", "b"]}
    return json.dumps(fields | changes)


def columns(kind):
    def either(postgresql, mariadb):
        return postgresql if kind == "postgresql" else mariadb

    stamp, blob = either("timestamptz", "datetime(6)"), either("bytea", "blob")
    return {
        "quantity": Column("int", "1", "3", "- 3"),
        "big": Column("bigint", "9007199254740000", "4611686018427387904", "+ 5000"),
        "like_a_time": Column("bigint", "0", str(round(int(Path(__file__).stat().st_mtime), -6))),
        "price": Column("decimal(12, 2)", "0", "-19.99", "+ 19.99"),
        "coins": Column("decimal(20, 8)", "1", "1.00000025", "+ 0.00000025"),
        "weight": Column("double precision", "0.1", "2.5", "+ 0.1"),
        "cash": Column(either("money", "decimal(19, 4)"), "'1000'", "'1012.50'", "+ '12.50'"),
        "is_paid": Column("boolean", "false", "true"),
        "state": Column(either("state", "enum('open', 'paid', 'void')"), "'open'", "'paid'"),
        "note": Column("text", "'none'", "'Pay -5 EUR to Ann by 2031-05-01 10:00'"),
        "token": Column("text", f"'{uuid4().hex}'", f"'{uuid4().hex}'"),
        "due": Column("date", "'2031-01-10'", "'2031-02-10'", "+ INTERVAL '1' MONTH"),
        "opens": Column("time", "'08:00'", "'09:30'"),
        "starts": Column(stamp, "'2031-05-01 10:00'", "'2031-05-01 12:00'", "+ INTERVAL '1' HOUR"),
        "seen": Column(stamp, "current_timestamp(6)", "current_timestamp(6)"),
        "expires": Column(stamp, "NULL", "current_timestamp(6) + INTERVAL '7' DAY"),
        "length": Column(either("interval", "time"), "'01:00'", "'02:30'"),
        "tenant": Column("uuid", "NULL", "'0b0e7a52-64a1-4f0e-9d1c-3f6a1e2b7c90'"),
        "uid": Column("uuid", f"'{uuid4()}'", f"'{uuid4()}'"),
        "doc": Column(either("jsonb", "json"), "'{}'", f"'{document()}'"),
        "sizes": Column(either("int[]", "json"), either("'{1}'", "'[1]'"), either("'{1,2,6}'", "'[1,2,6]'")),
        "photo": Column(blob, "'a'", "'abc'"),
        "remark": Column("text", "'new'", "NULL"),
        "product": Column("int", "1", "2"),
    }


def schema(kind):
    serial = f"id {'serial' if kind == 'postgresql' else 'int AUTO_INCREMENT'} PRIMARY KEY"
    late = "INITIALLY DEFERRED" * (kind == "postgresql")
    product = f"FOREIGN KEY (product) REFERENCES products (id) {late}"
    wide = ", ".join(f"{name} {column.type}" for name, column in columns(kind).items())
    if kind == "postgresql":
        yield "CREATE TYPE state AS ENUM ('open', 'paid', 'void')"
    yield "CREATE TABLE products (id int PRIMARY KEY)"
    yield "INSERT INTO products VALUES (1), (2), (3)"
    for table in ("accounts", "orders", "totals"):
        yield f"CREATE TABLE {table} ({serial}, owner text, {wide}, {product})"
    yield f"CREATE TABLE journal (owner text, {wide})"
    yield f"CREATE TABLE holds ({serial}, owner text, quantity int)"
    parent = f"FOREIGN KEY (parent) REFERENCES orders (id) {late}"
    yield f"CREATE TABLE items ({serial}, parent int, product int, quantity int, {product}, {parent})"
    yield from (insert(kind, "totals", name, "before") for name in ("shop", "spare"))


def insert(kind, table, owner, moment):
    values = {name: getattr(column, moment) for name, column in columns(kind).items()}
    return f"INSERT INTO {table} (owner, {', '.join(values)}) VALUES ('{owner}', {', '.join(values.values())})"


def connect(kind, address):
    """The host may be the folder of a `Tunnel`."""
    host, port = address.split(":")
    path = f"{host}/{SOCKET}" if host.startswith("/") else None
    if kind == "redis":
        import redis

        return redis.Redis(host, int(port), unix_socket_path=path, retry=None)
    if kind == "mariadb":
        import pymysql

        return pymysql.connect(
            host=host, port=int(port), unix_socket=path, user="app", database="app", ssl_disabled=True
        )
    import psycopg

    return psycopg.connect(host=host, port=port, user="app")


def serve_from_tables(db, kind, action, owner):
    cursor = db.cursor()
    if action == "open":
        cursor.execute(insert(kind, "accounts", owner, "before"))
        cursor.execute(f"INSERT INTO holds (owner, quantity) VALUES ('{owner}', 1), ('{owner}', 2)")
    else:
        cursor.execute(f"DELETE FROM holds WHERE owner = '{owner}' AND quantity = 1")
        if not cursor.rowcount:
            return 409
        cursor.execute(insert(kind, "orders", owner, "after") + " RETURNING id")
        (order,) = cursor.fetchone()
        cursor.execute(f"INSERT INTO items (parent, product, quantity) VALUES ({order}, 1, 1), ({order}, 2, 4)")
        cursor.execute(insert(kind, "journal", owner, "after"))
        values = ", ".join(f"{name} = {each.after}" for name, each in columns(kind).items())
        cursor.execute(f"UPDATE accounts SET {values} WHERE owner = '{owner}'")
        steps = ", ".join(f"{name} = {name} {each.step}" for name, each in columns(kind).items() if each.step)
        cursor.execute(f"UPDATE totals SET {steps} WHERE owner = 'shop'")
    db.commit()
    return 200


def serve_from_keys(db, _kind, action, owner):
    step = db.pipeline()
    step.watch(f"hold:{owner}")
    if action == "buy" and not step.exists(f"hold:{owner}"):
        return 409
    step.multi()
    if action == "open":
        step.set(f"hold:{owner}", 1).hset(f"account:{owner}", mapping={"credit": 50, "state": "open", "name": "Ann"})
    else:
        step.delete(f"hold:{owner}").hincrby(f"account:{owner}", "credit", -3).hset(f"account:{owner}", "state", "paid")
        step.set(f"order:{owner}", document()).set(f"note:{owner}", "Pay -5 EUR").set(f"photo:{owner}", b"\xff\xfe")
        step.set(f"token:{owner}", uuid4().hex, ex=DAY_S).set(f"coupon:{owner}", 10, ex=30 * DAY_S)
        step.set(f"seen:{owner}", int(time.time())).set(f"big:{owner}", 2**62)
        step.hset(f"basket:{owner}", mapping={"17": 1, "23": 4}).rpush(f"steps:{owner}", "pick", "pack")
        step.sadd(f"tags:{owner}", "new", "gift").zadd(f"ranks:{owner}", {"pen": 1, "ink": 2.5})
        step.xadd(f"history:{owner}", {"state": "paid", "amount": 3})
        step.incrby("sold", 3).incrbyfloat("revenue", 19.99).hincrby("stock", "17", -1).hincrby("stock", "23", -4)
        step.rpush("recent", f"{owner} paid").sadd("buyers", owner).zadd("points", {owner: 10})
        step.hset("states", owner, "paid").xadd("events", {"state": "paid", "amount": 3})
    step.execute()
    return 200


class Handler(BaseHTTPRequestHandler):
    def do_GET(self, status=200):
        self.send_response(status)
        self.end_headers()

    def do_POST(self):
        try:
            with closing(connect(KIND, ADDRESS)) as db:
                status = (serve_from_keys if KIND == "redis" else serve_from_tables)(
                    db, KIND, *self.path.split("/")[1:]
                )
        except Exception as error:
            print(error, file=sys.stderr)
            status = 503
        self.do_GET(status)


class Tunnel(BaseRequestHandler):
    """Lets the test reach the store, which may be in another network namespace."""

    def handle(self):
        with socket.create_connection(ADDRESS.split(":")) as store:
            store.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            peers = {store: self.request, self.request: store}
            while data := (source := select.select(peers, [], [])[0][0]).recv(65536):
                peers[source].sendall(data)


if __name__ == "__main__":
    KIND, ADDRESS = os.environ["KIND"], os.environ["ADDRESS"]
    if sys.argv[1] == "api":
        with suppress(OSError):  # Another replica has it.
            Thread(target=UnixStreamServer(f"{os.environ['TUNNEL']}/{SOCKET}", Tunnel).serve_forever).start()
        ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
    elif KIND != "redis":
        with closing(connect(KIND, ADDRESS)) as database:
            for statement in schema(KIND):
                database.cursor().execute(statement)
            database.commit()
