"""The databases and brokers of an application: single servers that start empty, and answer its queries.

The application is under test, so each server keeps what it acknowledges, and otherwise keeps its usual behaviour.
None needs a password: they run in a private network.
"""

import json
import os
import re
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import Any, ClassVar

from chaosctl.adapter.query import MAX_QUERY_S
from chaosctl.linux.power_cut import DISK
from chaosctl.linux.programs import find_program
from chaosctl.linux.users import make_data, make_folder, run_as
from chaosctl.systems import mariadb, postgresql, rabbitmq
from chaosctl.systems.system import Refused, System

# ruff: noqa: PLC0415, ARG002 - drivers are optional dependencies, and only HTTP queries have an `answer`.

HOST = "127.0.0.1"

APP = "app"
"""The name of the database and of its owner."""

ERLANG_FLAGS = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"
"""Few threads and no busy waiting: the server shares its CPUs with the application."""

LIST_QUEUES = """
Queues = rabbit_amqqueue:info_all(<<"/">>, [name, messages]),
Lengths = [{Name, Length} || [{name, {resource, _, queue, Name}}, {messages, Length}] <- Queues],
base64:encode_to_string(iolist_to_binary(rabbit_json:encode(maps:from_list(Lengths)))).
"""
"""What `rabbitmqctl list_queues` asks, without the start of a second Erlang VM. Base64 avoids Erlang's escapes."""


class Server(System):
    """A server whose first port is for clients."""

    def port(self, number: int | None = None) -> int:
        """Return the real port for a default port number."""
        return int(self.node.listen(number or self.ports[0]).rpartition(":")[2])


class SqlServer(Server):
    """A server with a DB-API client in autocommit mode, so that each query sees the latest data."""

    def query(self, client: Any, source: Any, answer: str) -> list[Any]:
        with client.cursor() as cursor:
            cursor.execute(source)
            if len(cursor.description or ()) != 1:
                raise Refused("the query must return exactly one column.")
            return [value for (value,) in cursor.fetchall()]


class PostgreSql(SqlServer):
    """`postgresql://app@{db:5432}/app`."""

    programs = postgresql.PostgreSql.programs
    drivers = postgresql.PostgreSql.drivers
    ports = (postgresql.PORT,)

    def start(self) -> list[list[str]]:
        data = Path(self.node.folder, "postgresql", "data")
        if not data.exists():
            make_folder(data.parent, "postgres")
            postgresql.initdb(data)
            single_user = [find_program("postgres"), "--single", "-F", "-D", str(data), "postgres"]
            statements = f"CREATE ROLE {APP} LOGIN CREATEDB\nCREATE DATABASE {APP} OWNER {APP}\n"
            make_data(data.parent, "postgres", single_user, statements)
            (data / "pg_hba.conf").write_text(f"host all {APP} all trust\n")
        can_lose_power = Path(self.node.folder).with_name(DISK).exists()
        settings = {
            # Writes survive a killed process without it, and with it each restart syncs the whole file system.
            "fsync": "on" if can_lose_power else "off",
            "listen_addresses": HOST,
            "port": str(self.port()),
            "unix_socket_directories": "",
            "max_connections": "300",
        }
        return [[*run_as("postgres"), *postgresql.server_command(data, settings)]]

    def connect(self) -> Any:
        import psycopg

        return psycopg.connect(host=HOST, port=self.port(), user=APP, dbname=APP, autocommit=True, connect_timeout=5)


class MariaDb(SqlServer):
    """`mysql://app@{db:3306}/app`."""

    programs = mariadb.PROGRAMS
    drivers = mariadb.DRIVERS
    ports = (mariadb.PORT,)

    def start(self) -> list[list[str]]:
        data = Path(self.node.folder, "mariadb")
        server = [find_program("mariadbd"), *mariadb.folder_options(data), *mariadb.SETTINGS]
        if not data.exists():
            mariadb.install_db(data)
            statements = (
                "FLUSH PRIVILEGES;\n"  # Loads the grant tables, which bootstrap mode skips.
                f"CREATE DATABASE {APP} CHARACTER SET utf8mb4;\n"
                f"CREATE USER {APP}@'%';\n"
                f"GRANT ALL ON {APP}.* TO {APP}@'%';\n"
            )
            make_data(data, "mysql", [*server, "--bootstrap"], statements)
        address = [f"--bind-address={HOST}", f"--port={self.port()}", "--socket=", "--skip-name-resolve"]
        return [[*run_as("mysql"), *server, *address]]

    def connect(self) -> Any:
        import pymysql

        return pymysql.connect(host=HOST, port=self.port(), user=APP, database=APP, autocommit=True, ssl_disabled=True)


class Redis(Server):
    """`redis://{broker:6379}`."""

    programs: ClassVar[dict[str, str]] = {"redis-server": "redis-server"}
    drivers: ClassVar[dict[str, str]] = {"redis": "redis"}
    ports = (6379,)

    def start(self) -> list[list[str]]:
        durable = ["--dir", self.node.folder, "--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        return [["redis-server", "--bind", HOST, "--port", str(self.port()), *durable]]

    def connect(self) -> Any:
        import redis

        client = redis.Connection(host=HOST, port=self.port(), socket_timeout=MAX_QUERY_S)
        client.connect()
        return client

    def is_ready(self, client: Any) -> bool:
        return bool(self.query(client, ["DBSIZE"], ""))  # Fails while Redis loads its data.

    def query(self, client: Any, source: Any, answer: str) -> list[Any]:
        client.send_command(*source)
        result = client.read_response()
        return list(result) if isinstance(result, list | set) else [result]


class RabbitMq(Server):
    """`amqp://{broker:5672}`, with RabbitMQ's default user."""

    programs = rabbitmq.RabbitMq.programs | {"erl_call": "rabbitmq-server"}
    drivers = rabbitmq.RabbitMq.drivers
    ports = rabbitmq.RabbitMq.ports

    def start(self) -> list[list[str]]:
        folder = Path(self.node.folder)
        (folder / "plugins").write_text("[].")
        self.environment = rabbitmq.folder_variables(folder) | {
            "ERL_EPMD_ADDRESS": HOST,
            "ERL_EPMD_PORT": str(self.port(rabbitmq.EPMD_PORT)),
            "RABBITMQ_DIST_PORT": str(self.port(rabbitmq.PEER_PORT)),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_NODE_IP_ADDRESS": HOST,
            "RABBITMQ_NODE_PORT": str(self.port()),
            "RABBITMQ_LOG": "warning",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG_FLAGS,
        }
        installed = rabbitmq.server_program().parent.with_name("plugins")
        if installed.is_dir():
            self.environment["RABBITMQ_PLUGINS_DIR"] = str(_link_core_libraries(installed, folder / "libraries"))
        return [[str(rabbitmq.server_program())]]

    def connect(self) -> Any:
        from amqp import Connection

        connection = Connection(f"{HOST}:{self.port()}")
        connection.connect()
        return connection

    def query(self, client: Any, source: Any, answer: str) -> list[Any]:
        """Return the length of a queue. AMQP itself would not count messages that a consumer has yet to acknowledge."""
        result = subprocess.run(
            [find_program("erl_call"), "-address", f"{HOST}:{self.port(rabbitmq.PEER_PORT)}", "-R", "-e"],
            input=LIST_QUEUES,
            env={**os.environ, **self.environment},  # The cookie is in HOME.
            capture_output=True,
            text=True,
            timeout=MAX_QUERY_S,
            check=False,
        )
        encoded = re.fullmatch(r'\{ok, "(.*)"\}', result.stdout.strip())
        if encoded is None:
            raise Refused(f"cannot list the queues: {(result.stdout + result.stderr).strip()}")
        lengths = json.loads(b64decode(encoded[1]))
        if source not in lengths:
            raise Refused(f'there is no queue "{source}". Queues: {", ".join(lengths) or "none"}.')
        return [lengths[source]]


SERVERS: dict[str, type[Server]] = {"postgresql": PostgreSql, "mariadb": MariaDb, "redis": Redis, "rabbitmq": RabbitMq}


def _link_core_libraries(installed: Path, folder: Path) -> Path:
    """Return `folder` with links to RabbitMQ's libraries, but not its plugins. Even unused ones slow each start."""
    folder.mkdir(exist_ok=True)
    for library in installed.iterdir():
        is_plugin = library.name.startswith("rabbitmq_") and not library.name.startswith("rabbitmq_prelaunch")
        if not is_plugin and not (folder / library.name).exists():
            (folder / library.name).symlink_to(library)
    return folder
