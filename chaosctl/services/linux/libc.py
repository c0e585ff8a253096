"""Calls the functions of the C library that Python 3.11 does not wrap, such as unshare(2) and mount(2)."""

import ctypes
import os
from functools import cache


@cache
def libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def call_libc(name: str, *arguments: object) -> None:
    """Call a libc function, and raise OSError unless it returns 0."""
    if getattr(libc(), name)(*arguments) != 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, os.strerror(error_number))
