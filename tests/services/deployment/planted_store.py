"""A set of numbers in a file, which handles bad disks rightly or wrongly. Usage: ADDRESS DATA BEHAVIOUR.

Each node answers from its file "log" in DATA. A shared file outside of DATA stands in for replication: a node copies
new elements from there, and can compare its log with it.

    exits, refuses    correct: it stops or refuses at an error, and if its log is damaged
    ignores           acknowledges in spite of an error, and trusts its log
    retries           repeats a failed sync
    stays-down        exits at an error, and never starts again
    spreads           all nodes refuse for good once one has found its log damaged
"""

import fcntl
import json
import os
import sys
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

DIGITS = 6

address, data, behaviour = sys.argv[1], Path(sys.argv[2]), sys.argv[3]
log, shared, gave_up = data / "log", data.parents[2] / "shared", data.parents[2] / "gave-up"
stored = data.with_name("stored")  # Its size is the number of bytes that the log should have.


@contextmanager
def locked():
    with shared.open("ab", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield file


def own_bytes():
    return log.read_bytes()[: stored.stat().st_size] if log.exists() else b""


def is_intact():
    if behaviour in ("ignores", "retries"):
        return True
    return own_bytes() == shared.read_bytes()[: stored.stat().st_size] and not gave_up.exists()


def store(new_record=b""):
    """Write what the log lacks, and a new record. Return whether the node thinks that they are on its disk."""
    offset = stored.stat().st_size
    if not (records := shared.read_bytes()[offset:] + new_record):
        return True
    descriptor = os.open(log, os.O_WRONLY | os.O_CREAT)
    try:
        os.pwrite(descriptor, records, offset)
        sync(descriptor)
    except OSError as error:
        os.write(2, f"error: {error}\n".encode())
        return handle_error()
    finally:
        os.close(descriptor)
    return True


def sync(descriptor):
    try:
        os.fsync(descriptor)
    except OSError:
        if behaviour != "retries":
            raise
        os.fsync(descriptor)


def handle_error():
    if behaviour == "stays-down":
        gave_up.touch()
    if behaviour in ("exits", "stays-down"):
        os._exit(3)
    return behaviour == "ignores"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.serve(b"")

    def do_POST(self):
        self.serve(b"%0*d" % (DIGITS, int(self.path[1:])))

    def serve(self, record):
        with locked() as file:
            if is_served := is_intact() and store(record):
                file.write(record)
                os.truncate(stored, shared.stat().st_size)
            text = own_bytes()
        records = (text[start : start + DIGITS] for start in range(0, len(text), DIGITS))
        self.send_response(200 if is_served or self.path == "/health" else 503)
        self.end_headers()
        self.wfile.write(json.dumps({"elements": [int(each) for each in records if each.isdigit()]}).encode())

    def log_message(self, *_):
        pass


stored.touch()
with locked():
    was_intact = is_intact()
if not was_intact and behaviour in ("exits", "stays-down"):
    sys.exit("fatal: the log cannot be trusted")
if not was_intact and behaviour == "spreads":
    gave_up.touch()
host, port = address.split(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
