"""Keeps the data that a server has on tmpfs through its crashes.

Test projects put their database on tmpfs for speed. The engine empties that whenever the container stops, so a crash
would take the schema and all rows, and the application would get the blame. No database in production does that.

So each tmpfs of a server becomes a volume in memory, with the same options. The node's anchor mounts it too, and the
engine keeps a volume mounted for as long as one running container uses it.
"""

from pathlib import PurePosixPath
from typing import NamedTuple

from chaosctl.services.compose.project import ComposeService, Settings
from chaosctl.services.compose.servers import named_data_folders

SHARED_MEMORY = "/dev/shm"  # noqa: S108 - a folder of the container.
"""A tmpfs that every container has."""


class Tmpfs(NamedTuple):
    """A folder in memory, with options as mount(8) takes them, such as "size=64m,uid=999"."""

    target: str
    options: str

    @property
    def definition(self) -> Settings:
        """The entry for the project's `volumes`."""
        options = {"o": self.options} if self.options else {}
        return {"driver_opts": {"type": "tmpfs", "device": "tmpfs", **options}}


def tmpfs_of(server: ComposeService) -> list[Tmpfs]:
    """Return the folders in memory in which a server may keep its data."""
    entries = server.settings.get("tmpfs") or []
    options_by_target = {}
    if any(PurePosixPath(folder).is_relative_to(SHARED_MEMORY) for folder in named_data_folders(server)):
        options_by_target[SHARED_MEMORY] = ""
    for entry in [entries] if isinstance(entries, str) else entries:
        target, _, options = entry.partition(":")
        options_by_target[target] = options
    for volume in server.volumes:
        if volume.get("type") == "tmpfs":
            options_by_target[volume["target"]] = _mount_options(volume.get("tmpfs", {}))
    return [Tmpfs(target, options) for target, options in options_by_target.items()]


def volume_mount(name: str, target: str) -> Settings:
    """Return the entry for a container's `volumes`. Like a tmpfs, the volume starts without the image's files."""
    return {"type": "volume", "source": name, "target": target, "volume": {"nocopy": True}}


def _mount_options(settings: Settings) -> str:
    options = []
    if size := settings.get("size"):
        options.append(f"size={size}")
    if mode := settings.get("mode"):
        options.append(f"mode={int(mode):o}")
    return ",".join(options)
