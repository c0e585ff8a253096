"""What is done to a file tells whether instances can share it. Its name does not."""

import os
import sqlite3
import subprocess
import time
from contextlib import closing

import pytest

from chaosctl.applications.search.sharing import SharingWatcher
from chaosctl.runner.data_folders.private_folder import private_folder
from chaosctl.services.adapter.sqlite_files import written_since

pytestmark = pytest.mark.processes

TICK_S = 0.02
"""The times of files are this coarse."""


def append(file):
    with file.open("a") as stream:
        stream.write("line")


def replace(file):
    append(file.with_suffix(".new"))
    file.with_suffix(".new").rename(file)


def make_database(file):
    with closing(sqlite3.connect(file.with_suffix(".log"))) as database:
        database.execute("CREATE TABLE t (n)")


USES = {
    "appended to": (append, False),
    "written anew": (lambda file: file.write_text(""), False),
    "tested by chaosctl": (lambda file: written_since(0, [str(file)]), False),
    "read": (lambda file: file.read_text(), True),
    "read and written": (lambda file: file.write_text(file.read_text()), True),
    "replaced": (replace, True),
    "removed": (lambda file: file.unlink(), True),
    "a database": (make_database, True),
}


@pytest.mark.thorough
@pytest.mark.parametrize(("use", "is_state"), USES.values(), ids=USES)
@pytest.mark.linux
def test_only_a_file_that_is_read_keeps_a_second_instance_from_running(use, is_state, tmp_path, monkeypatch):
    if os.statvfs(tmp_path).f_flag & os.ST_NOATIME:
        pytest.skip("this disk does not record reads")
    monkeypatch.setattr("chaosctl.applications.search.sharing.descendants", lambda _: [])  # Those of other tests.
    watcher, file = SharingWatcher([tmp_path]), tmp_path / "data"

    def look_after(action):
        time.sleep(TICK_S)
        action(file)
        return watcher.look(tmp_path / "run", must_scan=True)

    first = look_after(append)
    assert (first.file, first.why_not_parallel) == (str(file), "")
    second = look_after(use)
    assert bool(second and second.why_not_parallel) == is_state


@pytest.mark.thorough
@pytest.mark.parametrize("use", ["appended to", "read and written"])
@pytest.mark.linux
def test_a_use_before_the_first_scan_counts_too(use, tmp_path, monkeypatch):
    birth = subprocess.check_output(["stat", "-c", "%W", tmp_path], text=True)
    if os.statvfs(tmp_path).f_flag & os.ST_NOATIME or birth.strip() == "0":
        pytest.skip("this disk does not record reads and births")
    monkeypatch.setattr("chaosctl.applications.search.sharing.descendants", lambda _: [])
    watcher, (action, is_state) = SharingWatcher([tmp_path]), USES[use]
    for each in (append, action, append):
        time.sleep(TICK_S)
        each(tmp_path / "data")

    assert bool(watcher.look(tmp_path / "run").why_not_parallel) == is_state


@pytest.mark.linux
def test_the_file_that_the_adapters_of_an_instance_share_keeps_no_other_from_running(tmp_path, monkeypatch):
    watcher = SharingWatcher([])
    time.sleep(TICK_S)
    with private_folder(tmp_path) as folder, (folder / "values").open("w") as file:
        adapter = subprocess.Popen(["sleep", "60"], stdout=file)
        file.close()
        monkeypatch.setattr("chaosctl.applications.search.sharing.descendants", lambda _: [adapter.pid])
        with adapter:
            shares = watcher.look(tmp_path, must_scan=True)
            adapter.kill()
    assert shares is None
