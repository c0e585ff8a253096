"""A torn append ends at a block boundary, and no byte that was synced changes."""

import pytest

from chaosctl.services.linux.unsynced import ShortFile, finish_power_cut, note_sizes, note_tail

DATA = bytes(range(251)) * 60


@pytest.fixture
def log(tmp_path):
    (tmp_path / "data").mkdir()
    return tmp_path / "data" / "log"


@pytest.mark.parametrize(
    ("synced", "written", "kept"),
    [(4000, 4200, 4096), (100, 9000, 8192), (100, 4096, 100), (4096, 5000, 4096), (5000, 5000, 5000)],
)
def test_an_append_keeps_only_whole_blocks(log, synced, written, kept):
    log.write_bytes(DATA[:written])
    note_tail(log.parent, "log")
    log.write_bytes(DATA[:synced])
    reported = finish_power_cut(log.parent)
    assert log.read_bytes() == DATA[:kept]
    assert reported == ([ShortFile("log", written, kept)] if kept > synced else [])


def test_a_file_that_was_overwritten_is_not_torn(log):
    log.write_bytes(DATA)
    note_tail(log.parent, "log")
    log.write_bytes(b"what was synced")
    assert finish_power_cut(log.parent) == []
    assert log.read_bytes() == b"what was synced"


def test_only_a_file_that_had_data_was_emptied(log):
    log.write_bytes(b"data")
    log.with_name("lock").touch()
    note_sizes(log.parent)
    log.write_bytes(b"")
    assert finish_power_cut(log.parent) == [ShortFile("log", 4, 0)]
    assert finish_power_cut(log.parent) == []
