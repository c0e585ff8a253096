"""A small API for orders, whose replicas share one PostgreSQL database. openapi.json describes its requests.

Usage: api.py PORT [--keys-in-database], with the database in $DATABASE_URL

A client that gets no response sends its POST /orders again, with the same Idempotency-Key, and expects one order.
The bug: each replica remembers those keys in its own memory, so a retry that reaches the other replica makes a
second order. --keys-in-database is the fix.
"""

import json
import os
import queue
import select
import signal
import sys
import threading
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from urllib.parse import parse_qsl, urlsplit

import psycopg
from psycopg.rows import dict_row

COLUMNS = "id, customer_id, item, quantity"
STATEMENTS_BY_ID = {
    "GET /customers": "SELECT id, name FROM customers WHERE id = %(id)s",
    "GET /orders": f"SELECT {COLUMNS} FROM orders WHERE id = %(id)s",
    "PATCH /orders": f"UPDATE orders SET item = %(item)s WHERE id = %(id)s RETURNING {COLUMNS}",
    "DELETE /orders": f"DELETE FROM orders WHERE id = %(id)s RETURNING {COLUMNS}",
}
NOT_FOUND = 404, {"error": "not found"}
MAX_IDLE_CONNECTIONS = 5

idle_connections = queue.SimpleQueue()
orders_by_key = {}
orders_lock = threading.Lock()


def query(statement, parameters):
    """Run one statement as a transaction of its own, and return its rows."""
    try:
        db = idle_connections.get_nowait()
    except queue.Empty:
        db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=2, row_factory=dict_row)
    try:
        return db.execute(statement, parameters).fetchall()
    finally:
        if db.broken or idle_connections.qsize() >= MAX_IDLE_CONNECTIONS:
            db.close()
        else:
            idle_connections.put(db)


def create_order(order, key):
    if key is None or "--keys-in-database" in sys.argv:
        return insert_order(order, key)
    with orders_lock:  # BUG: the other replica has its own lock and its own dictionary, and a restart empties both.
        if key not in orders_by_key:
            orders_by_key[key] = insert_order(order, None)
        return orders_by_key[key]


def insert_order(order, key):
    """Return the new order, or the one that already has this key. The unique column decides for all replicas."""
    statement = f"""
        INSERT INTO orders (customer_id, item, quantity, idempotency_key) VALUES (%s, %s, %s, %s)
        ON CONFLICT (idempotency_key) DO UPDATE SET idempotency_key = excluded.idempotency_key  -- To return that row.
        RETURNING {COLUMNS}"""
    return query(statement, [order["customer_id"], order["item"], order["quantity"], key])[0]


def route(method, url, headers, body):
    """Return the status and the body of the response."""
    request = f"{method} {url.path}"
    if request == "GET /health":
        return 200, {}
    if request == "POST /customers":
        return 201, query("INSERT INTO customers (name) VALUES (%s) RETURNING id, name", [body["name"]])[0]
    if request == "POST /orders":
        return 201, create_order(body, headers["Idempotency-Key"])
    if request == "GET /orders":
        page = {"offset": 0, "limit": 50, **dict(parse_qsl(url.query))}
        rows = query(f"SELECT {COLUMNS} FROM orders ORDER BY id OFFSET %(offset)s LIMIT %(limit)s", page)
        return 200, {"orders": rows}
    collection, _, record_id = request.rpartition("/")
    if collection not in STATEMENTS_BY_ID:
        return NOT_FOUND
    item = body["item"] if method == "PATCH" else None
    rows = query(STATEMENTS_BY_ID[collection], {"id": record_id, "item": item})
    return (200, rows[0]) if rows else NOT_FOUND


class Handler(BaseHTTPRequestHandler):
    def handle_request(self):
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            status, document = route(self.command, urlsplit(self.path), self.headers, json.loads(content or "{}"))
        except KeyError as error:
            status, document = 422, {"error": f"the field {error} is required"}
        except (ValueError, psycopg.DataError, psycopg.IntegrityError) as error:
            status, document = 422, {"error": str(error)}
        except psycopg.Error as error:
            traceback.print_exc()
            status, document = 500, {"error": str(error)}
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PATCH = do_DELETE = handle_request  # noqa: N815 - the names that http.server looks for.

    def log_message(self, *_): ...


class Server(ThreadingHTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.
    daemon_threads = False  # Closing the server waits for its requests.
    request_queue_size = 128
    timeout = 0.05


def serve(port):
    """Serve until SIGTERM, and then finish the requests in flight."""
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    with Server(("127.0.0.1", port), Handler) as server:
        # Closing the port resets connections that wait to be accepted, so take those first.
        while not stopping.is_set() or select.select([server], [], [], 0)[0]:
            server.handle_request()


if __name__ == "__main__":
    serve(int(sys.argv[1]))
