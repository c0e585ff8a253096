"""A key-value store that speaks only gRPC. Usage: store.py HOST:PORT DATABASE.

Its messages are JSON rather than Protocol Buffers, so that the example needs no generated code.
"""

import json
import sqlite3
import sys
from concurrent.futures import ThreadPoolExecutor

import grpc

address, path = sys.argv[1:]
database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
database.execute("CREATE TABLE IF NOT EXISTS entries (key PRIMARY KEY, value)")


def get(request, _context):
    row = database.execute("SELECT value FROM entries WHERE key = :key", request).fetchone()
    return {"value": row[0] if row else None}


def put(request, _context):
    database.execute("REPLACE INTO entries VALUES (:key, :value)", request)
    return {}


def swap(request, context):
    if not database.execute("UPDATE entries SET value = :new WHERE key = :key AND value = :old", request).rowcount:
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, "another value")
    return {}


def handler(method):
    return grpc.unary_unary_rpc_method_handler(method, json.loads, lambda response: json.dumps(response).encode())


methods = {"Get": handler(get), "Put": handler(put), "Swap": handler(swap)}
one_thread = ThreadPoolExecutor(max_workers=1)  # So the database needs no lock.
server = grpc.server(one_thread, [grpc.method_handlers_generic_handler("Store", methods)])
server.add_insecure_port(address)
server.start()
server.wait_for_termination()
