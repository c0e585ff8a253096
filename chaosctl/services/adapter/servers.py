"""The databases and brokers that the user's application needs, as in `[system.services.db] kind = "postgresql"`.

Each class starts one empty server and connects to it. It also runs the queries of `[expect]`, with which the runner
reads what the application has stored, such as `SELECT id FROM payments`.

The application is under test, and these servers are not. So each is set up to keep all writes that it acknowledges, and
otherwise keeps its usual behaviour. None needs a password: they run in a private network.
"""

import json
import os
import re
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import Any, ClassVar

from chaosctl.services.adapter.query import MAX_QUERY_S
from chaosctl.services.linux.power_cut import can_lose_power
from chaosctl.services.linux.programs import find_program
from chaosctl.services.linux.users import create_server_folder, initialize_data_folder, run_as
from chaosctl.services.servers import mariadb, postgresql, rabbitmq
from chaosctl.services.servers.system import Refused, System

# ruff: noqa: PLC0415, ARG002 - drivers are optional dependencies, and only HTTP queries have an `answer`.

HOST = "127.0.0.1"

APP_NAME = "app"
"""The name of the database and of its owner."""

ERLANG_FLAGS = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}"
"""Few threads and no busy waiting: the server shares its CPUs with the application."""

LIST_QUEUES_IN_ERLANG = """
Queues = rabbit_amqqueue:info_all(<<"/">>, [name, messages]),
Lengths = [{Name, Length} || [{name, {resource, _, queue, Name}}, {messages, Length}] <- Queues],
base64:encode_to_string(iolist_to_binary(rabbit_json:encode(maps:from_list(Lengths)))).
"""
"""What `rabbitmqctl list_queues` asks, without the start of a second Erlang VM. Base64 avoids Erlang's escapes."""


class Server(System):
    """A server whose first port is for clients."""

    @property
    def client_port(self) -> int:
        return self.real_port(self.ports[0])

    def real_port(self, default_port: int) -> int:
        """Return the free port at which this server listens in place of one of its default ports."""
        return self.node.listen_address(default_port).port


class SqlServer(Server):
    """A server with a DB-API client in autocommit mode, so that each query sees the latest data."""

    def query(self, client: Any, source: Any, answer: str) -> list[Any]:
        with client.cursor() as cursor:
            cursor.execute(source)
            if len(cursor.description or ()) != 1:
                raise Refused("the query must return exactly one column.")
            return [value for (value,) in cursor.fetchall()]


class PostgreSqlServer(SqlServer):
    """PostgreSQL, which programs reach as `postgresql://app@{db:5432}/app`."""

    programs = postgresql.PostgreSql.programs
    drivers = postgresql.PostgreSql.drivers
    ports = (postgresql.PORT,)

    def start(self) -> list[list[str]]:
        data = Path(self.node.folder, "postgresql", "data")
        if not data.exists():
            self._create_database(data)
        settings = {
            # Only a power cut needs fsync: Linux keeps the writes of a killed process. It is off otherwise, because
            # with it each restart syncs the whole file system.
            "fsync": "on" if can_lose_power(Path(self.node.folder)) else "off",
            "listen_addresses": HOST,
            "port": str(self.client_port),
            "unix_socket_directories": "",
            "max_connections": "300",
        }
        return [[*run_as("postgres"), *postgresql.server_command(data, settings)]]

    def _create_database(self, data: Path) -> None:
        create_server_folder(data.parent, "postgres")
        postgresql.initdb(data)
        single_user = [find_program("postgres"), "--single", "-F", "-D", str(data), "postgres"]
        statements = f"CREATE ROLE {APP_NAME} LOGIN CREATEDB\nCREATE DATABASE {APP_NAME} OWNER {APP_NAME}\n"
        initialize_data_folder(data.parent, "postgres", single_user, statements)
        (data / "pg_hba.conf").write_text(f"host all {APP_NAME} all trust\n")

    def connect(self) -> Any:
        import psycopg

        return psycopg.connect(
            host=HOST, port=self.client_port, user=APP_NAME, dbname=APP_NAME, autocommit=True, connect_timeout=5
        )


class MariaDbServer(SqlServer):
    """MariaDB, which programs reach as `mysql://app@{db:3306}/app`."""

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
                f"CREATE DATABASE {APP_NAME} CHARACTER SET utf8mb4;\n"
                f"CREATE USER {APP_NAME}@'%';\n"
                f"GRANT ALL ON {APP_NAME}.* TO {APP_NAME}@'%';\n"
            )
            initialize_data_folder(data, "mysql", [*server, "--bootstrap"], statements)
        address = [f"--bind-address={HOST}", f"--port={self.client_port}", "--socket=", "--skip-name-resolve"]
        return [[*run_as("mysql"), *server, *address]]

    def connect(self) -> Any:
        import pymysql

        return pymysql.connect(
            host=HOST, port=self.client_port, user=APP_NAME, database=APP_NAME, autocommit=True, ssl_disabled=True
        )


class RedisServer(Server):
    """Redis, which programs reach as `redis://{broker:6379}`. A query is a command, such as ["LLEN", "jobs"]."""

    programs: ClassVar[dict[str, str]] = {"redis-server": "redis-server"}
    drivers: ClassVar[dict[str, str]] = {"redis": "redis"}
    ports = (6379,)

    def start(self) -> list[list[str]]:
        durable = ["--dir", self.node.folder, "--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        return [["redis-server", "--bind", HOST, "--port", str(self.client_port), *durable]]

    def connect(self) -> Any:
        import redis

        client = redis.Connection(host=HOST, port=self.client_port, socket_timeout=MAX_QUERY_S)
        client.connect()
        return client

    def is_ready(self, client: Any) -> bool:
        return bool(self.query(client, ["DBSIZE"], ""))  # Fails while Redis loads its data.

    def query(self, client: Any, source: Any, answer: str) -> list[Any]:
        client.send_command(*source)
        result = client.read_response()
        return list(result) if isinstance(result, list | set) else [result]


class RabbitMqServer(Server):
    """RabbitMQ, which programs reach as `amqp://{broker:5672}` with its default user. A query is a queue's name."""

    programs = rabbitmq.RabbitMq.programs | {"erl_call": "rabbitmq-server"}
    drivers = rabbitmq.RabbitMq.drivers
    ports = rabbitmq.RabbitMq.ports

    def start(self) -> list[list[str]]:
        folder = Path(self.node.folder)
        (folder / "plugins").write_text(rabbitmq.NO_PLUGINS)
        self.environment = rabbitmq.folder_variables(folder) | {
            "ERL_EPMD_ADDRESS": HOST,
            "ERL_EPMD_PORT": str(self.real_port(rabbitmq.EPMD_PORT)),
            "RABBITMQ_DIST_PORT": str(self.real_port(rabbitmq.PEER_PORT)),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_NODE_IP_ADDRESS": HOST,
            "RABBITMQ_NODE_PORT": str(self.client_port),
            "RABBITMQ_LOG": "warning",
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": ERLANG_FLAGS,
        }
        plugin_folder = rabbitmq.server_program().parent.with_name("plugins")
        if plugin_folder.is_dir():
            self.environment["RABBITMQ_PLUGINS_DIR"] = str(_link_core_libraries(plugin_folder, folder / "libraries"))
        return [[str(rabbitmq.server_program())]]

    def connect(self) -> Any:
        from amqp import Connection

        connection = Connection(f"{HOST}:{self.client_port}")
        connection.connect()
        return connection

    def query(self, client: Any, source: Any, answer: str) -> list[Any]:
        """Return the length of a queue. AMQP itself would not count messages that a consumer has yet to acknowledge."""
        lengths = self._queue_lengths()
        if source not in lengths:
            raise Refused(f'there is no queue "{source}". Queues: {", ".join(lengths) or "none"}.')
        return [lengths[source]]

    def _queue_lengths(self) -> dict[str, int]:
        erlang_address = f"{HOST}:{self.real_port(rabbitmq.PEER_PORT)}"
        result = subprocess.run(
            [find_program("erl_call"), "-address", erlang_address, "-R", "-e"],
            input=LIST_QUEUES_IN_ERLANG,
            # Erlang admits only callers that know the server's secret cookie, which is a file in its HOME.
            env={**os.environ, **self.environment},
            capture_output=True,
            text=True,
            timeout=MAX_QUERY_S,
            check=False,
        )
        encoded = re.fullmatch(r'\{ok, "(.*)"\}', result.stdout.strip())
        if encoded is None:
            raise Refused(f"cannot list the queues: {(result.stdout + result.stderr).strip()}")
        lengths: dict[str, int] = json.loads(b64decode(encoded[1]))
        return lengths


SERVERS: dict[str, type[Server]] = {
    "postgresql": PostgreSqlServer,
    "mariadb": MariaDbServer,
    "redis": RedisServer,
    "rabbitmq": RabbitMqServer,
}
"""The class for each `kind` in `[system.services]`."""


def _link_core_libraries(plugin_folder: Path, folder: Path) -> Path:
    """Return `folder` with links to RabbitMQ's libraries, but not its plugins. Even unused ones slow each start."""
    folder.mkdir(exist_ok=True)
    for library in plugin_folder.iterdir():
        is_plugin = library.name.startswith("rabbitmq_") and not library.name.startswith("rabbitmq_prelaunch")
        if not is_plugin and not (folder / library.name).exists():
            (folder / library.name).symlink_to(library)
    return folder
