"""Each way to change a file is seen as its step, and a program stops exactly before or after the armed one."""

import json
import os
import subprocess
import sys
from pathlib import Path
from random import Random
from string import ascii_lowercase

import pytest

from chaosctl.services.process.call_filter import can_filter

pytestmark = [pytest.mark.processes, pytest.mark.skipif(not can_filter(), reason="this machine cannot hold a call")]

WATCHER = """
import json, os, subprocess, sys
from pathlib import Path
from chaosctl.node.host import ArmedPoint
from chaosctl.services.adapter.file_watcher import FileWatcher
from chaosctl.services.adapter.call_dispatcher import CallDispatcher
from chaosctl.services.disk.file_steps import STEP_CALLS
from chaosctl.services.disk.slow_disk import SlowDisk

def send(report):
    print(json.dumps(report), flush=True)
    if report["type"] == "point_reached":
        program.kill()

armed = [ArmedPoint(name, int(sys.argv[3]), "crash") for name in sys.argv[2:3]]
files = FileWatcher(Path("data"), armed, send, is_restart=False)
dispatcher = CallDispatcher(sys.exit, disk=SlowDisk(STEP_CALLS, print), interceptors=[files])
code = "import mmap, threading, time; from os import *; " + sys.argv[1]
program = dispatcher.run(lambda: subprocess.Popen([sys.executable, "-S", "-c", code]))
program.wait()
"""


def watch(code, *armed):
    """Run Python code beside a folder "data" that has the file "old", and return the reports."""
    Path("data").mkdir(exist_ok=True)
    Path("data/old").write_text("abc")
    result = subprocess.run([sys.executable, "-c", WATCHER, code, *armed], capture_output=True, text=True, check=True)
    assert not result.stderr
    return [json.loads(line) for line in result.stdout.splitlines()]


@pytest.mark.thorough
def test_each_change_in_the_data_folder_is_a_step_and_nothing_else_is():
    calls = [
        ("file = open('data/new', O_CREAT | O_RDWR)", "create new"),
        ("open('data/new', O_CREAT | O_RDWR); open('data/old', O_RDONLY); open('outside', O_CREAT)", None),
        ("open('data/old', O_WRONLY | O_TRUNC)", "truncate old"),
        ("write(file, b'a'); write(pipe()[1], b'a')", "write new"),
        ("fdatasync(file)", "sync new"),
        ("ftruncate(file, 9)", "truncate new"),
        ("mkdir('data/sub/'); makedirs('data/sub', exist_ok=True)", "create sub"),
        ("sub = open('data/sub', O_RDONLY); rename('data/new', 'moved', dst_dir_fd=sub)", "rename new sub/moved"),
        ("fsync(open('data', O_RDONLY))", "sync ."),
        ("symlink('old', 'data/link')", "create link"),
        ("unlink('data/link')", "unlink link"),
        ("link('../../outside', 'hard', src_dir_fd=sub, dst_dir_fd=sub)", "create sub/hard"),
        ("rename('outside', 'data/inside')", "rename * inside"),
        ("chdir('data/sub'); truncate('../inside', 1)", "truncate inside"),
        ("unlink('moved'); write(file, b'a')", "unlink sub/moved"),
    ]
    reports = watch("; ".join(code for code, _ in calls))
    assert [" ".join(report["step"][:3]).strip() for report in reports] == [step for _, step in calls if step]


@pytest.mark.thorough
@pytest.mark.parametrize(("side", "files"), [("pre", ["old"]), ("post", ["new"])])
def test_not_even_a_write_through_a_mapping_follows_the_point(side, files):
    code = "mapped = mmap.mmap(open('data/old', O_RDWR), 3); rename('data/old', 'data/new'); mapped[0] = 0"
    unseen, _, reached = watch(code, f"rename old to *:{side}", "1")
    assert (unseen["mechanism"], unseen["path"]) == ("mmap", "old")
    assert reached["file_calls"] == ["rename old to new"] * (side == "post")
    assert os.listdir("data") == files
    assert Path("data", *files).read_text() == "abc"


@pytest.mark.thorough
def test_other_threads_overtake_the_call_that_is_held():
    writer = "threading.Thread(target=lambda: [(write(log, b'a'), time.sleep(0.001)) for _ in range(10**6)]).start()"
    code = f"log = open('data/log', O_CREAT | O_WRONLY); {writer}; unlink('data/old')"
    [reached] = [report for report in watch(code, "unlink old:post", "1") if report["type"] == "point_reached"]
    *_, writes, last = reached["file_calls"]
    assert (writes.partition(" (")[0], last) == ("write log", "unlink old")


@pytest.mark.thorough
def test_a_sync_can_tear_only_a_buffered_write_across_a_block_boundary():
    """Each file has 8,190 bytes, and is open at the offset 4,094."""
    crossing = [
        ("0", "write(f, b'abc')"),
        ("0", "write(f, b'ab'); write(f, b'c')"),
        ("0", "writev(f, [b'ab', b'c'])"),
        ("0", "pwrite(f, b'ab', 4095)"),
        ("0", "pwritev(f, [b'a', b'b'], 4095)"),
        ("0", "sendfile(f, open('data/old', O_RDONLY), 0, 3)"),
        ("O_APPEND", "pwrite(f, b'abc', 0)"),
    ]
    others = [
        ("0", "write(f, b'ab')"),
        ("0", "pwrite(f, b'abc', 0); pwrite(f, b'abc', 4096)"),
        ("0", "posix_fallocate(f, 0, 20000)"),
        ("O_DSYNC", "write(f, b'abc')"),
        ("O_SYNC", "write(f, b'abc')"),
    ]
    # A Python that was built for an old libc, such as conda-forge's, lacks these two.
    if hasattr(os, "copy_file_range"):
        crossing.append(("0", "copy_file_range(open('data/old', O_RDONLY), f, 2, 0, 4095)"))
    if hasattr(os, "RWF_DSYNC"):
        others.append(("0", "pwritev(f, [b'abc'], 4095, RWF_DSYNC)"))
    code = [
        f"f = open('data/{name}', O_CREAT | O_RDWR | {flags}); ftruncate(f, 8190); lseek(f, 4094, 0); {calls}; fsync(f)"
        for name, (flags, calls) in zip(ascii_lowercase, crossing + others, strict=False)
    ]
    steps = [report["step"] for report in watch("; ".join(code))]
    assert [path for call, path, *_ in steps if call == "tear"] == list(ascii_lowercase[: len(crossing)])


@pytest.mark.thorough
def test_nth_counts_the_steps_that_match():
    watch("[mkdir(f'data/{name}') for name in ('1', 'x', '2', '3')]", "create #:post", "2")
    assert sorted(os.listdir("data")) == ["1", "2", "old", "x"]


@pytest.mark.thorough
def test_made_up_names_neither_flood_the_runner_nor_hide_a_rare_step():
    names = [f"{number:06x}".replace("1", "x") for number in Random(1).sample(range(16**6), 500)]
    reports = watch(f"[mkdir('data/' + name) for name in {names}]; unlink('data/old')")
    assert len(reports) < 50
    assert reports[-1]["step"][:2] == ["unlink", "old"]
