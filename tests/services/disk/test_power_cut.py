"""A power cut on the FUSE disk keeps what was synced, and discards the rest.

Root would get the ext4 disk, which the experiment redis-sentinel/power-cut covers. So these tests pretend to be an
ordinary user.
"""

import os

import pytest

from chaosctl.services.disk.power_cut import cut_power, mount_power_cut_disks
from chaosctl.support.errors import MissingRequirement

pytestmark = pytest.mark.linux

ORDINARY_UID = 1000


@pytest.fixture(autouse=True)
def as_ordinary_user(monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: ORDINARY_UID)


@pytest.fixture
def folder(tmp_path):
    """Yield a folder on a disk that can lose power."""
    folder = tmp_path / "data"
    folder.mkdir()
    try:
        with mount_power_cut_disks([folder]):
            yield folder
    except MissingRequirement as missing:
        pytest.skip(str(missing))


def sync_file(path):
    with path.open("r+b") as file:
        os.fsync(file.fileno())


@pytest.mark.processes
def test_a_power_cut_leaves_what_was_synced(folder):
    with (folder / "log").open("wb", buffering=0) as log:
        log.write(b"synced")
        os.fsync(log.fileno())
        log.write(b" and not synced")
    (folder / "log").rename(folder / "log.1")
    (folder / "new").write_text("not synced")
    always_synced = os.open(folder / "direct", os.O_CREAT | os.O_WRONLY | os.O_DSYNC)
    os.write(always_synced, b"synced")
    os.close(always_synced)

    cut_power(folder)

    assert {path.name: path.read_text() for path in folder.iterdir()} == {
        "log.1": "synced",
        "new": "",
        "direct": "synced",
    }


def test_a_machine_that_permits_no_power_cut_says_what_to_install(tmp_path, monkeypatch):
    monkeypatch.setattr("chaosctl.services.disk.power_cut.find_program", lambda _name: "")
    with pytest.raises(MissingRequirement, match="apt-get install fuse3"), mount_power_cut_disks([tmp_path]):
        pass


@pytest.mark.processes
def test_a_power_cut_brings_back_nothing_that_was_truncated_before_a_sync(folder):
    regrown = folder / "regrown"
    emptied = folder / "emptied"
    for path in (regrown, emptied):
        path.write_bytes(b"old")
        sync_file(path)
    os.truncate(regrown, 0)
    os.truncate(regrown, 3)
    emptied.write_bytes(b"")
    for path in (regrown, emptied):
        sync_file(path)
        with path.open("ab") as file:
            file.write(b"not synced")

    cut_power(folder)

    assert regrown.read_bytes() == b"\0\0\0"
    assert emptied.read_bytes() == b""


@pytest.mark.processes
@pytest.mark.parametrize("is_synced", [True, False])
def test_a_hard_link_keeps_only_synced_data(folder, is_synced):
    (folder / "draft").write_text("data")
    os.link(folder / "draft", folder / "final")
    (folder / "draft").unlink()
    if is_synced:
        sync_file(folder / "final")

    cut_power(folder)

    assert (folder / "final").read_text() == ("data" if is_synced else "")
