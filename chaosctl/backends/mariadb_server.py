"""The MariaDB server that stores the rows of a pattern's node, with real fsync."""

from pathlib import Path
from typing import Any, ClassVar

from chaosctl.linux.users import our_user, run_as
from chaosctl.systems.mariadb import DRIVERS, PORT, PROGRAMS, SETTINGS, folder_options, install_db
from chaosctl.systems.system import System, path_of


class MariaDbServer(System):
    """Keeps the rows of a node."""

    programs: ClassVar[dict[str, str]] = PROGRAMS
    drivers: ClassVar[dict[str, str]] = DRIVERS
    ports: ClassVar[tuple[int, ...]] = (PORT,)

    def start(self) -> list[list[str]]:
        """Make a data folder where there is none; nothing in it need survive before it has served."""
        folder = Path(self.node.folder)
        if not (folder / "mysql").exists():
            install_db(folder, "--auth-root-authentication-method=socket", f"--auth-root-socket-user={our_user()}")
        words = ["--skip-networking", f"--socket={self.node.listen(PORT)}", *SETTINGS]
        return [[*run_as("mysql"), path_of("mariadbd"), *folder_options(folder), *words]]

    def connect(self) -> Any:
        """Return a connection."""
        from chaosctl.backends.mariadb import MariaDb  # noqa: PLC0415 - the driver is an extra.

        return MariaDb(self.node.listen(PORT), "chaosctl runner").connect()
