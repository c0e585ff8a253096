"""A torn write ends at a block boundary, and no byte that was synced changes. The tests play the disk."""

from random import Random

import pytest

from chaosctl.node.file_points import FileStep, TornWrite
from chaosctl.services.disk.torn_writes import UnsyncedWrites, finish_tear, note_tear
from chaosctl.services.disk.unsynced import file_id

pytestmark = pytest.mark.linux


class Log:
    """A file with some synced content, whose program is being watched."""

    def __init__(self, tmp_path, synced):
        self.folder = tmp_path / "data"
        self.folder.mkdir(exist_ok=True)
        self.path = self.folder / "log"
        self.path.write_bytes(synced)
        self.synced = synced
        self.writes = UnsyncedWrites(self.folder)

    def write(self, offset, data):
        self.writes.saw_write("log", range(offset, offset + len(data)))
        with self.path.open("r+b") as file:
            file.seek(offset)
            file.write(data)

    def truncate(self, size):
        self.writes.saw_step(FileStep("truncate", "log"))
        self.path.write_bytes(self.path.read_bytes()[:size])

    def cut_power_at_sync(self):
        if write := self.writes.saw_step(FileStep("sync", "log")):
            note_tear(self.folder, write)
        self.path.write_bytes(self.synced)


@pytest.mark.rows(quick=7)
@pytest.mark.parametrize("reserved", [0, 5000, 20_000])
@pytest.mark.parametrize(
    ("start", "end", "kept"), [(4000, 4200, 4096), (100, 9000, 8192), (100, 4096, 100), (4096, 5000, 4096)]
)
def test_a_write_keeps_only_whole_blocks(tmp_path, reserved, start, end, kept):
    log = Log(tmp_path, (b"s" * start).ljust(reserved))
    log.write(start, b"n" * (end - start))
    log.cut_power_at_sync()
    assert finish_tear(log.folder) == (TornWrite("log", start, kept, end) if kept > start else None)
    assert log.path.read_bytes() == (b"s" * start + b"n" * (kept - start)).ljust(reserved)


@pytest.mark.thorough
def test_each_block_is_wholly_old_or_wholly_new_even_after_a_sync_that_was_not_seen(tmp_path):
    tear_count = 0
    for random in map(Random, range(150)):
        log = Log(tmp_path, random.randbytes(random.randrange(20_000)))
        for _ in range(random.randint(1, 5)):
            size = log.path.stat().st_size
            log.write(random.choice([size, random.randint(0, size)]), random.randbytes(random.randint(1, 6000)))
            if random.random() < 0.2:
                log.synced = log.path.read_bytes()
        new = log.path.read_bytes()
        log.cut_power_at_sync()
        is_torn = finish_tear(log.folder) is not None
        found = log.path.read_bytes()
        for block in (slice(offset, offset + 4096) for offset in range(0, len(new), 4096)):
            assert found[block] in (log.synced[block], new[block])
        assert is_torn == (found not in (log.synced, new))
        tear_count += is_torn
    assert tear_count > 50


def test_a_page_of_which_one_half_changes_is_no_point(tmp_path):
    log = Log(tmp_path, bytes(8192))
    log.write(0, b"record".ljust(8192, b"\0"))
    assert log.writes.saw_step(FileStep("sync", "log")) is None


@pytest.mark.parametrize("truncates_first", [True, False])
def test_old_and_new_content_mix_only_if_the_file_was_overwritten_in_place(tmp_path, truncates_first):
    log = Log(tmp_path, b"s" * 9000)
    log.write(0, b"m" * 5000)
    if truncates_first:
        log.truncate(0)
    log.write(0, b"n" * 5000)
    log.truncate(5000)
    log.cut_power_at_sync()
    finish_tear(log.folder)
    assert log.path.read_bytes() == (log.synced if truncates_first else b"n" * 4096 + log.synced[4096:])


def test_an_older_file_of_the_same_name_is_left_alone(tmp_path):
    log = Log(tmp_path, bytes(9000))
    if not file_id(log.path):
        pytest.skip("this file system does not tell the generation of an inode")
    log.write(0, b"n" * 5000)
    log.cut_power_at_sync()
    log.path.unlink()
    log.path.write_bytes(log.synced)
    assert finish_tear(log.folder) is None
    assert log.path.read_bytes() == log.synced
