"""The servers in which patterns store their data. Each listens only on a Unix socket, and admits only this user."""

from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from chaosctl.services.backends.connection import ConnectionLost
from chaosctl.services.backends.dialect import DIALECTS
from chaosctl.services.servers.system import load_system
from chaosctl.support.registry import load


@dataclass(frozen=True)
class BackendServer:
    """PostgreSQL, MariaDB or Redis, with its data in `folder`. The address of Redis is that folder too."""

    kind: str
    folder: Path
    address: str
    options: dict[str, Any] = field(default_factory=dict)

    def command(self) -> list[str]:
        """Return the command that starts the server. If its data folder is missing, create that first, which blocks."""
        server_class: Any = load_system(self.kind)
        options = server_class.Options(**self.options)
        command: list[str] = server_class.start_for_pattern(self.folder, self.address, options)
        return command

    def is_serving(self) -> bool:
        """Return whether the server answers. Blocks."""
        try:
            with closing(self._connect()):
                return True
        except ConnectionLost:
            return False

    def _connect(self) -> Any:
        if self.kind in DIALECTS:
            return load(DIALECTS[self.kind])(self.address, "chaosctl runner").connect()
        from chaosctl.services.backends.redis import RedisConnector  # noqa: PLC0415 - an optional dependency.

        return RedisConnector(self.address).connect()
