"""Calls the functions of the C library that Python 3.11 does not wrap, such as unshare(2) and mount(2)."""

import ctypes
import os
import struct
from functools import cache

from chaosctl.support.units import NS_PER_S

AT_FDCWD = -100
STATX_BTIME = 0x800

STATX = struct.Struct("=I76xqI164x")
"""struct statx: the mask of the fields that are filled in, and the seconds and nanoseconds of the birth."""


@cache
def libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def call_libc(name: str, *arguments: object) -> None:
    """Call a libc function, and raise OSError unless it returns 0."""
    if getattr(libc(), name)(*arguments) != 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, os.strerror(error_number))


def birth_time_ns(file: str) -> int | None:
    """Return when a file was created, or None if the library or the disk cannot tell. See statx(2)."""
    result = ctypes.create_string_buffer(STATX.size)
    if not hasattr(libc(), "statx") or libc().statx(AT_FDCWD, os.fsencode(file), 0, STATX_BTIME, result) != 0:
        return None
    mask, seconds, nanoseconds = STATX.unpack(result)
    return seconds * NS_PER_S + nanoseconds if mask & STATX_BTIME else None
