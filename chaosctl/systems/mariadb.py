"""MariaDB: a single server with a small data folder and real fsync.

P. Alvaro, K. Kingsbury, "Jepsen: MySQL 8.0.34" (2023): REPEATABLE READ loses updates, and reads are not repeatable.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.linux.users import make_data, run_as
from chaosctl.systems.sql import TABLES, SqlSystem
from chaosctl.systems.system import Options, path_of

if TYPE_CHECKING:
    from pymysql import Connection

PORT = 3306

SETTINGS = (
    "--innodb-log-file-size=4M",
    "--innodb-buffer-pool-size=16M",
    "--innodb-flush-log-at-trx-commit=1",
    "--performance-schema=OFF",
)

PROGRAMS = {"mariadbd": "mariadb-server", "mariadb-install-db": "mariadb-server"}
DRIVERS = {"pymysql": "'chaosctl[mariadb]'"}


USER = "chaosctl"
"""Clients need no password, so this user may use one database only."""

SET_UP = (
    "FLUSH PRIVILEGES",  # Without it, a server that makes its data knows no users.
    "CREATE DATABASE chaosctl",
    "USE chaosctl",
    *TABLES,
    f"CREATE USER {USER}@'%'",
    f"GRANT ALL ON chaosctl.* TO {USER}@'%'",
)


class MariaDbOptions(Options, frozen=True):
    """How the server is configured, in MariaDB's words."""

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
    upserts: ClassVar[dict[str, str]] = {
        "append": "INSERT INTO objects VALUES (%s, %s) "
        "ON DUPLICATE KEY UPDATE content = CONCAT(content, VALUES(content))",
        "w": "INSERT INTO objects VALUES (%s, %s) ON DUPLICATE KEY UPDATE content = VALUES(content)",
    }
    Options = MariaDbOptions

    @classmethod
    def isolation_level(cls, options: MariaDbOptions) -> str:
        """Return the level that clients asked for."""
        is_snapshot = options.innodb_snapshot_isolation and options.isolation == "repeatable-read"
        return "snapshot-isolation" if is_snapshot else options.isolation

    def start(self) -> list[list[str]]:
        """Return the command that starts the server, whose data is made first where there is none."""
        folder = Path(self.node.folder, "mariadb")
        if not folder.exists():
            install_db(folder)
            alone = [path_of("mariadbd"), *folder_options(folder), "--bootstrap", "--innodb-log-file-size=4M"]
            make_data(folder, "mysql", alone, "".join(f"{statement};\n" for statement in SET_UP))
        host, _, port = self.node.listen(PORT).partition(":")
        words = [
            f"--bind-address={host}",
            f"--port={port}",
            "--socket=",  # None.
            "--skip-name-resolve",
            f"--transaction-isolation={self.options.isolation.upper()}",
            "--innodb-lock-wait-timeout=1",
        ]
        if self.options.innodb_snapshot_isolation:  # Older versions do not know it.
            words.append("--innodb-snapshot-isolation=ON")
        return [[*run_as("mysql"), path_of("mariadbd"), *folder_options(folder), *words, *SETTINGS]]

    def connect(self) -> "Connection[Any]":
        """Return a connection."""
        import pymysql  # noqa: PLC0415 - its package is an extra.

        host, _, port = self.node.listen(PORT).partition(":")
        return pymysql.connect(
            host=host,
            port=int(port),
            user=USER,
            database="chaosctl",
            connect_timeout=2,
            read_timeout=self.timeout,
            write_timeout=self.timeout,
            ssl_disabled=True,  # Each connection would first read the system's certificates: 80 ms.
        )


def folder_options(folder: Path) -> list[str]:
    """Return where a server keeps its data. In /tmp, it would delete the temporary tables of another one."""
    return ["--no-defaults", f"--datadir={folder}", f"--tmpdir={folder}"]


def install_db(folder: Path, *words: str) -> None:
    """Make the data of a server; nothing in it need survive before it has served."""
    usual = "--skip-test-db --skip-name-resolve --innodb-log-file-size=4M --innodb-flush-log-at-trx-commit=0"
    make_data(folder, "mysql", [path_of("mariadb-install-db"), *folder_options(folder), *words, *usual.split()])
