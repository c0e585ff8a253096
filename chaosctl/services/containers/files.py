"""Gives containers copies of the folders and files that they could write to, so that the user's own stay unchanged.

All copies are in one volume, each below its whole path. Services that share a folder, or a part of it, share the copy:

    the Compose file has              the container gets
    .:/app                            VOLUME/home/me/shop, a copy
    ./static:/static:ro               VOLUME/home/me/shop/static, because that is part of a copy
    ./data:/var/lib/postgresql/data   VOLUME/home/me/shop/data, but empty: a server starts without the user's data
    /etc/ssl:/etc/ssl:ro              /etc/ssl itself

A volume, unlike a folder of ours, can be removed even if a container has written to it as root.
"""

import io
import os
import sys
import tarfile
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from chaosctl.services.compose.project import Mount
from chaosctl.support.errors import RunError

MAX_COPIED_BYTES = 2 * 1024**3
"""Each run copies the folders again."""


class CopiedFiles:
    """The copies for these mounts. Folders in `data_folders` are empty in the copy, and those in `omitted` missing."""

    def __init__(self, mounts: Collection[Mount], data_folders: Collection[Path], omitted: Collection[Path]) -> None:
        self._texts = {mount.source: mount.content for mount in mounts if mount.content is not None}
        # The engine would create a missing folder in the user's project, also for a read-only mount.
        self._sources = {mount.source for mount in mounts if mount.is_writable or not os.path.exists(mount.source)}
        # A new label on the original would take it away from the user's own container.
        self._sources |= {mount.source for mount in mounts if mount.selinux == "Z"}
        self._sources |= {mount.source for mount in mounts if self._is_copied(mount.source)}
        self._data_folders = data_folders
        self._omitted = omitted

    def __bool__(self) -> bool:
        return bool(self._sources or self._texts)

    def source_of(self, mount: Mount, volume_folder: Path) -> Path:
        """Return what the engine should mount. `volume_folder` is where it keeps the volume."""
        is_copied = mount.source in self._sources or mount.content is not None
        return volume_folder / mount.source.relative_to("/") if is_copied else mount.source

    @contextmanager
    def archive(self) -> Iterator[IO[bytes]]:
        """Yield the content of the volume as a tar file without a name. Raises RunError if it is too large."""
        with tempfile.TemporaryFile() as file:
            with tarfile.open(fileobj=file, mode="w") as archive:
                added: set[Path] = set()
                for source in sorted(self._sources - self._texts.keys()):
                    self._add_tree(archive, source, added)
                for source, text in self._texts.items():
                    entry = tarfile.TarInfo(str(source.relative_to("/")))
                    entry.size = len(text.encode())
                    archive.addfile(entry, io.BytesIO(text.encode()))
            file.seek(0)
            yield file

    def _is_copied(self, path: Path) -> bool:
        return any(path.is_relative_to(source) for source in self._sources)

    def _add_tree(self, archive: tarfile.TarFile, root: Path, added: set[Path]) -> None:
        """Add a file or a folder with its owners and modes, unless it is part of one that was added before."""
        paths = [root]
        while paths:
            path = paths.pop()
            if path in added or (path in self._omitted and path != root):
                continue
            added.add(path)
            if path in self._data_folders or not os.path.lexists(path):
                archive.addfile(_empty_folder(path))
                continue
            try:
                children = list(path.iterdir()) if path.is_dir() and not path.is_symlink() else []
                archive.add(path, str(path.relative_to("/")), recursive=False)  # It skips sockets.
                paths += children
            except (PermissionError, FileNotFoundError) as error:
                sys.stderr.write(f"The containers get no copy of {path}: {error.strerror}.\n")
                if os.path.isdir(path):
                    archive.addfile(_empty_folder(path))
            if archive.offset > MAX_COPIED_BYTES:
                advice = "Mount it read-only, or replace it by a volume in a second Compose file."
                raise RunError(f"{root} is too large to copy for each run: over 2 GiB. {advice}")


def _empty_folder(path: Path) -> tarfile.TarInfo:
    entry = tarfile.TarInfo(str(path.relative_to("/")))
    entry.type = tarfile.DIRTYPE
    entry.mode = 0o777  # We do not know as which user the container runs.
    return entry
