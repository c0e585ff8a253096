"""A store in which only the writes of key 0 need a primary. For test_slow_failover.py.

Its arguments are NAME LISTEN PEER SHARED_FOLDER FAILOVER_S. The data and the name of the primary are files that all
nodes share, so nothing is ever lost. A node takes over when it has not heard the primary for FAILOVER_S.
"""

import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen
from uuid import uuid4

NAME, LISTEN, PEER, FOLDER, FAILOVER_S = sys.argv[1:]
heard_s = [time.monotonic()]


def read(key):
    file = Path(FOLDER, key)
    return file.read_text() if file.exists() else ""


def write(key, value):
    draft = Path(FOLDER, uuid4().hex)
    draft.write_text(value)
    draft.replace(Path(FOLDER, key))


def reaches_primary():
    return (read("primary") or "n1") == NAME or time.monotonic() - heard_s[0] < 0.4


def watch_peer():
    is_standby = False
    while True:
        with suppress(Exception):
            urlopen(f"http://{PEER}/", timeout=0.3).close()
            heard_s[0] = time.monotonic()
            is_standby = (read("primary") or "n1") != NAME
        if is_standby and time.monotonic() - heard_s[0] > float(FAILOVER_S):
            write("primary", NAME)
        time.sleep(0.05)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        value = NAME if self.path == "/" else read(self.path[1:])
        self.answer(200 if value else 404, value)

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"])).decode()
        if self.path == "/0" and not reaches_primary():
            self.answer(503)
            return
        write(self.path[1:], value)
        self.answer(200)

    def answer(self, code, body=""):
        self.send_response_only(code)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


threading.Thread(target=watch_peer, daemon=True).start()
host, port = LISTEN.split(":")
ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
