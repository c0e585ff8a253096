"""The servers in which patterns store their data. Each listens only on a Unix socket, and admits only this user."""

import secrets
import sys
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from chaosctl.runner.data_folders.short_paths import short_path
from chaosctl.services.backends.connection import ConnectionLost, Connector
from chaosctl.services.backends.dialect import DIALECTS, load_dialect
from chaosctl.services.process.users import copy_with_owners
from chaosctl.services.servers.redis import DURABILITY_PROMISES
from chaosctl.services.servers.system import load_system


def database_address(kind: str, folder: Path) -> str:
    """Return where a database with this data folder shall listen."""
    if sys.platform == "linux":
        # Use an abstract socket, which has no file. A small disk may be mounted on the folder, and not all threads see
        # that mount. The colon makes the name look like a Windows path, so psycopg tries no DNS lookup.
        return f"@:chaosctl-{secrets.token_hex(8)}"
    if kind == "postgresql":  # PostgreSQL takes a folder, and chooses the name of the socket file itself.
        return str(short_path(folder))
    return str(short_path(folder) / "socket")


@dataclass(frozen=True)
class BackendServer:
    """A PostgreSQL, MariaDB or Redis server, as the runner's protocol `BackendKind` describes it.

    The server keeps its data in `folder`. Redis has its socket there too.
    """

    kind: str
    folder: Path
    address: str
    options: dict[str, Any] = field(default_factory=dict)

    @classmethod
    def why_not_installed(cls, kind: str) -> str:
        return load_system(kind).why_not_installed(kind)

    @classmethod
    def database(cls, kind: str, folder: Path) -> Self:
        return cls(kind, folder, database_address(kind, folder))

    @classmethod
    def broker(cls, sync: str, folder: Path) -> Self:
        return cls("redis", folder, str(folder), {"sync": sync})

    @property
    def promise(self) -> str:
        """A description of what the broker keeps through a crash, or "" for a database."""
        return DURABILITY_PROMISES[self.options["sync"]] if self.kind == "redis" else ""

    def create_data(self, template: Path | None) -> None:
        if template is not None:
            copy_with_owners(template, self.folder)
        self.command()  # This only prepares the folder and returns the command. It starts no process.

    def command(self) -> list[str]:
        """Return the command that starts the server. If its data folder is missing, create that first, which blocks."""
        server_class = load_system(self.kind)
        return server_class.start_for_pattern(self.folder, self.address, server_class.Options(**self.options))

    def is_serving(self) -> bool:
        """Return whether the server answers. Blocks."""
        try:
            with closing(self._connector().connect()):
                return True
        except ConnectionLost:
            return False

    def _connector(self) -> Connector:
        if self.kind in DIALECTS:
            return load_dialect(self.kind)(self.address, "chaosctl runner")
        from chaosctl.services.backends.redis import RedisConnector  # noqa: PLC0415 - an optional dependency.

        return RedisConnector(self.address)
