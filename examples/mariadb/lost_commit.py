"""MariaDB answers OK to XA COMMIT and commits nothing, while the connection that prepared the transaction is closing.

Starts its own MariaDB, commits 4,000 transactions that way, and counts the rows. Then it restarts the server, which
finds the missing ones: still prepared. It needs mariadb-server and `pip install pymysql`.
"""

import os
import shutil
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pymysql

SERVER = shutil.which("mariadbd") or "/usr/sbin/mariadbd"
UNKNOWN_XID = 1397
THREADS, COMMITS = 8, 500


def connect():
    return pymysql.connect(unix_socket=str(socket), autocommit=True, ssl_disabled=True)


def run(connection, statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall()


@contextmanager
def running():
    """Run the server for the duration of the block. Its socket is in a private folder, so it needs no accounts."""
    command = [SERVER, *options, f"--socket={socket}", "--skip-networking", "--skip-grant-tables"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        while process.poll() is None and not socket.exists():
            time.sleep(0.05)
        yield connect()
        process.terminate()


def commit_many(thread):
    """Prepare each transaction on a connection, close this, and commit on another one, as after a client's crash."""
    finisher = connect()
    for number in range(COMMITS):
        xid, preparer = f"'{thread}-{number}'", connect()
        for statement in ("XA START {}", "INSERT INTO test.t VALUES ({})", "XA END {}", "XA PREPARE {}"):
            run(preparer, statement.format(xid))
        preparer.close()
        while True:
            try:
                run(finisher, f"XA COMMIT {xid}")
                break
            except pymysql.err.MySQLError as error:
                if error.args[0] != UNKNOWN_XID:  # Until the connection has ended, nobody else may commit.
                    raise


with tempfile.TemporaryDirectory() as place:
    socket = Path(place, "socket")
    options = ["--no-defaults", f"--datadir={place}/data", f"--tmpdir={place}", f"--user={os.geteuid()}"]
    subprocess.run(["mariadb-install-db", *options, "--skip-test-db"], capture_output=True, check=True)
    with running() as client:
        ((version,),) = run(client, "SELECT version()")
        run(client, "CREATE DATABASE test")
        run(client, "CREATE TABLE test.t (id varchar(20) PRIMARY KEY)")
        with ThreadPoolExecutor(THREADS) as threads:
            list(threads.map(commit_many, range(THREADS)))
        ((rows,),) = run(client, "SELECT count(*) FROM test.t")
        print(
            f"MariaDB {version}: {THREADS * COMMITS} commits were acknowledged, {THREADS * COMMITS - rows} are missing."
        )
    with running() as client:
        print(f"After a restart, {len(run(client, 'XA RECOVER'))} transactions are prepared.")
