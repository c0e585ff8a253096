"""The run that a worker returns can write only into its own folder."""

import io
import tarfile
from pathlib import Path

import pytest

from chaosctl.applications.search.archives import unpack
from chaosctl.applications.search.protocol import InstanceEnded
from chaosctl.support.errors import RunError


def unpacked(name):
    Path("file").write_text("content")
    Path("link").symlink_to("..")
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:gz") as tar:
        tar.add("link")
        tar.add("file", name)
    ended = InstanceEnded(folder="2026-01-01T000000Z-1", archive=archive.getvalue())
    return Path(unpack(ended, Path("results"), "shop").folder)


def test_files_arrive_and_links_do_not():
    folder = unpacked("link/file")
    assert (folder / "link/file").read_text() == "content"
    assert not (folder / "link").is_symlink()


def test_a_file_outside_the_folder_is_refused():
    with pytest.raises(RunError, match="corrupt run"):
        unpacked("../outside")
    assert not list(Path().rglob("outside"))
