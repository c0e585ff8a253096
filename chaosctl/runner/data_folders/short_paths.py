"""Short names for folders that hold a Unix socket, whose whole path may have only 103 bytes on macOS."""

import os
from contextlib import suppress
from hashlib import sha256
from pathlib import Path


def short_path(folder: Path) -> Path:
    """Return a link to a folder, which stays until `remove_short_path`. Raises OSError."""
    link = _link_to(folder)
    with suppress(FileExistsError):
        link.symlink_to(folder.resolve())
    if link.lstat().st_uid != os.geteuid():
        raise PermissionError(f"{link} belongs to another user")
    return link


def remove_short_path(folder: Path) -> None:
    with suppress(OSError):
        _link_to(folder).unlink()


def _link_to(folder: Path) -> Path:
    return Path("/tmp", f"chaosctl-{sha256(bytes(folder.resolve())).hexdigest()[:16]}")  # noqa: S108 - TMPDIR is long.
