"""Packs the folder of a run on a worker of a cluster, and unpacks it on the machine of the search."""

import io
import shutil
import tarfile
import time
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from chaosctl.applications.search.protocol import InstanceEnded
from chaosctl.recording.files.folder import create_run_folder
from chaosctl.support.errors import RunError


def pack(folder: str, keep_alive: Callable[[], None]) -> bytes:
    """Return the folder as an archive. That may take long, so `keep_alive` is called before each file."""

    def before_adding(member: tarfile.TarInfo) -> tarfile.TarInfo:
        keep_alive()
        return member

    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:gz", compresslevel=1) as tar:
        tar.add(folder, arcname=".", filter=before_adding)
    return archive.getvalue()


def unpack(ended: InstanceEnded, results: Path, name: str) -> InstanceEnded:
    """Make a run of the experiment `name` from an archive, and return the report as if it came from this machine.

    Raises RunError if the archive is damaged.
    """
    if not ended.archive:
        return ended
    try:
        with tarfile.open(fileobj=io.BytesIO(ended.archive)) as tar:
            # A run's folder is named TIME-SEED, or TIME-SEED-NUMBER, and its time ends in Z.
            _time, _, seed_and_number = Path(ended.folder).name.partition("Z-")
            seed = int(seed_and_number.partition("-")[0])
            folder = create_run_folder(results, name, seed, time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))
            _extract(tar, folder)
    except (tarfile.TarError, EOFError, ValueError, OSError) as error:
        raise RunError(f"a worker has returned a corrupt run: {error}") from error
    failure = ended.failure
    if failure:  # The worker's error may name files of the run, which are here now.
        failure = replace(failure, error=failure.error.replace(ended.folder, str(folder)))
    return InstanceEnded(failure, ended.is_killed, str(folder))


def _extract(tar: tarfile.TarFile, folder: Path) -> None:
    """Extract only folders and plain files, and raise ValueError for a path outside `folder`.

    The filters of `extractall` could do this, but Debian 12's Python lacks them.
    """
    for member in tar:
        path = (folder / member.name).resolve()
        if not path.is_relative_to(folder.resolve()):
            raise ValueError(f"{member.name} is outside its directory")
        if member.isdir():
            path.mkdir(parents=True, exist_ok=True)
        elif member.isfile() and (content := tar.extractfile(member)):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(member.mode & 0o755 | 0o600)  # The owner can always read and write, and nobody else can write.
            with path.open("wb") as file:
                shutil.copyfileobj(content, file)
