"""A comparison of the data folder across a power cut tells what became of each name. The tests play the disk."""

from pathlib import Path

import pytest

from chaosctl.node.file_points import RevertedFile
from chaosctl.services.disk import unsynced
from chaosctl.services.disk.unsynced import file_id, note_files, reverted_files

pytestmark = pytest.mark.linux


@pytest.fixture
def log(tmp_path):
    log = tmp_path / "data" / "log"
    log.parent.mkdir()
    log.write_text("data")
    log.with_name("lock").touch()
    if not file_id(log):
        pytest.skip("this file system does not tell the generation of an inode")
    return log


@pytest.mark.parametrize(
    ("cut", "expected"),
    [
        (lambda log: log.write_text("da"), []),
        (lambda log: log.write_text(""), [("log", "emptied")]),
        (Path.unlink, [("log", "removed")]),
        (lambda log: log.with_name("journal").touch(), [("journal", "restored")]),
        (lambda log: (log.unlink(), log.write_text("old!")), [("log", "restored")]),  # Perhaps with the same inode.
        (lambda log: log.rename(log.with_name("draft")), [("draft", "restored"), ("log", "renamed-back", "draft")]),
        (lambda log: log.rename(log.with_name("draft")).write_text(""), [("draft", "restored"), ("log", "removed")]),
    ],
)
def test_each_change_is_reported_once(log, cut, expected):
    note_files(log.parent)
    cut(log)
    assert reverted_files(log.parent) == [RevertedFile(*each) for each in expected]
    assert reverted_files(log.parent) == []


def test_a_file_for_which_the_note_had_no_room_is_not_called_restored(log, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(unsynced, "MAX_NOTED_FILES", 1)
        note_files(log.parent)
    assert reverted_files(log.parent) == []
