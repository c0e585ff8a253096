"""The client operations that PostgreSQL, MariaDB and Galera share, on top of Python's DB-API (PEP 249).

A transaction is a list of micro-operations `[kind, key, value]`, where the kind is "r", "w" or "append". The answer
repeats them, with the value of each read filled in:

    request: [["append", 7, 2], ["r", 7, None]]
    answer:  [["append", 7, 2], ["r", 7, [1, 2]]]

List-append is the default workload. A list reveals the order of its writes, so the checks can detect the most anomalies
(K. Kingsbury, P. Alvaro, "Elle", VLDB 2020).
"""

from collections.abc import Callable
from functools import cached_property
from typing import Any, ClassVar, Literal, TypeVar

from chaosctl.node.messages import ErrorCode
from chaosctl.services.servers.queries import SqlQuery, TablesQuery
from chaosctl.services.servers.system import Refused, System
from chaosctl.services.servers.tables import Scanner, TableReader

T = TypeVar("T")

# The DB-API is a convention, and has no types of its own.
DbConnection = Any
Cursor = Any

WriteKind = Literal["append", "w"]
MicroOperation = list[Any]

APP_NAME = "app"
"""The name of the database, and of the user who owns it. That user needs no password, and so may do little else."""

CREATE_TABLES = (
    "CREATE TABLE objects (name int PRIMARY KEY, content text NOT NULL)",
    "CREATE TABLE elements (element int PRIMARY KEY)",
)


class SqlSystem(System):
    """A server with transactions. The table `objects` holds lists or registers, and `elements` holds a set."""

    workloads: ClassVar[tuple[str, ...]] = ("txn-list-append", "txn-rw-register", "g-set")
    queries = ("sql", "tables")
    scanner: ClassVar[type[Scanner]]
    upserts: ClassVar[dict[WriteKind, str]]
    """The server's statements that extend an object and that overwrite it. Both take the key and a text."""

    def txn(self, client: DbConnection, micro_operations: list[MicroOperation]) -> list[MicroOperation]:
        """Run micro-operations in one transaction, and return them with the reads filled in."""

        def run_all(cursor: Cursor) -> list[MicroOperation]:
            results = []
            for kind, key, value in micro_operations:
                if kind == "r":
                    results.append([kind, key, _read_object(cursor, key)])
                else:
                    self._write_object(cursor, kind, key, value)
                    results.append([kind, key, value])
            return results

        return self._transact(client, run_all)

    def add(self, client: DbConnection, element: int) -> None:
        """Add an element to the set."""
        self._transact(client, lambda cursor: cursor.execute("INSERT INTO elements VALUES (%s)", (element,)))

    def read(self, client: DbConnection) -> list[int]:
        """Return all elements of the set."""
        return self._transact(client, _read_elements)

    def query(self, client: DbConnection, query: SqlQuery | TablesQuery) -> list[object]:
        if isinstance(query, TablesQuery):
            return [self._table_reader.read(client, query.after)]
        return _select_column(client, query.sql)

    @cached_property
    def _table_reader(self) -> TableReader:
        return TableReader(self.scanner, self.connect_to_database)

    def connect_to_database(self, name: str) -> DbConnection:
        """Return a connection to another database of this server, if its `scanner` needs that."""
        raise NotImplementedError

    def _write_object(self, cursor: Cursor, kind: WriteKind, key: int, value: int) -> None:
        """Append to a list, which is stored as ",1,2", or overwrite a register, which is stored as "2"."""
        content = f",{value}" if kind == "append" else f"{value}"
        cursor.execute(self.upserts[kind], (key, content))

    def _transact(self, client: DbConnection, work: Callable[[Cursor], T]) -> T:
        """Call `work` with a cursor and commit. Raises Refused if the transaction certainly did not commit.

        After an error, a rollback shows whether the connection still works. If it does, the server itself has rejected
        the transaction. If it broke before COMMIT was sent, the server rolls back on its own. If it broke during
        COMMIT, nobody knows the outcome, and the driver's error is raised.
        """
        is_committing = False
        try:
            with client.cursor() as cursor:
                answer = work(cursor)
            is_committing = True
            client.commit()
        except client.Error as error:
            try:
                client.rollback()
            except client.Error:  # The connection is broken.
                if is_committing:
                    raise
                raise Refused(str(error), is_broken=True) from error
            raise Refused(str(error), ErrorCode.TXN_CONFLICT) from error
        return answer


def _select_column(client: DbConnection, statement: str) -> list[object]:
    with client.cursor() as cursor:
        cursor.execute(statement)
        rows = cursor.fetchall() if len(cursor.description or ()) == 1 else None
    client.commit()  # In the same transaction, the next query might not see the latest data.
    if rows is None:
        raise Refused("the query must return exactly one column.")
    return [value for (value,) in rows]


def _read_object(cursor: Cursor, key: int) -> list[int] | int | None:
    """Return a list or the value of a register, or None if nothing was written to the key."""
    cursor.execute("SELECT content FROM objects WHERE name = %s", (key,))
    row = cursor.fetchone()
    if not row:
        return None
    (content,) = row
    if "," in content:
        return [int(item) for item in content.split(",")[1:]]  # A list is stored as ",1,2".
    return int(content) if content else None


def _read_elements(cursor: Cursor) -> list[int]:
    cursor.execute("SELECT element FROM elements")
    return [element for (element,) in cursor.fetchall()]
