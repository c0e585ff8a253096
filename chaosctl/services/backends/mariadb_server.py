"""Starts the MariaDB server that stores the rows of one node of a pattern, if its `backend` is "mariadb".

Commits are really synced. `mariadb.py` is the client through which the node uses the server.
"""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.services.linux.programs import find_program
from chaosctl.services.linux.users import current_user, run_as
from chaosctl.services.servers.mariadb import DRIVERS, PORT, PROGRAMS, SETTINGS, folder_options, install_db
from chaosctl.services.servers.system import System


class MariaDbBackend(System):
    """A private server that listens only on a Unix socket."""

    programs: ClassVar[dict[str, str]] = PROGRAMS
    drivers: ClassVar[dict[str, str]] = DRIVERS
    ports = (PORT,)

    def start(self) -> list[list[str]]:
        folder = Path(self.node.folder)
        if not (folder / "mysql").exists():  # The first start: MariaDB's own database does not exist yet.
            # Let the current user log in without a password. The Unix socket tells the server who connects.
            install_db(folder, "--auth-root-authentication-method=socket", f"--auth-root-socket-user={current_user()}")
        arguments = ["--skip-networking", f"--socket={self.node.listen(PORT)}", *SETTINGS]
        return [[*run_as("mysql"), find_program("mariadbd"), *folder_options(folder), *arguments]]

    def connect(self) -> Any:
        from chaosctl.services.backends.mariadb import MariaDbDialect  # noqa: PLC0415 - an optional dependency.

        return MariaDbDialect(self.node.listen(PORT), "chaosctl runner").connect()
