"""An API hands each payment to Celery on Redis. Usage: tasks.py api PORT | worker.

With ACKS_LATE=1, the worker acknowledges a task after it has run. By default, Celery does so before.
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer

import redis
from celery import Celery

app = Celery("tasks", broker=os.environ["BROKER_URL"])
app.conf.task_acks_late = bool(os.environ.get("ACKS_LATE"))
app.conf.broker_transport_options = {
    "visibility_timeout": int(os.environ["VISIBILITY_TIMEOUT"]),
    "socket_keepalive": True,
}
store = redis.Redis.from_url(os.environ["BROKER_URL"], socket_timeout=3)


@app.task(name="charge")
def charge(key):
    time.sleep(0.5)  # The payment provider takes its time.
    store.rpush("paid", key)


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        charge.delay(self.path.rpartition("/")[2])
        self.send_response(202)
        self.end_headers()


class Server(HTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


if sys.argv[1] == "api":
    Server(("127.0.0.1", int(sys.argv[2])), Api).serve_forever()
elif sys.argv[1] == "worker":
    app.worker_main(["worker", "--concurrency=4", "--without-mingle", "--without-gossip"])
