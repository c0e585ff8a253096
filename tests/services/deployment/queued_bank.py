"""A bank and a counter that respond to each write with 202, and carry it out a second later.

    python queued_bank.py PORT DATA keeps|drops

With "drops", a restart loses the writes that were still waiting.
"""

import json
import sqlite3
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

DELAY_S = 1

port, data, mode = sys.argv[1:]
database = sqlite3.connect(f"{data}/tasks.db", isolation_level=None)
database.execute("CREATE TABLE IF NOT EXISTS tasks (due, body, is_done)")
if mode == "drops":
    database.execute("DELETE FROM tasks WHERE NOT is_done")


def done_tasks() -> list[dict]:
    database.execute("UPDATE tasks SET is_done = 1 WHERE NOT is_done AND due < ?", (time.time(),))
    return [json.loads(body) for (body,) in database.execute("SELECT body FROM tasks WHERE is_done")]


def balances() -> dict[str, int]:
    accounts = {f"a{number}": 100 for number in range(10)}
    for transfer in done_tasks():
        accounts[transfer["from"]] -= transfer["amount"]
        accounts[transfer["to"]] += transfer["amount"]
    return accounts


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self._respond(200, balances() if self.path == "/balances" else sum(task["delta"] for task in done_tasks()))

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        database.execute("INSERT INTO tasks VALUES (?, ?, 0)", (time.time() + DELAY_S, body))
        self._respond(202, {})

    def _respond(self, status: int, document: object) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: object) -> None:
        pass


HTTPServer.request_queue_size = 128
HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
