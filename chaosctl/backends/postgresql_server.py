"""The PostgreSQL server that stores the rows of a pattern's node, with real fsync."""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.linux.users import our_user, run_as
from chaosctl.systems.postgresql import initdb, server_command
from chaosctl.systems.system import System

PORT = 5432

MAX_PREPARED = 50
"""Prepared transactions at a time. PostgreSQL's default of 0 disables PREPARE TRANSACTION."""

SETTINGS = {
    "listen_addresses": "",
    "max_prepared_transactions": str(MAX_PREPARED),
    "fsync": "on",
    "synchronous_commit": "on",
}
PG_HBA_CONF = "local all postgres peer map=chaosctl\n"


class PostgreSqlServer(System):
    """A private server that listens only on a Unix socket."""

    programs: ClassVar[dict[str, str]] = {"postgres": "postgresql", "initdb": "postgresql"}
    drivers: ClassVar[dict[str, str]] = {"psycopg": "'psycopg[binary]'"}
    ports = (PORT,)

    def start(self) -> list[list[str]]:
        folder = Path(self.node.folder)
        if not (folder / "PG_VERSION").exists():
            initdb(folder)
            (folder / "pg_hba.conf").write_text(PG_HBA_CONF, encoding="utf-8")
            (folder / "pg_ident.conf").write_text(f"chaosctl {our_user()} postgres\n", encoding="utf-8")
        settings = SETTINGS | {"unix_socket_directories": self.node.listen(PORT)}
        return [[*run_as("postgres"), *server_command(folder, settings)]]

    def connect(self) -> Any:
        from chaosctl.backends.postgresql import PostgreSql  # noqa: PLC0415 - an optional dependency.

        return PostgreSql(self.node.listen(PORT), "chaosctl runner").connect()
