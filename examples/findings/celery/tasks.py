"""An API hands each payment to Celery on Redis. Usage: tasks.py api PORT | worker.

The worker keeps Celery's gossip and heartbeats, without which celery#8030 does not show.
"""

import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

import redis
from celery import Celery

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


match sys.argv[1:]:
    case ["api", port]:
        HTTPServer(("127.0.0.1", int(port)), Api).serve_forever()
    case ["worker"]:
        app.worker_main(["worker", "--concurrency=2"])
