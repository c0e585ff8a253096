"""Reads the rows of a SQL server that have changed since the last reading, without changing anything.

The runner compares the tables again and again, and they may be large. So the server sorts the rows of each table
into *parts*, and computes a fingerprint of each part. Only the rows of the parts with a new fingerprint are fetched.

The runner keeps the rows, because a crash of the server also ends its adapter. A new adapter reads everything again.

Every database of the server is read. Tables outside the usual one are named `database.table`.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, NamedTuple, Protocol
from uuid import uuid4

import msgspec

PART_COUNT = 512

MAX_ROWS = 1_000_000
"""A table with more rows is left out. Each reading scans it, and the runner would keep all of it in memory."""

MAX_CELL_CHARS = 32_000
"""A longer value is replaced by a checksum."""

Row = list[Any]
"""Values of JSON."""


class TableRows(msgspec.Struct):
    """The parts of one table that have changed. A part without rows has lost all of them."""

    columns: list[str]
    parts: dict[int, list[tuple[str, Row]]]
    """Each row with its primary key. Without one, the key is the whole row."""
    key: list[str] = []
    """The columns of the primary key."""
    references: dict[str, str] = {}
    """For each column of a foreign key: the table to which it refers. "" for an ID of the server, such as an xid8."""


class TablesReading(msgspec.Struct):
    """The answer to a `TablesQuery`."""

    token: str
    """A random name of this reading. The next query repeats it, to get only what has changed since."""
    is_whole: bool
    """Whether it has all rows, and not only the parts that have changed."""
    tables: dict[str, TableRows]
    too_large: list[str]
    hidden: list[str] = []
    """The tables that are left out because the login may not see all of them."""


class TableReader:
    """Reads one server. `connect` opens a connection of Python's DB-API to one of its other databases."""

    def __init__(self, scanner_class: type[Scanner], connect: Callable[[str], Any]) -> None:
        self._scanner_class = scanner_class
        self._connect = connect
        self._token = ""  # That of the last reading.
        self._databases: dict[str, _DatabaseReader] = {}

    def read(self, connection: Any, after: str) -> TablesReading:
        """Return what has changed since the reading with the token `after`, or everything if that was not the last."""
        reading = TablesReading(uuid4().hex, is_whole=not after or after != self._token, tables={}, too_large=[])
        self._token = ""  # If this reading fails halfway, the next one is whole.
        if reading.is_whole:
            self._databases = {"": _DatabaseReader(self._scanner_class())}
        own = self._databases[""]
        reading.tables = own.read(connection)
        for name in own.other_databases:
            # A connection that stayed open would keep the application from dropping or copying that database.
            with suppress(connection.OperationalError), self._connect(name) as other:
                tables = self._databases.setdefault(name, _DatabaseReader(self._scanner_class())).read(other)
                reading.tables |= {f"{name}.{table}": rows for table, rows in tables.items()}
        reading.too_large = [table for database in self._databases.values() for table in database.too_large]
        reading.hidden = [table for database in self._databases.values() for table in database.hidden]
        self._token = reading.token
        return reading


class _DatabaseReader:
    """Reads what one connection can see."""

    def __init__(self, scanner: Scanner) -> None:
        self.too_large: list[str] = []
        self.hidden: list[str] = []
        self.other_databases: list[str] = []
        """Those that need a connection of their own, and may have changed at the last reading."""
        self._scanner = scanner
        self._catalogue: object = None
        self._tables: list[_Table] = []
        self._fingerprints: dict[str, Fingerprints] = {}

    def read(self, connection: Any) -> dict[str, TableRows]:
        with connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")
            cursor.execute(self._scanner.catalogue_sql)
            if (catalogue := cursor.fetchall()) != self._catalogue:  # A table or a column has appeared.
                self._catalogue = catalogue
                cursor.execute(self._scanner.hidden_sql)
                self.hidden = [name for (name,) in cursor.fetchall()]
                left_out = {*self.too_large, *self.hidden}
                self._tables = [table for table in self._list_tables(cursor) if table.name not in left_out]
            changed = self._read_changes(cursor)
            self.other_databases = self._scanner.other_databases(cursor)
        connection.commit()
        return changed

    def _read_changes(self, cursor: Any) -> dict[str, TableRows]:
        changed = {}
        touched = self._scanner.touched(cursor, list(self._tables))
        for table, new in zip(touched, self._read_fingerprints(cursor, touched), strict=True):
            old = self._fingerprints.get(table.name)
            self._fingerprints[table.name] = new
            if old is None and sum(part.row_count for part in new.values()) > MAX_ROWS:
                self._tables.remove(table)
                self.too_large.append(table.name)
            elif old != new:
                changed[table.name] = self._fetch(cursor, table, old or {}, new)
        return changed

    def _list_tables(self, cursor: Any) -> list[_Table]:
        tables: dict[str, _Table] = {}
        cursor.execute(self._scanner.columns_sql)
        for name, source, column, is_key in cursor.fetchall():
            table = tables.setdefault(name, _Table(name, source, [], [], {}))
            if is_key:
                table.key.append(len(table.columns))
            table.columns.append(column)
        cursor.execute(self._scanner.references_sql)
        by_source = {table.source: table for table in tables.values()}
        for source, column, target in cursor.fetchall():
            if source in by_source:
                by_source[source].references[column] = target
        return list(tables.values())

    def _read_fingerprints(self, cursor: Any, tables: list[_Table]) -> list[Fingerprints]:
        """Return the fingerprints of each table, all from one statement."""
        if not tables:
            return []
        selects = (
            f"SELECT {number}, {self._scanner.part_sql(table)}, count(*), sum({self._scanner.version_sql(table)}) "  # noqa: S608 - quoted names.
            f"FROM {table.source} GROUP BY 2"
            for number, table in enumerate(tables)
        )
        cursor.execute(" UNION ALL ".join(selects))
        fingerprints: list[Fingerprints] = [{} for _ in tables]
        for number, part, row_count, sum_of_versions in cursor.fetchall():
            fingerprints[number][part] = _Fingerprint(row_count, sum_of_versions)
        return fingerprints

    def _fetch(self, cursor: Any, table: _Table, old: Fingerprints, new: Fingerprints) -> TableRows:
        parts = {part for part in old.keys() | new.keys() if old.get(part) != new.get(part)}
        key_columns = [table.columns[position] for position in table.key]
        rows = TableRows(table.columns, {part: [] for part in parts}, key_columns, table.references)
        if parts:
            part = self._scanner.part_sql(table)
            numbers = ", ".join(map(str, parts))
            columns = self._scanner.values_sql(table)
            cursor.execute(f"SELECT {part}, {columns} FROM {table.source} t WHERE ({part}) IN ({numbers})")  # noqa: S608 - as above.
            for number, *values in cursor.fetchall():
                key = [values[position] for position in table.key] or values
                rows.parts[number].append((repr(key), [_cell(value) for value in values]))
        return rows


class _Fingerprint(NamedTuple):
    row_count: int
    sum_of_versions: object


Fingerprints = dict[int, _Fingerprint]
"""Those of one table, by part."""


def _cell(value: object) -> object:
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, int | float | Decimal) and abs(float(value)) < 2**64:  # That excludes NaN too.
        return float(value) if isinstance(value, float) or abs(float(value)) < 2**53 else int(value)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, list):
        return list(map(_cell, value))
    text = value.hex() if isinstance(value, bytes) else str(value)
    if len(text) > MAX_CELL_CHARS:
        return f"{zlib.crc32(text.encode(errors='replace')):x}"
    return value if isinstance(value, dict) else text


# The SQL for each kind of server.

MAX_TRANSACTION = timedelta(seconds=30)
"""MariaDB may date a write at the start of its transaction, so we look this much further back."""


class _Table(NamedTuple):
    """A table, with quoted names for SQL."""

    name: str
    source: str
    columns: list[str]
    key: list[int]
    """The positions of the columns of its primary key."""
    references: dict[str, str]


class Scanner(Protocol):
    """How one kind of server shows that rows have changed."""

    columns_sql: str
    """Lists the name of each table, its quoted name, each column, and whether that is in the primary key."""

    references_sql: str
    """Lists the quoted name of a table, a column of `TableRows.references`, and the plain name of its target."""

    catalogue_sql: str
    """Returns something else as soon as there is a new table."""

    hidden_sql: str
    """Lists the tables with rows or columns that the login may not see."""

    def values_sql(self, table: _Table) -> str:
        """Return the list of all columns."""

    def other_databases(self, cursor: Any) -> list[str]:
        """Return those that this connection cannot see, if they may have changed before the last `touched`."""

    def part_sql(self, table: _Table) -> str:
        """Return the expression for the number of a row's part."""

    def version_sql(self, table: _Table) -> str:
        """Return an expression for a number that changes with the row."""

    def touched(self, cursor: Any, tables: list[_Table]) -> list[_Table]:
        """Return those of the tables that may have changed since the last call. At the first call, that is all."""


class PostgreSqlScanner:
    """An update writes a new version of the row, which has another place (`ctid`) or another transaction (`xmin`)."""

    columns_sql = """
        SELECT CASE WHEN pg_table_is_visible(c.oid) THEN relname::text ELSE nspname || '.' || relname END,
            c.oid::regclass::text, attname::text, coalesce(attnum = ANY(indkey), false)
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid
            LEFT JOIN pg_index ON indrelid = c.oid AND indisprimary
        WHERE relkind IN ('r', 'p') AND NOT relispartition AND attnum > 0 AND NOT attisdropped
            AND nspname !~ '^(pg_|information_schema$)'
            AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
        ORDER BY c.oid, attnum"""
    references_sql = """
        SELECT conrelid::regclass::text, attname::text, relname::text
        FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY(conkey)
            JOIN pg_class c ON c.oid = confrelid
        UNION ALL SELECT attrelid::regclass::text, attname::text, ''
        FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
        WHERE attnum > 0 AND typname IN ('xid', 'xid8', 'cid', 'oid', 'pg_lsn')"""
    catalogue_sql = (
        "SELECT count(*), max(oid), sum(relnatts) FROM pg_class WHERE relkind IN ('r', 'p') AND relpersistence <> 't'"
    )
    hidden_sql = """
        SELECT CASE WHEN pg_table_is_visible(c.oid) THEN relname::text ELSE nspname || '.' || relname END
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind IN ('r', 'p') AND NOT relispartition AND nspname !~ '^(pg_|information_schema$)'
            AND (row_security_active(c.oid)
                OR NOT (has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')))"""
    _last_snapshot: str | None = None
    _is_touched = True

    def other_databases(self, cursor: Any) -> list[str]:
        if not self._is_touched:
            return []
        cursor.execute(
            "SELECT datname::text FROM pg_database WHERE datallowconn AND NOT datistemplate "
            "AND datname NOT IN (current_database(), 'postgres') AND has_database_privilege(oid, 'CONNECT')"
        )
        return [name for (name,) in cursor.fetchall()]

    def part_sql(self, table: _Table) -> str:  # noqa: ARG002 - the same for all.
        return f"hashtid(ctid) & {PART_COUNT - 1}"

    def values_sql(self, table: _Table) -> str:  # noqa: ARG002
        return "t.*"

    def version_sql(self, table: _Table) -> str:  # noqa: ARG002
        # `age` counts from the present, so the difference of two is constant. Casting `xmin` would be much slower.
        return "hashtid(ctid)::bigint + hashint4(age(xmin) - (SELECT age('3'::xid)))"

    def touched(self, cursor: Any, tables: list[_Table]) -> list[_Table]:
        """Return no table if no transaction has ended since, in any database."""
        cursor.execute("SELECT txid_current_snapshot()::text")
        (snapshot,) = cursor.fetchone()
        self._is_touched, self._last_snapshot = snapshot != self._last_snapshot, snapshot
        return tables if self._is_touched else []


class MariaDbScanner:
    """Rows have no version, so the fingerprint is a checksum of all their values."""

    _NAME = "IF(table_schema <=> DATABASE(), table_name, CONCAT(table_schema, '.', table_name))"
    _SOURCE = "CONCAT('`', REPLACE(table_schema, '`', '``'), '`.`', REPLACE(table_name, '`', '``'), '`')"
    _IS_USERS = "table_schema NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')"
    _TABLES = f"information_schema.tables WHERE {_IS_USERS} AND table_type = 'BASE TABLE'"
    columns_sql = f"""
        SELECT {_NAME}, {_SOURCE}, column_name, column_key = 'PRI'
        FROM information_schema.columns
        WHERE {_IS_USERS} AND (table_schema, table_name) IN (SELECT table_schema, table_name FROM {_TABLES})
        ORDER BY table_schema, table_name, ordinal_position"""  # noqa: S608 - only constants.
    references_sql = f"""
        SELECT {_SOURCE}, column_name, referenced_table_name FROM information_schema.key_column_usage
        WHERE {_IS_USERS} AND referenced_table_name IS NOT NULL"""  # noqa: S608
    catalogue_sql = f"SELECT count(*), max(create_time) FROM {_TABLES}"  # noqa: S608
    hidden_sql = f"""
        SELECT DISTINCT {_NAME} FROM information_schema.columns
        WHERE {_IS_USERS} AND privileges NOT LIKE '%select%' """  # noqa: S608
    _last_asked: datetime | None = None
    """On the server's clock."""

    def other_databases(self, cursor: Any) -> list[str]:  # noqa: ARG002 - one connection sees all.
        return []

    def part_sql(self, table: _Table) -> str:
        key = [table.columns[position] for position in table.key]
        return f"{self._checksum(key or table.columns)} & {PART_COUNT - 1}"

    def values_sql(self, table: _Table) -> str:
        return ", ".join(map(self._quoted, table.columns))  # `*` would leave out the invisible ones.

    def version_sql(self, table: _Table) -> str:
        return self._checksum(table.columns)

    def touched(self, cursor: Any, tables: list[_Table]) -> list[_Table]:
        """Ask when each table was last written."""
        cursor.execute("/*!80003 SET SESSION information_schema_stats_expiry = 0 */ ")  # MySQL would cache the times.
        cursor.execute(f"SELECT {self._NAME}, update_time, NOW() FROM {self._TABLES}")  # noqa: S608
        rows = cursor.fetchall()
        previous = self._last_asked
        self._last_asked = next((now for _name, _written, now in rows), None)
        if previous is None or not rows:
            return tables
        names = {name for name, written, _now in rows if written and written >= previous - MAX_TRANSACTION}
        return [table for table in tables if table.name in names]

    def _quoted(self, column: str) -> str:
        return "`{}`".format(column.replace("`", "``"))

    def _checksum(self, columns: list[str]) -> str:
        names = map(self._quoted, columns)
        return "CRC32(CONCAT_WS(',', {}))".format(", ".join(f"IFNULL(CAST({name} AS BINARY), 0xFF)" for name in names))
