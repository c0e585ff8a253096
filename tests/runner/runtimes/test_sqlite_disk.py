"""The SQLite disk of a node process, including faults that lose synced data.

A sync is a dict of writes, in which None deletes a key. `load(lost=n)` undoes the last n syncs for good, and returns
the data. A second `SqliteDisk` on the same folder stands for a restart.
"""

import sqlite3

import pytest

from chaosctl.node.host import MAX_LOST_SYNCS
from chaosctl.runner.runtimes.node_process import SqliteDisk

pytestmark = pytest.mark.trio


async def disk_after(directory, *syncs):
    disk = SqliteDisk(directory)
    for writes in syncs:
        await disk.commit(writes, seconds=0)
    return disk


async def test_commits_survive_reopening(tmp_path):
    await disk_after(tmp_path, {"b": b"1", "a": b"2"}, {"b": b"3", "a": None, "c": b""})
    assert SqliteDisk(tmp_path).load(lost=0) == {"b": b"3", "c": b""}


async def test_keys_are_loaded_sorted(tmp_path):
    await disk_after(tmp_path, {"b": b"1", "a": b"2"})
    assert list(SqliteDisk(tmp_path).load(lost=0)) == ["a", "b"]


async def test_lost_syncs_are_undone_atomically(tmp_path):
    await disk_after(tmp_path, {"a": b"1", "b": b"1"}, {"a": b"2", "c": b"2"}, {"a": None, "b": b"3"})
    assert SqliteDisk(tmp_path).load(lost=1) == {"a": b"2", "b": b"1", "c": b"2"}
    assert SqliteDisk(tmp_path).load(lost=1) == {"a": b"1", "b": b"1"}


async def test_losing_all_syncs_empties_the_disk(tmp_path):
    await disk_after(tmp_path, {"a": b"1"}, {"a": b"2"})
    assert SqliteDisk(tmp_path).load(lost=5) == {}


async def test_commits_continue_after_a_lost_sync(tmp_path):
    await disk_after(tmp_path, {"a": b"1"}, {"a": b"2"})
    disk = SqliteDisk(tmp_path)
    disk.load(lost=1)
    await disk.commit({"a": b"3"}, seconds=0)
    assert SqliteDisk(tmp_path).load(lost=1) == {"a": b"1"}


async def test_only_the_last_syncs_can_be_undone(tmp_path):
    await disk_after(tmp_path, *({"a": b"%d" % number} for number in range(MAX_LOST_SYNCS + 3)))
    assert SqliteDisk(tmp_path).load(MAX_LOST_SYNCS + 3) == {"a": b"2"}


async def test_a_failed_commit_raises_os_error_and_rolls_back(tmp_path):
    disk = await disk_after(tmp_path, {"a": b"1"})
    other = sqlite3.connect(tmp_path / "store.sqlite", isolation_level=None)
    other.execute("DROP TABLE undo")
    with pytest.raises(OSError, match="undo"):
        await disk.commit({"a": b"2"}, seconds=0)
    assert other.execute("SELECT value FROM store").fetchall() == [(b"1",)]
