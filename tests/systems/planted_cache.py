"""An API with a sign-up and a login. Usage: PORT. Keys are in Redis, and payments in a file.

With BUG=stale, each replica keeps what it has written. With BUG=twice, it pays twice.
"""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import redis

BUG = os.environ.get("BUG")
USER, PAID = Path("user"), Path("paid")
store = redis.Redis(port=int(os.environ.get("STORE", "0")), retry=None)
cache = {}


def handle(path, login):
    """Return the status and body of the response. `login` is the token that the client sent."""
    match path.strip("/").split("/"):
        case ["users"]:
            USER.touch(exist_ok=False)
            PAID.touch()
        case ["login"] if USER.exists():
            return 200, "sesame"
        case _ if login != "sesame":
            return 401, None
        case ["pay", key]:
            with PAID.open("a") as file:
                file.write(f"{key}\n" * (2 if BUG == "twice" else 1))
        case ["paid"]:
            return 200, PAID.read_text().split()
        case ["keys", key, value]:
            store.set(key, value)
            cache[key] = value
        case ["keys", key]:
            value = (BUG == "stale" and cache.get(key)) or store.get(key)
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
