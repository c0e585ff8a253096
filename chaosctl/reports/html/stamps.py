"""Ties a page to the result that it shows, so that index.html never links to the page of another result.

A page ends with a *stamp*, which is a comment with a digest of its result. Unlike the times of files, that survives a
copy or a download.
"""

from hashlib import sha256
from pathlib import Path

from chaosctl.recording.files.digests import changed_files, read_digests
from chaosctl.recording.files.folder import read_log_tail

INDEX_STAMP = "<!-- index of results -->"
"""Tells our index.html from any other file of that name."""


def stamp_of(*content: object) -> str:
    """Return the last line of a page that shows this content."""
    return f"<!-- result {sha256(ascii(content).encode()).hexdigest()} -->"


def stamp_of_run(folder: Path) -> str:
    """Return a stamp that changes if a run gets new results, or if one of its files is damaged. Raises BadInput."""
    return stamp_of(sorted(read_digests(folder).items()), sorted(changed_files(folder)))


def stamp_of_intact_run(folder: Path) -> str:
    """Return what `stamp_of_run` returns if no file is damaged. This reads no log. Raises BadInput."""
    return stamp_of(sorted(read_digests(folder).items()), [])


def stamped(html: str, stamp: str) -> str:
    return f"{html.rstrip()}\n{stamp}\n"


def has_stamp(page: Path, stamp: str) -> bool:
    return not page.is_symlink() and page.is_file() and read_log_tail(page)[-1:] == [stamp]
