"""Reads and writes the logs of a run folder, for tests that inspect or damage them.

It uses plain `gzip` and none of chaosctl's code, so these tests also show that standard tools can read the logs.
"""

import gzip
import hashlib
import json
from pathlib import Path


def read_log(path: Path) -> bytes:
    """Return the content of a log. One whose name ends in .gz is decompressed."""
    content = path.read_bytes()
    return gzip.decompress(content) if path.suffix == ".gz" else content


def write_log(path: Path, content: bytes) -> None:
    """Replace a log. One whose name ends in .gz is compressed."""
    path.write_bytes(gzip.compress(content) if path.suffix == ".gz" else content)


def renew_digests(run: Path) -> None:
    """Give a run the digests of its files as they are now, as someone would who forges it."""
    files = [file for file in run.iterdir() if file.is_file() and file.name != "digests.json"]
    digests = {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in files}
    (run / "digests.json").write_text(json.dumps(digests))
