"""The stored results of each format."""

import tarfile
from pathlib import Path


def unpack(version: int) -> None:
    """Put the folder `results` of a format into the current folder."""
    with tarfile.open(Path(__file__).with_name(f"format-{version}.tar.xz")) as archive:
        archive.extractall(filter="data")
