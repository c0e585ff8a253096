"""Starts the PostgreSQL server that stores the rows of one node of a pattern, if its `backend` is "postgresql".

Commits are really synced. `postgresql.py` is the client through which the node uses the server.
"""

from pathlib import Path
from typing import Any

from chaosctl.services.linux.users import current_user, run_as
from chaosctl.services.servers.postgresql import PORT, PostgreSql, initdb, server_command
from chaosctl.services.servers.system import System

MAX_PREPARED_TRANSACTIONS = 50
"""PostgreSQL's default of 0 disables PREPARE TRANSACTION."""

SETTINGS = {
    "listen_addresses": "",  # No TCP.
    "max_prepared_transactions": str(MAX_PREPARED_TRANSACTIONS),
    "fsync": "on",
    "synchronous_commit": "on",
}

PG_HBA_CONF = "local all postgres peer map=chaosctl\n"
"""Admits the users of this machine that pg_ident.conf lists under "chaosctl", as the role postgres."""


class PostgreSqlBackend(System):
    """A private server that listens only on a Unix socket."""

    programs = PostgreSql.programs
    drivers = PostgreSql.drivers
    ports = (PORT,)

    def start(self) -> list[list[str]]:
        folder = Path(self.node.folder)
        if not (folder / "PG_VERSION").exists():  # The first start: `initdb` has not written this file yet.
            initdb(folder)
            (folder / "pg_hba.conf").write_text(PG_HBA_CONF, encoding="utf-8")
            (folder / "pg_ident.conf").write_text(f"chaosctl {current_user()} postgres\n", encoding="utf-8")
        settings = SETTINGS | {"unix_socket_directories": self.node.listen(PORT)}
        return [[*run_as("postgres"), *server_command(folder, settings)]]

    def connect(self) -> Any:
        from chaosctl.services.backends.postgresql import PostgreSqlDialect  # noqa: PLC0415 - an optional dependency.

        return PostgreSqlDialect(self.node.listen(PORT), "chaosctl runner").connect()
