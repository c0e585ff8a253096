"""The reader of tables takes every value that a real server can store, and names the tables that it may not see."""

import msgspec
import pytest

from chaosctl.services.process.users import current_user
from chaosctl.services.servers.mariadb import LENIENT_UTF8
from chaosctl.services.servers.tables import MariaDbScanner, PostgreSqlScanner, TableReader, TablesReading
from tests.services.backends.conftest import server  # noqa: F401 - a fixture.

pytestmark = [pytest.mark.conformance, pytest.mark.processes]

POSTGRESQL_VALUES = r"""
    '7'::xid8, '0/16B3748'::pg_lsn,
    'infinity'::timestamptz, '-infinity'::timestamp, '10000-01-01'::date, '0044-03-15 BC'::date, '24:00'::time,
    '24:00+01'::timetz, '100000000 years'::interval, '{infinity}'::date[], '[2020-01-01,infinity)'::tstzrange,
    'NaN'::numeric, 1e1000::numeric, '-Infinity'::float8, '{"a": "\ud800"}'::json, '"\ud800"'::json, '[1e999]'::jsonb,
    '1e999'::jsonb, (repeat('[', 2000) || repeat(']', 2000))::json, '\xff'::bytea, E'\xff'::text, point(1, 2)
"""


def read(scanner, connection):
    reading = TableReader(scanner, connect=lambda _name: connection).read(connection, "")
    return msgspec.json.decode(msgspec.json.encode(reading), type=TablesReading)


def read_postgresql(address):
    psycopg = pytest.importorskip("psycopg")
    values = pytest.importorskip("chaosctl.services.servers.postgresql_values")
    with psycopg.connect(host=address, user="postgres", autocommit=True) as admin:
        admin.execute("CREATE DATABASE odd ENCODING SQL_ASCII TEMPLATE template0")
    with psycopg.connect(host=address, user="postgres", dbname="odd") as connection:
        values.accept_all_values(connection)
        connection.execute(f"""
            CREATE ROLE tenant; CREATE TABLE closed (n int); CREATE TABLE filtered (n int);
            CREATE TABLE odd AS VALUES ({POSTGRESQL_VALUES});
            ALTER TABLE filtered ENABLE ROW LEVEL SECURITY; GRANT SELECT ON odd, filtered TO tenant; SET ROLE tenant""")
        connection.commit()
        reading = read(PostgreSqlScanner, connection)
    assert sorted(reading.hidden) == ["closed", "filtered"]
    assert reading.tables["odd"].references.keys() == {"column1", "column2"}, "the server's own numbers are IDs"
    return reading


def read_mariadb(address):
    pymysql = pytest.importorskip("pymysql")
    with pymysql.connect(unix_socket=address.replace("@", "\0"), user=current_user(), sql_mode="") as connection:
        connection.encoding = LENIENT_UTF8.name
        connection.query("CREATE DATABASE odd CHARACTER SET utf8mb4")
        connection.select_db("odd")
        connection.query(
            "CREATE TABLE odd (a date, b datetime, c time, d text, e point, f serial PRIMARY KEY INVISIBLE)"
        )
        connection.query("INSERT INTO odd VALUES ('0000-00-00', '2020-00-00', '-838:00:00', 0xEDA080, POINT(1, 2))")
        connection.commit()
        return read(MariaDbScanner, connection)


def test_no_value_ends_a_reading(server):  # noqa: F811 - the fixture.
    kind, _, address = server.partition(":")
    table = (read_postgresql if kind == "postgresql" else read_mariadb)(address).tables["odd"]
    (((_key, row),),) = table.parts.values()
    assert len(row) == len(table.columns)
    assert None not in row
