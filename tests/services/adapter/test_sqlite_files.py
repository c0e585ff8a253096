"""A SQLite file is known by its content, and counts if it was written."""

import os
import sqlite3
from contextlib import closing

import pytest

from chaosctl.services.adapter.sqlite_files import written_since


@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_a_write_shows_and_a_read_does_not(tmp_path, journal):
    with closing(sqlite3.connect(tmp_path / "points", isolation_level=None)) as database:
        database.executescript(f"PRAGMA journal_mode = {journal}; CREATE TABLE points (n)")
        for file in tmp_path.iterdir():
            os.utime(file, (0, 0))
        (tmp_path / "log.db").write_text("a line")
        database.execute("SELECT * FROM points").fetchall()
        assert written_since(1, [str(tmp_path)]) == []
        database.execute("INSERT INTO points VALUES (1)")
        assert written_since(1, [str(tmp_path)]) == [str(tmp_path / "points")]
