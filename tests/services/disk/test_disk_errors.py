"""A failing disk fails every way to sync or to write a file in the data folder, and nothing else."""

import subprocess
import sys

import pytest

from chaosctl.services.process.call_filter import can_filter

pytestmark = [pytest.mark.processes, pytest.mark.skipif(not can_filter(), reason="this machine cannot fail a call")]

FAILING_DISK = """
import subprocess, sys
from pathlib import Path
from chaosctl.node.messages import ImpairDisk
from chaosctl.services.adapter.call_dispatcher import CallDispatcher
from chaosctl.services.disk.disk_errors import FAILING_CALLS, DiskErrors
from chaosctl.services.disk.slow_disk import SlowDisk

errors = DiskErrors(Path("data"), lambda: print("effect", flush=True))
dispatcher = CallDispatcher(sys.exit, disk=SlowDisk(FAILING_CALLS, print), interceptors=[errors])
errors.set_fault(ImpairDisk(**{sys.argv[1]: True}))
dispatcher.run(lambda: subprocess.Popen([sys.executable, "-S", "-c", *sys.argv[2:]])).wait()
"""

PROGRAM = """
import ctypes, errno, mmap, sys
from os import *
def copy_file_range(source, target, count, offset):  # The Python of conda-forge lacks it.
    start = ctypes.byref(ctypes.c_int64(offset))
    if ctypes.CDLL(None, use_errno=True).copy_file_range(source, start, target, None, count, 0) < 0:
        raise OSError(ctypes.get_errno(), "")
file, mapped, outside = (open(name, O_RDWR) for name in ("data/file", "data/mapped", "data-2/file"))
mapping = mmap.mmap(mapped, 1)
for code in sys.argv[1:]:
    try:
        eval(code)
        print("ok", flush=True)
    except OSError as error:
        print(errno.errorcode[error.errno], flush=True)
"""

UNAFFECTED = ["write(outside, b'b')", "fsync(outside)", "write(pipe()[1], b'b')", "read(file, 1)"]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("mode", "calls"),
    [
        (
            "fsync_error",
            [
                ("fsync(file)", "effect EIO"),
                ("fsync(file)", "ok"),  # Linux reports the error only once,
                ("pwrite(file, b'a', 0)", "ok"),
                ("fdatasync(file)", "EIO"),  # until there is something new to sync.
                ("fsync(open('data', O_RDONLY))", "EIO"),
                ("mapping.flush()", "EIO"),
                ("fsync(mapped)", "EIO"),
                ("fsync(mapped)", "EIO"),  # The program may have written through the mapping.
                ("write(open('data/file', O_WRONLY | O_DSYNC), b'b')", "EIO"),
            ],
        ),
        (
            "full",
            [
                ("write(file, b'b')", "effect ENOSPC"),
                ("pwritev(file, [b'b'], 9)", "ENOSPC"),
                ("posix_fallocate(file, 0, 9)", "ENOSPC"),
                ("copy_file_range(outside, file, 1, 0)", "ENOSPC"),
                ("copy_file_range(file, outside, 1, 0)", "ok"),
                ("fsync(file)", "ok"),
                ("ftruncate(file, 0)", "ok"),
            ],
        ),
    ],
)
def test_only_the_calls_for_the_data_folder_fail(tmp_path, mode, calls):
    for name in ("data/file", "data/mapped", "data-2/file"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("a")
    codes, results = zip(*((code, "ok") for code in UNAFFECTED), *calls, strict=True)
    output = subprocess.check_output(
        [sys.executable, "-c", FAILING_DISK, mode, PROGRAM, *codes], text=True, timeout=100
    )
    assert " ".join(output.split()) == " ".join(results)
