"""Damages a file in a node's data folder, between a crash and the next start of its programs.

A. Ganesan et al., "Redundancy Does Not Imply Fault Tolerance" (FAST 2017), found that one damaged file at one node lets
many replicated stores lose data or return wrong values.

Databases fill their files with zeros in advance, and damage there would test nothing. So a byte counts as *used* only
if it is not zero, and the damage hits a random one of those.
"""

import os
import stat
from collections.abc import Callable, Iterable
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from random import Random
from typing import BinaryIO

from chaosctl.node.host import FileDamage

BLOCK_BYTES = 64 * 1024


def data_files(folder: Path) -> dict[str, int]:
    """Return when each regular file was last written, by its path in the folder.

    A symbolic link, or a file with a second name, may lead out of the folder, so both are left out.
    """
    files = {}
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names):
            with suppress(OSError):
                status = path.lstat()
                if stat.S_ISREG(status.st_mode) and status.st_nlink == 1:
                    files[str(path.relative_to(folder))] = status.st_mtime_ns
    return files


def damage_file(folder: Path, names: Iterable[str], damage: FileDamage, announce: Callable[[str, int], None]) -> bool:
    """Damage one of these files, and return whether any had data and matched the pattern. Raises OSError.

    `announce` gets the file and the offset first. If a crash came in between, a node would otherwise be blamed for
    damage that nobody has recorded.
    """
    random = Random(damage.seed)
    pattern = damage.file.removeprefix("**/")
    candidates = sorted(name for name in names if fnmatchcase(name, pattern) or fnmatchcase(name, f"*/{pattern}"))
    for name in random.sample(candidates, len(candidates)):
        path = folder / name
        if not os.access(path, os.R_OK | os.W_OK):
            continue
        with open(os.open(path, os.O_RDWR | os.O_NOFOLLOW), "r+b", buffering=0) as file:
            offset = _random_used_offset(file, random)
            if offset is None:
                continue
            announce(name, offset)
            match damage.how:
                case "flip":
                    (byte,) = os.pread(file.fileno(), 1, offset)
                    os.pwrite(file.fileno(), bytes([byte ^ 1]), offset)  # The lowest bit, so a digit stays a digit.
                case "truncate":
                    file.truncate(offset)
                case "remove":
                    path.unlink()
            os.fsync(file.fileno())  # A later power cut must not undo the damage.
        _sync_folder(path.parent)
        return True
    return False


def _random_used_offset(file: BinaryIO, random: Random) -> int | None:
    zeros = bytes(BLOCK_BYTES)  # To compare a block is many times faster than to count its bytes.
    blocks = iter(partial(file.read, BLOCK_BYTES), b"")
    used_counts = [0 if block == zeros else len(block) - block.count(0) for block in blocks]
    if not any(used_counts):
        return None
    start = BLOCK_BYTES * random.choices(range(len(used_counts)), used_counts)[0]
    block = os.pread(file.fileno(), BLOCK_BYTES, start)
    return start + random.choice([index for index, byte in enumerate(block) if byte])


def _sync_folder(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
