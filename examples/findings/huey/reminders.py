"""A queue of Huey in SQLite, behind HTTP. POST queues a task, and GET decodes it as a consumer would. None is run."""

import json
import sys
import traceback
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer

from huey.contrib.sqlitedb import SqliteHuey

port, data = sys.argv[1:]
huey = SqliteHuey(filename=f"{data}/huey.db")


@huey.task(name="remind")  # 1.6 also changes the default name, which is a second break that 1.6.1 does not repair.
def remind(customer):
    print(f"Reminding customer {customer}")


def find_task(task_id):
    """Decode only this task. `huey.pending()` decodes all, so one bad message would hide which others are readable."""
    for message in huey.storage.enqueued_items():
        if task_id.encode() in message:
            return huey.registry.get_task_for_message(message)
    return None


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/":
            self.answer(200)
            return
        try:
            task = find_task(self.path[1:])
        except Exception as error:  # As a web framework does.
            traceback.print_exc()
            self.answer(500, {"error": repr(error)})
            return
        if task:
            (customer,), _keywords = task.get_data()
            self.answer(200, customer)
        else:
            self.answer(404)

    def do_POST(self):
        customer = int(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer(201, {"id": remind(customer).task.task_id})

    def answer(self, status, document=None):
        body = json.dumps(document).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(HTTPServer):
    request_queue_size = 64
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


Server(("127.0.0.1", int(port)), Handler).serve_forever()
