"""An API hands each payment to Celery on Redis. Usage: tasks.py api PORT | worker."""

import os
import sys
from functools import partialmethod
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer

import redis
from celery import Celery
from kombu.transport.redis import QoS

# A worker looks for unacknowledged tasks only every 100 s, and has no setting for that. This makes it 10 s.
QoS.restore_visible = partialmethod(QoS.restore_visible, interval=1)

app = Celery("tasks", broker=os.environ["BROKER_URL"])
app.conf.task_acks_late = True
app.conf.broker_transport_options = {"visibility_timeout": 2, "socket_keepalive": True, "socket_timeout": 5}
store = redis.Redis.from_url(os.environ["BROKER_URL"], socket_timeout=3)


@app.task(name="charge", autoretry_for=[redis.RedisError], max_retries=None, default_retry_delay=1)
def charge(key):
    store.sadd("paid", key)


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
    app.worker_main(["worker", "--concurrency=2"])
