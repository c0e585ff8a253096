"""The PostgreSQL server that stores the rows of a pattern's node, with real fsync.

PostgreSQL manual, "Creating a Database Cluster". `max_prepared_transactions` is 0 by default, and PREPARE TRANSACTION
then refused.
"""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.linux.users import our_user, run_as
from chaosctl.systems.postgresql import initdb, server_command
from chaosctl.systems.system import System

PORT = 5432

MAX_PREPARED = 50
"""The 51st PREPARE is refused, and that transaction aborted."""

SETTINGS = {
    "listen_addresses": "",
    "max_prepared_transactions": str(MAX_PREPARED),
    "fsync": "on",
    "synchronous_commit": "on",
}
WHO_MAY = "local all postgres peer map=chaosctl\n"


class PostgreSqlServer(System):
    """Keeps the rows of a node."""

    programs: ClassVar[dict[str, str]] = {"postgres": "postgresql", "initdb": "postgresql"}
    drivers: ClassVar[dict[str, str]] = {"psycopg": "'chaosctl[postgresql]'"}
    ports: ClassVar[tuple[int, ...]] = (PORT,)

    def start(self) -> list[list[str]]:
        """Return the command of the server, whose data is made first where there is none."""
        folder = Path(self.node.folder)
        if not (folder / "PG_VERSION").exists():
            initdb(folder)
            (folder / "pg_hba.conf").write_text(WHO_MAY, encoding="utf-8")
            (folder / "pg_ident.conf").write_text(f"chaosctl {our_user()} postgres\n", encoding="utf-8")
        settings = SETTINGS | {"unix_socket_directories": self.node.listen(PORT)}
        return [[*run_as("postgres"), *server_command(folder, settings)]]

    def connect(self) -> Any:
        """Return a connection."""
        from chaosctl.backends.postgresql import PostgreSql  # noqa: PLC0415 - the driver is an extra.

        return PostgreSql(self.node.listen(PORT), "chaosctl runner").connect()
