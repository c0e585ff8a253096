"""A folder for the secrets that the processes of a run share. It lies outside the results, which users publish."""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path

from chaosctl.support.errors import RunError

NAME_PREFIX = "chaosctl-private-"


@contextmanager
def private_folder(run: Path) -> Iterator[Path]:
    """Yield a new folder that only this user can open, and then remove it. Raises RunError."""
    try:
        folder = Path(tempfile.mkdtemp(prefix=_prefix_for(run)))
    except OSError as error:
        raise RunError(f"cannot create a temporary folder: {error}. Set TMPDIR to a writable folder.") from error
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def remove_private_folder(run: Path) -> None:
    """Remove the folder of a run, which is still there if the runner was killed."""
    for folder in Path(tempfile.gettempdir()).glob(f"{_prefix_for(run)}*"):
        shutil.rmtree(folder, ignore_errors=True)


def is_private(file: str) -> bool:
    """Return whether a file is in the private folder of any run."""
    return Path(file).parent.name.startswith(NAME_PREFIX)


def _prefix_for(run: Path) -> str:
    return f"{NAME_PREFIX}{sha256(bytes(run.resolve())).hexdigest()[:16]}-"
