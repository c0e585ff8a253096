"""A correct application on Redis, with the habit that HABIT names. Usage: api PORT | worker | scenario URL."""

import os
import sys
import threading
import time
from contextlib import suppress
from http.client import HTTPConnection
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

HABIT = os.environ.get("HABIT", "")


def store():
    import redis  # noqa: PLC0415 - the scenario must start quickly.

    return redis.Redis.from_url(f"redis://{os.environ['STORE']}", decode_responses=True, socket_timeout=None)


def tick():
    while True:
        if is_ticking.is_set():
            store().incr("ticks")
        time.sleep(0.5)


names = []
is_ticking = threading.Event()


class Handler(SimpleHTTPRequestHandler):
    def do_POST(self):
        names.append(self.path[1:])
        if HABIT == "timer" and len(names) == 2:  # After the first watch of the idle application.
            is_ticking.set()
        time.sleep(60 if HABIT == "slow" else 0)
        store().sadd("due", names[-1])
        self.send_response(int(HABIT) if HABIT.isdigit() else 200)
        self.end_headers()


if sys.argv[1] == "scenario":
    connection = HTTPConnection(sys.argv[2].removeprefix("http://"), timeout=10)
    connection.request("POST", "/" + os.environ["CHAOSCTL_ID"])
    connection.getresponse()
elif sys.argv[1] == "worker":
    client = store()
    while True:
        with suppress(Exception):
            for name in client.smembers("due"):
                client.set(f"sent:{name}", "yes")
                client.srem("due", name)
        time.sleep(0.2)
else:
    threading.Thread(target=tick, daemon=True).start()
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
