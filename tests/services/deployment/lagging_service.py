"""A durable counter, set, queue and key-value store on one node, whose reads lag.

    lagging_service.py ADDRESS DATA LAG BUG

With the LAG "steady", a write shows after `LAG_S`. With "batches", all writes show at the next multiple of `LAG_S`.
With "frozen", no write but that of the preflight shows during the first `FROZEN_S`.
With the BUG "drops", the service acknowledges its write number `DROPPED`, and never stores it.
"""

import json
import math
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

LAG_S = 1.5
"""More than chaosctl gives a service whose reads have not lagged."""
FROZEN_S = 8
DROPPED = 10

address, data, lag, bug = sys.argv[1:]
thaws_at = time.time() + FROZEN_S
log_file = Path(data, "log")
log = log_file.open("a")
rows = [json.loads(line) for line in log_file.read_text().splitlines()]


def store(operation, key, value, visible_at):
    rows.append([operation, key, value, visible_at])
    print(json.dumps(rows[-1]), file=log, flush=True)
    os.fsync(log.fileno())


def visible(operation, key):
    return [row[2] for row in rows if row[:2] == [operation, key] and row[3] <= time.time()]


def respond(operation, key, value=None):
    now = time.time()
    if operation == "write":
        is_dropped = bug == "drops" and len([row for row in rows if row[0] != "taken"]) == DROPPED
        visible_at = {
            "steady": now + LAG_S,
            "batches": math.ceil(now / LAG_S) * LAG_S,
            "frozen": thaws_at if rows else now,
        }[lag]
        return store("dropped" if is_dropped else "write", key, int(value), visible_at)
    values = visible("write", key)
    if operation == "take":
        taken = visible("taken", key)
        message = next((each for each in values if each not in taken), None)
        if message is not None:
            store("taken", key, message, 0)
        return message
    return {"sum": sum(values), "all": values, "last": values[-1] if values else None}[operation]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.dumps(respond(*self.path.strip("/").split("/"))).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET  # noqa: N815 - the base class chooses the name.

    def log_message(self, *_): ...


host, port = address.rsplit(":", 1)
HTTPServer.request_queue_size = 128
HTTPServer((host, int(port)), Handler).serve_forever()
