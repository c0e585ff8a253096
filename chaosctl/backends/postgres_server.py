"""PostgreSQL beneath a pattern: one small cluster, with real fsync.

PostgreSQL manual, "Creating a Database Cluster". `max_prepared_transactions` is 0 by default, and PREPARE TRANSACTION
then refused.
"""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.backends.launch import make_data, our_user, run_as
from chaosctl.systems.system import System, path_of

PORT = 5432

PREPARED_AT_MOST = 50
"""The 51st PREPARE is refused, and that transaction aborted."""

SETTINGS = {
    "listen_addresses": "",
    "max_prepared_transactions": str(PREPARED_AT_MOST),
    "shared_buffers": "16MB",
    "recovery_init_sync_method": "syncfs",
    "fsync": "on",
    "synchronous_commit": "on",
}
WHO_MAY = "local all postgres peer map=chaosctl\n"


class PostgresServer(System):
    """Keeps the rows of a node."""

    programs: ClassVar[dict[str, str]] = {"postgres": "postgresql", "initdb": "postgresql"}
    drivers: ClassVar[dict[str, str]] = {"psycopg": "'chaosctl[postgres]'"}
    ports: ClassVar[tuple[int, ...]] = (PORT,)

    def start(self) -> list[list[str]]:
        """Make a cluster where there is none; its WAL segments are 1 MB, so that it is small."""
        folder = Path(self.node.folder)
        if not (folder / "PG_VERSION").exists():
            how = "--auth=peer --username=postgres --no-locale --encoding=UTF8 --wal-segsize=1 --no-sync"
            make_data(folder, "postgres", [path_of("initdb"), *how.split(), "-D", str(folder)])
            (folder / "pg_hba.conf").write_text(WHO_MAY, encoding="utf-8")
            (folder / "pg_ident.conf").write_text(f"chaosctl {our_user()} postgres\n", encoding="utf-8")
        settings = SETTINGS | {"unix_socket_directories": self.node.listen(PORT)}
        words = [word for name, value in settings.items() for word in ("-c", f"{name}={value}")]
        return [[*run_as("postgres"), path_of("postgres"), "-D", str(folder), *words]]

    def connect(self) -> Any:
        """Return a connection."""
        from chaosctl.backends.postgres import Postgres  # noqa: PLC0415 - the driver is an extra.

        return Postgres(self.node.listen(PORT), "chaosctl runner").connect()
