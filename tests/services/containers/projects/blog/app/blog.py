"""A blog that stores a post and then queues a notice, also for a repeated request. Usage: blog.py web | worker

It is correct as long as Redis keeps its jobs. It logs its secrets, writes into its folder, and tries to send mail.
"""

import os
import signal
import socket
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg
import redis

PASSWORD = Path("/run/secrets/db_password").read_text().strip()
jobs = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=2)


def insert(table, key):
    with psycopg.connect(host=os.environ["DB_HOST"], user="blog", password=PASSWORD, connect_timeout=2) as db:
        db.execute(f"INSERT INTO {table} VALUES (%s) ON CONFLICT DO NOTHING", [key])  # noqa: S608 - our own names.


class Web(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(404)

    def do_POST(self):
        key = self.path.rpartition("/")[2]
        try:
            jobs.rpush("notices", key)
            insert("posts", key)
        except (psycopg.Error, redis.RedisError):
            self.send_error(503)
            return
        self.send_response(201)
        self.end_headers()


def work():
    with suppress(OSError), socket.create_connection((os.environ["MAIL_HOST"], 587), timeout=2) as mail:
        print("mail server says", mail.recv(100), flush=True)
    while True:
        with suppress(psycopg.Error, redis.RedisError):
            while key := jobs.lindex("notices", 0):
                insert("posts", key.decode())
                insert("notices", key.decode())
                jobs.lrem("notices", 1, key)
        time.sleep(0.2)


def stop(*_signal):
    print("stopped by TERM", flush=True)
    os._exit(0)


signal.signal(signal.SIGTERM, stop)
print("settings:", PASSWORD, os.environ["REDIS_URL"], os.environ["MAIL_API_KEY"], flush=True)
Path(f"{sys.argv[1]}.pid").write_text(socket.gethostname())
if sys.argv[1] == "web":
    ThreadingHTTPServer((socket.gethostname(), 8000), Web).serve_forever()
work()
