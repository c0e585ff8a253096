"""Ties the files of a run together, so that one that was cut, edited, lost or taken from another run is noticed.

digests.json has the SHA-256 of each file that a verdict rests on or is told in, as `sha256sum` prints it. A file is
listed once it is complete, and is taken off the list while it is replaced. So however a run is killed, the list is
true: the logs of such a run are simply not on it, and a result that is not on it does not count.

Whenever the list changes, the page of the run is deleted, because it would show the earlier result.

The digests reveal accidents, such as an interrupted copy. They are no signature, because anyone can write new ones.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from hashlib import file_digest
from pathlib import Path

from chaosctl.recording.files.folder import (
    DIGESTS_FILE,
    HTML_REPORT_FILE,
    read_json,
    safe_join,
    validate_json,
    write_json,
)
from chaosctl.support.error_messages import cannot_read


@contextmanager
def writing(folder: Path, *names: str) -> Iterator[None]:
    """Let the block write these files of a run, and list them if it succeeds. Raises RunError or BadInput."""
    unlist(folder, *names)
    yield
    add_digests(folder, *names)


def add_digests(folder: Path, *names: str) -> None:
    """List these files of a run as they are now."""
    _write_list(folder, read_digests(folder) | {name: _digest_of(folder / name) for name in names})


def unlist(folder: Path, *names: str) -> None:
    """Take these files off the list of a run, before they change."""
    digests = read_digests(folder)
    if digests.keys() & names:
        _write_list(folder, {name: digest for name, digest in digests.items() if name not in names})


def read_digests(folder: Path) -> dict[str, str]:
    """Return the digest of each listed file, by its name. Raises BadInput if the list is damaged."""
    file = safe_join(folder, DIGESTS_FILE)
    content = read_json(file)
    return {} if content is None else validate_json(file, content, dict[str, str])


def changed_files(folder: Path) -> list[str]:
    """Return the names of the listed files that are missing or differ from their digests. Raises BadInput."""
    return changed_among(folder, read_digests(folder))


def changed_among(folder: Path, digests: Mapping[str, str]) -> list[str]:
    """Like `changed_files`, for a part of the list."""
    changed = []
    for name, digest in digests.items():
        file = safe_join(folder, name)
        if not file.is_file() or _digest_of(file) != digest:
            changed.append(name)
    return changed


def _write_list(folder: Path, digests: dict[str, str]) -> None:
    with suppress(OSError):  # There is usually no page, and `write_json` reports a folder that is read-only.
        (folder / HTML_REPORT_FILE).unlink()
    write_json(folder / DIGESTS_FILE, digests)


def _digest_of(file: Path) -> str:
    try:
        with file.open("rb") as stream:
            return file_digest(stream, "sha256").hexdigest()
    except OSError as error:
        raise cannot_read(file, error) from error
