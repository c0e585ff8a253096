"""Tells which step a waiting system call of a program is about to take in its data folder.

A *step* is a change to a file, such as "create draft", whichever system call makes it (node/file_points.py).

A program can also write without a call that names the file: through a shared mapping, `io_submit` or io_uring. We see
only the call that sets up such a mechanism. We return `UnseenWrites` for that call, so that the report can name the
gap.
"""

import os
import struct
import sys
from typing import NamedTuple

from chaosctl.node.file_points import FileCall, FileStep
from chaosctl.services.disk.disk_errors import FAILING_CALLS, SPACE_CALLS, path_of
from chaosctl.services.disk.slow_disk import RWF_DSYNC, RWF_SYNC, position_and_flags
from chaosctl.services.process.call_filter import INT_MASK, OPEN_CHANGES, SystemCall

AT_FDCWD = -100 & INT_MASK
MAX_PATH_BYTES = 4096

# From linux/uio.h and linux/fs.h.
IOVEC = struct.Struct("=QQ")
MAX_IOVECS = 1024
RWF_APPEND = 16

CURRENT_POSITION = 2**64 - 1
"""The offset -1, with which pwritev2(2) writes where write(2) would."""

OUTSIDE = "*"
"""Stands for the other end of a rename into or out of the data folder."""

DELETED = " (deleted)"
"""Linux appends this to the path of an open file that was deleted.

We ignore such a file, because no crash can leave it behind.
"""


class _PathArgument(NamedTuple):
    """The index of a call's argument with a path, and of the descriptor of the folder to which the path is relative.

    For `openat(folder_fd, path, ...)`, `path` is 1 and `folder` is 0. Without `folder`, the working directory applies.
    """

    path: int
    folder: int | None = None


_FIRST = _PathArgument(0)
_AT_FIRST = _PathArgument(1, folder=0)
_AT_THIRD = _PathArgument(3, folder=2)

_OPENS = {"open": _FIRST, "creat": _FIRST, "openat": _AT_FIRST, "openat2": _AT_FIRST}
_CREATIONS = {
    "mkdir": _FIRST,
    "mkdirat": _AT_FIRST,
    "link": _PathArgument(1),
    "linkat": _AT_THIRD,
    "symlink": _PathArgument(1),
    "symlinkat": _PathArgument(2, folder=1),
}
_REMOVALS = {"unlink": _FIRST, "rmdir": _FIRST, "unlinkat": _AT_FIRST}
_RENAMES = {
    "rename": (_FIRST, _PathArgument(1)),
    "renameat": (_AT_FIRST, _AT_THIRD),
    "renameat2": (_AT_FIRST, _AT_THIRD),
}
_QUEUES = {"io_setup": "io_submit", "io_uring_setup": "io_uring"}
"""The calls that set up a queue for asynchronous I/O, each with the name of that mechanism."""

STEP_CALLS = FAILING_CALLS.union(_OPENS, _CREATIONS, _REMOVALS, _RENAMES, _QUEUES, ("truncate", "ftruncate", "mmap"))


class UnseenWrites(NamedTuple):
    """A way to write that takes no call which we could hold."""

    mechanism: str
    path: str = ""
    """The file that the mechanism can write, or "" if it can write any file."""


def step_of(call: SystemCall, data_folder: str) -> FileStep | UnseenWrites | None:
    """Return what one of the `STEP_CALLS` is about to do, or None if it changes nothing in `data_folder`.

    The path `data_folder` must have its symbolic links resolved. Raises PermissionError if the process hides its memory
    or its files, and another OSError if the call is invalid.
    """
    if call.name in _QUEUES:
        return UnseenWrites(_QUEUES[call.name])
    if call.name == "mmap":
        descriptor = call.arguments[4] & INT_MASK
        path = _inside(os.readlink(f"/proc/{call.thread_id}/fd/{descriptor}"), data_folder)
        return UnseenWrites("mmap", path) if path else None
    if call.name in _RENAMES:
        old, new = (_read_path(call, argument) for argument in _RENAMES[call.name])
        path, new_path = _inside(old, data_folder), _inside(new, data_folder)
        is_step = (path or new_path) and os.path.lexists(old)
        return FileStep("rename", path or OUTSIDE, new_path or OUTSIDE) if is_step else None

    kind, full_path = _change_of(call)
    path = _inside(full_path, data_folder)
    return FileStep(kind, path) if kind and path else None


def buffered_range(call: SystemCall) -> range | None:
    """Return the offsets that a "write" step is about to change in the page cache. Raises OSError, as `step_of` does.

    Return None if the call writes no data, or returns only when its data is on the disk.
    """
    if sys.platform != "linux":
        raise NotImplementedError
    if call.name == "fallocate":
        return None
    descriptor = call.arguments[SPACE_CALLS[call.name]] & INT_MASK
    position, flags = position_and_flags(call.thread_id, descriptor)
    call_flags = call.arguments[5] if call.name == "pwritev2" else 0
    if flags & (os.O_DSYNC | os.O_DIRECT) or call_flags & (RWF_DSYNC | RWF_SYNC):  # O_SYNC includes O_DSYNC.
        return None

    if flags & os.O_APPEND or call_flags & RWF_APPEND:
        start = os.stat(f"/proc/{call.thread_id}/fd/{descriptor}").st_size
    elif call.name in ("pwrite64", "pwritev", "pwritev2") and call.arguments[3] != CURRENT_POSITION:
        start = call.arguments[3]
    elif call.name in ("copy_file_range", "splice") and call.arguments[3]:
        start = int.from_bytes(_read_memory(call, call.arguments[3], 8), sys.byteorder)
    else:
        start = position
    return range(start, start + min(_requested_bytes(call), INT_MASK))  # Linux writes no more in one call.


def _requested_bytes(call: SystemCall) -> int:
    if call.name in ("write", "pwrite64"):
        return call.arguments[2]
    if call.name == "sendfile":
        return call.arguments[3]
    if call.name in ("copy_file_range", "splice"):
        return call.arguments[4]
    size = IOVEC.size * min(call.arguments[2] & INT_MASK, MAX_IOVECS)
    vectors = _read_memory(call, call.arguments[1], size).ljust(size, b"\0")
    return sum(length for _address, length in IOVEC.iter_unpack(vectors))


def _change_of(call: SystemCall) -> tuple[FileCall | None, str]:
    """Return the kind of change and its file. The kind is None if nothing changes, as in removing a missing file."""
    kind: FileCall | None = None
    if call.name in _OPENS:
        flags = _open_flags(call)
        path = os.path.realpath(_read_path(call, _OPENS[call.name])) if flags & OPEN_CHANGES else ""
        exists = os.path.exists(path)
        if not exists and flags & os.O_CREAT:
            kind = "create"
        elif exists and flags & os.O_TRUNC and not flags & os.O_EXCL:
            kind = "truncate"
    elif call.name in _CREATIONS:
        path = _read_path(call, _CREATIONS[call.name])
        if not os.path.lexists(path):
            kind = "create"
    elif call.name in _REMOVALS:
        path = _read_path(call, _REMOVALS[call.name])
        if os.path.lexists(path):
            kind = "unlink"
    elif call.name == "truncate":
        path = os.path.realpath(_read_path(call, _FIRST))
        kind = "truncate"
    elif call.name == "ftruncate":
        path = path_of(call)
        kind = "truncate"
    else:
        path = path_of(call)
        kind = "write" if call.name in SPACE_CALLS else "sync"
    return kind, path


def _open_flags(call: SystemCall) -> int:
    if call.name == "creat":
        return OPEN_CHANGES
    argument = call.arguments[_OPENS[call.name].path + 1]
    if call.name != "openat2":
        return argument
    (flags,) = struct.unpack("=Q", _read_memory(call, argument, 8))  # The first field of a struct open_how.
    return int(flags)


def _read_path(call: SystemCall, argument: _PathArgument) -> str:
    """Return an absolute path. A link at its end is not followed, because a rename or an unlink affects the link."""
    memory = _read_memory(call, call.arguments[argument.path], MAX_PATH_BYTES)
    name = os.fsdecode(memory.partition(b"\0")[0])
    if not os.path.isabs(name):
        folder_fd = AT_FDCWD if argument.folder is None else call.arguments[argument.folder] & INT_MASK
        link = "cwd" if folder_fd == AT_FDCWD else f"fd/{folder_fd}"
        name = os.path.join(os.readlink(f"/proc/{call.thread_id}/{link}"), name)
    folder, last = os.path.split(name.rstrip("/"))
    return os.path.normpath(os.path.join(os.path.realpath(folder), last))


def _read_memory(call: SystemCall, address: int, length: int) -> bytes:
    with open(f"/proc/{call.thread_id}/mem", "rb", buffering=0) as memory:
        return os.pread(memory.fileno(), length, address)


def _inside(path: str, folder: str) -> str:
    """Return `path` relative to `folder`: "." for the folder itself, and "" for a file outside it or a deleted file."""
    if not f"{path}/".startswith(f"{folder}/") or path.endswith(DELETED):
        return ""
    return os.fsencode(path[len(folder) + 1 :]).decode(errors="replace") or "."
