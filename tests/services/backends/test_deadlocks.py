"""The decoders recognise a deadlock in the traffic of real drivers with real servers."""

import select
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from chaosctl.services.process.users import current_user
from chaosctl.services.traffic.decoder import Decoder

pytestmark = [pytest.mark.conformance, pytest.mark.processes]


def relay(listener, server, frames):
    """Forward one connection to the server, and collect its frames."""
    kind, _, address = server.partition(":")
    decoder = Decoder()
    with listener, listener.accept()[0] as client, socket.socket(socket.AF_UNIX) as upstream, suppress(OSError):
        upstream.connect(address.replace("@", "\0") + ("/.s.PGSQL.5432" if kind == "postgresql" else ""))
        while True:
            sender = select.select([client, upstream], [], [])[0][0]
            if not (data := sender.recv(65536)):
                return
            frames += decoder.feed(data, from_client=sender is client)
            (upstream if sender is client else client).sendall(data)


def connect(server, frames):
    listener = socket.create_server(("127.0.0.1", 0))
    address = {"host": "127.0.0.1", "port": listener.getsockname()[1], "autocommit": True}
    threading.Thread(target=relay, args=(listener, server, frames), daemon=True).start()
    if server.startswith("postgresql"):
        return pytest.importorskip("psycopg").connect(user="postgres", dbname="postgres", **address)
    connection = pytest.importorskip("pymysql").connect(user=current_user(), ssl_disabled=True, **address)
    connection.query("CREATE DATABASE IF NOT EXISTS deadlocks")
    connection.select_db("deadlocks")
    return connection


@pytest.mark.parametrize("has_parameters", [False, True], ids=["simple", "extended"])
def test_only_the_error_of_a_deadlock_is_marked(server, has_parameters):
    frames = []
    both_have_a_lock = threading.Barrier(2)

    def update(cursor, row):
        statement = "UPDATE pair SET n = n + 1 WHERE id = %s"
        cursor.execute(*((statement, [row]) if has_parameters else (statement % row,)))

    def update_both(first, second):
        with closing(connect(server, frames)) as connection:
            cursor = connection.cursor()
            cursor.execute("BEGIN")
            update(cursor, first)
            both_have_a_lock.wait()
            with suppress(connection.OperationalError):
                update(cursor, second)
            cursor.execute("ROLLBACK")
            with suppress(connection.ProgrammingError):
                cursor.execute("SELECT * FROM nope")

    with closing(connect(server, frames)) as connection:
        connection.cursor().execute("DROP TABLE IF EXISTS pair")
        connection.cursor().execute("CREATE TABLE pair (id int PRIMARY KEY, n int)")
        connection.cursor().execute("INSERT INTO pair VALUES (1, 0), (2, 0)")
    with ThreadPoolExecutor() as threads:
        list(threads.map(update_both, (1, 2), (2, 1)))

    assert [frame.label for frame in frames if frame.is_deadlock] == ["error answer to UPDATE pair"]
    assert [frame.label for frame in frames].count("error answer to SELECT nope") == 2
