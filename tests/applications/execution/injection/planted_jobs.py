"""A job table with leases, and one worker with two threads.

As real workers do, it has a name with its process ID, which it writes into its jobs and into a heartbeat row.
With NOTICES=ADDRESS, a job begins with a call that times out after 1 s.

python planted_jobs.py migrate|api|notices|worker ADDRESS [PORT]
"""

import os
import sys
import threading
import time
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import psycopg

ROLE, ADDRESS, *PORT = sys.argv[1:]
DUE = "SELECT name FROM jobs WHERE state <> 'done' AND due < now() LIMIT 1 FOR UPDATE SKIP LOCKED"
CLAIM = "UPDATE jobs SET state = 'running', tries = tries + 1, due = now() + interval '3 seconds'"
HEARTBEAT = "INSERT INTO workers VALUES (%s, now()) ON CONFLICT (name) DO UPDATE SET seen = now()"
WORKER = f"worker-{os.getpid()}"


def connect():
    return closing(psycopg.connect(f"postgresql://app@{ADDRESS}/app", autocommit=True))


def claim(db):
    return db.execute(f"{CLAIM} WHERE name = ({DUE}) RETURNING name, tries").fetchone()


def work(db, name, tries):
    if address := os.environ.get("NOTICES"):
        urlopen(f"http://{address}{name}", b"", timeout=1).close()
    with db.transaction():
        (latest,) = db.execute("SELECT tries FROM jobs WHERE name = %s FOR UPDATE", [name]).fetchone()
        if latest == tries:
            db.execute("UPDATE totals SET amount = amount + 5")
            db.execute("UPDATE jobs SET state = 'done', worker = %s WHERE name = %s", [WORKER, name])


def poll():
    while not time.sleep(0.2):
        with suppress(psycopg.Error, OSError), connect() as db:
            while not time.sleep(0.2):
                if job := claim(db):
                    work(db, *job)


def beat():
    while not time.sleep(2):
        with suppress(psycopg.Error), connect() as db:
            db.execute(HEARTBEAT, [WORKER])


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        with connect() as db:
            if ROLE == "notices":
                db.execute("INSERT INTO notices VALUES (%s) ON CONFLICT DO NOTHING", [self.path])
            else:
                db.execute("INSERT INTO jobs VALUES (%s, 'new', 0, now()) ON CONFLICT DO NOTHING", [self.path])
        self.do_GET()


if ROLE == "migrate":
    with connect() as database:
        database.execute(
            "CREATE TABLE jobs (name text PRIMARY KEY, state text, tries int, due timestamptz, worker text)"
        )
        database.execute("CREATE TABLE workers (name text PRIMARY KEY, seen timestamptz)")
        database.execute("CREATE TABLE totals (id int PRIMARY KEY, amount int); INSERT INTO totals VALUES (1, 0)")
        database.execute("CREATE TABLE notices (name text PRIMARY KEY)")
elif PORT:
    ThreadingHTTPServer(("127.0.0.1", int(*PORT)), Api).serve_forever()
else:
    threading.Thread(target=beat).start()
    threading.Thread(target=poll).start()
    poll()
