"""Finds installed programs, including servers that Debian keeps outside PATH."""

import shutil
from pathlib import Path

SERVER_FOLDERS = ("usr/lib/postgresql/*/bin", "usr/share/zookeeper/bin", "usr/sbin", "usr/local/sbin")


def find_program(name: str) -> str:
    """Return the path of a program, or "" if it is not installed. PATH comes first, then the newest version."""
    folders = [str(folder) for pattern in SERVER_FOLDERS for folder in sorted(Path("/").glob(pattern), reverse=True)]
    return shutil.which(name) or shutil.which(name, path=":".join(folders)) or ""
