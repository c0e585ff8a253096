"""What a real server may leave in and around its data folder, and how to remove it.

The supervisor cleans up even if the runner was killed, and then has only the folder to go by. So it looks for
everything: a mounted disk, the file that backs it, shared memory, and a link with a short path.
"""

import shutil
from contextlib import suppress
from pathlib import Path

BACKING_STORE_NAME = "disk"
"""Next to a data folder whose disk can lose power: an image file, or a folder for FUSE."""


def remove_disk(folder: Path) -> None:
    """Delete the backing store of a data folder, if it has one."""
    disk = folder.with_name(BACKING_STORE_NAME)
    shutil.rmtree(disk, ignore_errors=True)
    with suppress(OSError):
        disk.unlink()
