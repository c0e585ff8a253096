"""Finds installed programs, including servers that Debian keeps outside PATH."""

import re
import shutil
from pathlib import Path

SERVER_FOLDERS = ("usr/lib/postgresql/*/bin", "usr/share/zookeeper/bin", "usr/sbin", "usr/local/sbin")


def find_program(name: str) -> str:
    """Return the path of a program, or "" if it is not installed. PATH comes first, then the newest version."""
    folders = []
    for pattern in SERVER_FOLDERS:
        folders += sorted(map(str, Path("/").glob(pattern)), key=parse_version, reverse=True)
    return shutil.which(name) or shutil.which(name, path=":".join(folders)) or ""


def parse_version(text: str) -> list[int]:
    """Return the numbers in a version or a path, so that 16 is newer than 9.6."""
    return [int(number) for number in re.findall(r"\d+", text)]
