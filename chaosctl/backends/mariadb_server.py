"""The MariaDB server that stores the rows of a pattern's node, with real fsync."""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.linux.programs import find_program
from chaosctl.linux.users import our_user, run_as
from chaosctl.systems.mariadb import DRIVERS, PORT, PROGRAMS, SETTINGS, folder_options, install_db
from chaosctl.systems.system import System


class MariaDbServer(System):
    """A private server that listens only on a Unix socket."""

    programs: ClassVar[dict[str, str]] = PROGRAMS
    drivers: ClassVar[dict[str, str]] = DRIVERS
    ports = (PORT,)

    def start(self) -> list[list[str]]:
        folder = Path(self.node.folder)
        if not (folder / "mysql").exists():
            install_db(folder, "--auth-root-authentication-method=socket", f"--auth-root-socket-user={our_user()}")
        arguments = ["--skip-networking", f"--socket={self.node.listen(PORT)}", *SETTINGS]
        return [[*run_as("mysql"), find_program("mariadbd"), *folder_options(folder), *arguments]]

    def connect(self) -> Any:
        from chaosctl.backends.mariadb import MariaDb  # noqa: PLC0415 - an optional dependency.

        return MariaDb(self.node.listen(PORT), "chaosctl runner").connect()
