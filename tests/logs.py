"""Reads and writes the logs of a run folder, for tests that inspect or damage them.

It uses plain `gzip` and none of chaosctl's code, so these tests also show that standard tools can read the logs.
"""

import gzip
from pathlib import Path


def read_log(path: Path) -> bytes:
    """Return the content of a log. One whose name ends in .gz is decompressed."""
    content = path.read_bytes()
    return gzip.decompress(content) if path.suffix == ".gz" else content


def write_log(path: Path, content: bytes) -> None:
    """Replace a log. One whose name ends in .gz is compressed."""
    path.write_bytes(gzip.compress(content) if path.suffix == ".gz" else content)
