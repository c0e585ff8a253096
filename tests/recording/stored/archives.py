"""The stored results of each format."""

import shutil
from pathlib import Path


def unpack(version: int) -> None:
    """Put the folder `results` of a format into the current folder."""
    shutil.unpack_archive(Path(__file__).with_name(f"format-{version}.tar.xz"))  # Python 3.11.2 has no `filter`.
