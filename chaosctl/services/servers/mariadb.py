"""MariaDB: a single server with a small data folder and real fsync. `sql.py` has the operations of its clients.

chaosctl also starts MariaDB as storage for a built-in pattern, and as the database of a user's application. Both reuse
the constants here, `folder_options` and `install_db`.

P. Alvaro, K. Kingsbury, "Jepsen: MySQL 8.0.34" (2023): REPEATABLE READ loses updates, and reads are not repeatable.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.services.linux.programs import find_program
from chaosctl.services.linux.users import initialize_data_folder, run_as
from chaosctl.services.servers.sql import CREATE_TABLES, SqlSystem, WriteKind
from chaosctl.services.servers.system import Options

if TYPE_CHECKING:
    from pymysql import Connection

PORT = 3306

SETTINGS = (
    "--innodb-log-file-size=4M",
    "--innodb-buffer-pool-size=16M",
    "--innodb-flush-log-at-trx-commit=1",
    "--performance-schema=OFF",
)
"""Flags of every MariaDB server that chaosctl starts: little memory and disk, and a sync for each commit."""

PROGRAMS = {"mariadbd": "mariadb-server", "mariadb-install-db": "mariadb-server"}
DRIVERS = {"pymysql": "pymysql"}


USER = "chaosctl"
"""Clients need no password, so this user may use one database only."""

SETUP_STATEMENTS = (
    "FLUSH PRIVILEGES",  # Loads the grant tables, which bootstrap mode skips.
    "CREATE DATABASE chaosctl",
    "USE chaosctl",
    *CREATE_TABLES,
    f"CREATE USER {USER}@'%'",
    f"GRANT ALL ON chaosctl.* TO {USER}@'%'",
)


class MariaDbOptions(Options, frozen=True):
    """Server settings, under MariaDB's names."""

    isolation: Literal["read-committed", "repeatable-read", "serializable"] = "repeatable-read"
    """Isolation level of transactions."""
    innodb_snapshot_isolation: bool = False
    """Whether REPEATABLE READ aborts a transaction that changes what another one has changed since its snapshot."""


class MariaDb(SqlSystem):
    """A single server. Clients use transactions, or a set."""

    programs: ClassVar[dict[str, str]] = PROGRAMS
    drivers: ClassVar[dict[str, str]] = DRIVERS
    ports: ClassVar[tuple[int, ...]] = (PORT,)
    is_cluster: ClassVar[bool] = False
    failure_timeout_s: ClassVar[float] = 1.0  # InnoDB's shortest timeout for locks.
    upserts: ClassVar[dict[WriteKind, str]] = {
        "append": "INSERT INTO objects VALUES (%s, %s) "
        "ON DUPLICATE KEY UPDATE content = CONCAT(content, VALUES(content))",
        "w": "INSERT INTO objects VALUES (%s, %s) ON DUPLICATE KEY UPDATE content = VALUES(content)",
    }
    Options = MariaDbOptions
    options: MariaDbOptions

    @classmethod
    def isolation_level(cls, options: MariaDbOptions) -> str:
        """Return the isolation level that the checks hold the server to."""
        if options.innodb_snapshot_isolation and options.isolation == "repeatable-read":
            return "snapshot-isolation"
        return options.isolation

    def start(self) -> list[list[str]]:
        """Return the command of the server. On the first start, create its database."""
        folder = Path(self.node.folder, "mariadb")
        if not folder.exists():
            _create_database(folder)

        host, port = self.node.listen_address(PORT)
        arguments = [
            f"--bind-address={host}",
            f"--port={port}",
            "--socket=",  # No Unix socket.
            "--skip-name-resolve",
            f"--transaction-isolation={self.options.isolation.upper()}",
            "--innodb-lock-wait-timeout=1",
        ]
        if self.options.innodb_snapshot_isolation:  # Older versions do not know it.
            arguments.append("--innodb-snapshot-isolation=ON")
        return [[*run_as("mysql"), find_program("mariadbd"), *folder_options(folder), *arguments, *SETTINGS]]

    def connect(self) -> "Connection[Any]":
        import pymysql  # noqa: PLC0415 - an optional dependency.

        host, port = self.node.listen_address(PORT)
        return pymysql.connect(
            host=host,
            port=port,
            user=USER,
            database="chaosctl",
            connect_timeout=2,
            read_timeout=self.timeout,
            write_timeout=self.timeout,
            ssl_disabled=True,  # Each connection would first read the system's certificates: 80 ms.
        )


def folder_options(folder: Path) -> list[str]:
    """Return the options that keep all files of a server in one folder.

    That includes temporary files: servers that share /tmp delete each other's temporary tables.
    """
    return ["--no-defaults", f"--datadir={folder}", f"--tmpdir={folder}"]


def install_db(folder: Path, *arguments: str) -> None:
    """Create a data directory. It holds no user data yet, so commits are not synced."""
    flags = ["--skip-test-db", "--skip-name-resolve", "--innodb-log-file-size=4M", "--innodb-flush-log-at-trx-commit=0"]
    command = [find_program("mariadb-install-db"), *folder_options(folder), *arguments, *flags]
    initialize_data_folder(folder, "mysql", command)


def _create_database(folder: Path) -> None:
    """Create a data directory with the clients' user and tables."""
    install_db(folder)
    bootstrap = [find_program("mariadbd"), *folder_options(folder), "--bootstrap", "--innodb-log-file-size=4M"]
    script = "".join(f"{statement};\n" for statement in SETUP_STATEMENTS)
    initialize_data_folder(folder, "mysql", bootstrap, script)
