"""A small API with a sign-up and a login, for test_application.py. Its only argument is its port.

It keeps keys in Redis, and payments in a file. With BUG=stale, each replica answers reads from a cache of its own
writes.
"""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import redis

BUG = os.environ.get("BUG")
VALID_TOKEN = "sesame"  # noqa: S105 - it protects nothing.
USER_FILE = Path("user")
PAYMENTS_FILE = Path("paid")

store = redis.Redis(port=int(os.environ.get("STORE", "0")), retry=None)
cache = {}


def handle(path, token):
    """Return the status and body of the response."""
    match path.strip("/").split("/"):
        case ["users"]:  # The sign-up, which must happen only once.
            USER_FILE.touch(exist_ok=False)
            PAYMENTS_FILE.touch()
        case ["login"] if USER_FILE.exists():
            return 200, VALID_TOKEN
        case _ if token != VALID_TOKEN:
            return 401, None
        case ["pay", key]:
            with PAYMENTS_FILE.open("a") as file:
                file.write(f"{key}\n")
        case ["paid"]:
            return 200, PAYMENTS_FILE.read_text().split()
        case ["keys", key, value]:
            store.set(key, value)
            cache[key] = value
        case ["keys", key]:
            value = cache[key] if BUG == "stale" and key in cache else store.get(key)
            return (200, int(value)) if value else (404, None)
        case [name] if name:
            return 404, None
    return 200, None


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = handle(self.path, self.headers["Token"])
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_POST(self):
        self.do_GET()


HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
