"""PostgreSQL: a single server, or a primary with standbys.

K. Kingsbury, "Jepsen: PostgreSQL 12.3" (2020): REPEATABLE READ is snapshot isolation, which permits write skew.
"""

import json
import random
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Literal
from weakref import WeakKeyDictionary

import msgspec

from chaosctl.linux.programs import find_program
from chaosctl.linux.users import make_data, make_folder, run_as
from chaosctl.systems import postgresql_failover
from chaosctl.systems.postgresql_failover import Member, State, state_of
from chaosctl.systems.sql import TABLES, SqlSystem
from chaosctl.systems.system import Options

if TYPE_CHECKING:
    from psycopg import Connection

PORT = 5432

USER = "chaosctl"
"""Clients need no password, so this user may do little else."""

SET_UP = (
    f"CREATE ROLE {USER} LOGIN REPLICATION IN ROLE pg_monitor",
    *TABLES,
    f"GRANT ALL ON ALL TABLES IN SCHEMA public TO {USER}",
)
PG_HBA_CONF = f"host postgres,replication {USER} all trust\n"

COMMON_SETTINGS = {
    "shared_buffers": "16MB",
    "recovery_init_sync_method": "syncfs",
    # With these, the first process makes all shared memory, and Linux records that. See linux/shared_memory.py.
    "dynamic_shared_memory_type": "sysv",
    "min_dynamic_shared_memory": "8MB",
}
"""Settings of every PostgreSQL server that chaosctl starts."""

SETTINGS = {
    "unix_socket_directories": "",
    "max_connections": "300",
    "deadlock_timeout": "100ms",
    "wal_keep_size": "1GB",
    "wal_receiver_timeout": "2s",
    "wal_retrieve_retry_interval": "200ms",
}


class PostgreSqlOptions(Options, frozen=True):
    """Server settings, under PostgreSQL's names."""

    isolation: Literal["read-committed", "repeatable-read", "serializable"] = "read-committed"
    """Isolation level of transactions."""
    synchronous_commit: Literal["off", "local", "remote_write", "on", "remote_apply"] = "local"
    """What a commit waits for: `off` nothing, `local` the disk of the primary, all others also a standby."""
    local_commits: Annotated[float, msgspec.Meta(ge=0, le=1)] = 0.0
    """Share of connections that use `local` in any case."""
    reads: Literal["primary", "every-node"] = "primary"
    """Where transactions run that only read."""


class PostgreSql(SqlSystem):
    """A single server, or a primary with standbys and a failover. Clients use transactions, or a set."""

    programs: ClassVar[dict[str, str]] = {"postgres": "postgresql", "initdb": "postgresql"}
    drivers: ClassVar[dict[str, str]] = {"psycopg": "'psycopg[binary]'"}
    ports = (PORT,)
    failure_timeout_s = 1.0  # Half of `wal_receiver_timeout`: then a standby pings its primary.
    upserts: ClassVar[dict[str, str]] = {
        "append": "INSERT INTO objects AS old VALUES (%s, %s) "
        "ON CONFLICT (name) DO UPDATE SET content = old.content || excluded.content",
        "w": "INSERT INTO objects VALUES (%s, %s) ON CONFLICT (name) DO UPDATE SET content = excluded.content",
    }
    Options = PostgreSqlOptions
    options: PostgreSqlOptions
    _readers: ClassVar["WeakKeyDictionary[Connection, Connection]"] = WeakKeyDictionary()
    """For each client, its connection to this node for transactions that only read."""

    @classmethod
    def isolation_level(cls, options: PostgreSqlOptions) -> str:
        """Return what the manual promises: its REPEATABLE READ is snapshot isolation (chapter 13.2.2)."""
        return "snapshot-isolation" if options.isolation == "repeatable-read" else options.isolation

    def start(self) -> list[list[str]]:
        """The first node creates the data. In a cluster, each server runs under `postgresql_failover`."""
        home = Path(self.node.folder, "postgresql")
        data = home / "data"
        make_folder(home, "postgres")
        if self.node.name == self.node.names[0] and not data.exists():
            _create_database(data)
        host, _, port = self.node.listen(PORT).partition(":")
        settings = SETTINGS | {
            "listen_addresses": host,
            "port": port,
            "default_transaction_isolation": self.options.isolation.replace("-", " "),
            "synchronous_standby_names": ",".join(self.node.names[:2]) if len(self.node.names) > 1 else "",
            "synchronous_commit": self.options.synchronous_commit,
        }
        server = server_command(data, settings)
        if len(self.node.names) > 1:
            server = self._with_failover(server, data)
        return [[*run_as("postgres"), *server]]

    def _with_failover(self, server: list[str], data: Path) -> list[str]:
        """Return the command of a failover agent that runs the command `server`."""
        servers = {name: _conninfo(self._address(name)) for name in self.node.names}
        programs = str(Path(find_program("initdb")).resolve().parent)
        member = Member(self.node.name, servers, self._primary_conninfo(), str(data), server, programs)
        return [sys.executable, "-P", postgresql_failover.__file__, json.dumps(member._asdict())]

    def _address(self, name: str) -> str:
        return self.node.listen(PORT) if name == self.node.name else self.node.address(PORT, name)

    def _primary_conninfo(self) -> str:
        """Return a connection string that searches for the primary, starting at this node."""
        first = self.node.names.index(self.node.name)
        names = self.node.names[first:] + self.node.names[:first]
        return f"{_conninfo(*map(self._address, names))} target_session_attrs=read-write"

    def connect(self) -> "Connection":
        """Return a connection to the primary, wherever it is."""
        import psycopg  # noqa: PLC0415 - an optional dependency.

        client = psycopg.connect(self._primary_conninfo())
        if random.random() < self.options.local_commits:
            client.execute("SET synchronous_commit = local")
            client.commit()
        if self.options.reads == "every-node":
            self._readers[client] = psycopg.connect(_conninfo(self.node.listen(PORT)))
        return client

    def txn(self, client: "Connection", parts: list[list[Any]]) -> list[list[Any]]:
        """Run a transaction. With `reads = "every-node"`, a read-only one runs on the local server."""
        only_reads = all(f == "r" for f, _key, _value in parts)
        return super().txn(self._readers.get(client, client) if only_reads else client, parts)

    def is_ready(self, client: "Connection") -> bool:  # noqa: ARG002 - it may be to another node.
        """Return whether this node is the primary or follows it."""
        return self._state().timeline > 0

    def term_led(self, client: "Connection") -> int | None:  # noqa: ARG002 - as above.
        """Return the timeline of this node if it is a primary."""
        state = self._state()
        return state.timeline if state.is_primary else None

    def _state(self) -> State:
        return state_of(_conninfo(self.node.listen(PORT)))


def initdb(data: Path) -> None:
    """Create a data directory. WAL segments of 1 MB keep it small."""
    arguments = "--auth=peer --username=postgres --no-locale --encoding=UTF8 --wal-segsize=1 --no-sync"
    make_data(data, "postgres", [find_program("initdb"), *arguments.split(), "-D", str(data)])


def server_command(data: Path, settings: dict[str, str]) -> list[str]:
    """Return the command that starts a server with these settings."""
    command = [find_program("postgres"), "-D", str(data)]
    for name, value in (COMMON_SETTINGS | settings).items():
        command += ["-c", f"{name}={value}"]
    return command


def _create_database(data: Path) -> None:
    """Create the data directory of the first primary, with the clients' user and tables."""
    initdb(data)
    single_user = [find_program("postgres"), "--single", "-D", str(data), "postgres"]
    make_data(data.parent, "postgres", single_user, "\n".join(SET_UP))
    (data / "pg_hba.conf").write_text(PG_HBA_CONF)


def _conninfo(*addresses: str) -> str:
    """Return a connection string that tries these addresses in order."""
    hosts, ports = zip(*(address.split(":") for address in addresses), strict=True)
    return f"host={','.join(hosts)} port={','.join(ports)} user={USER} dbname=postgres connect_timeout=2"
