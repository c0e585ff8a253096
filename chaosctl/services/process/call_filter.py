"""Makes chosen system calls of a process and its descendants wait for our answer. See seccomp_unotify(2).

The filter works for programs in any language, needs no privileges, and Docker's default profile permits it. It is not a
sandbox: it does not see 32-bit programs, io_uring or TCP Fast Open. Linux permits only one such filter per process.

A thread calls `filter_this_thread`, and then starts the program. Another thread receives each waiting call from
`next_call`, and ends the wait with `answer` or `feign_success`.
"""

import ctypes
import errno
import os
import platform
import re
import select
import socket
import struct
import sys
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from typing import NamedTuple

from chaosctl.services.network.addresses import Address
from chaosctl.support.libc import call_libc, libc

ARCHITECTURES = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}
"""The number by which a filter recognises each architecture, from linux/audit.h."""

CALL_NUMBERS: dict[str, tuple[int, int | None]] = {
    "seccomp": (317, 277),
    "connect": (42, 203),
    "fsync": (74, 82),
    "fdatasync": (75, 83),
    "sync": (162, 81),
    "syncfs": (306, 267),
    "msync": (26, 227),
    "sync_file_range": (277, 84),
    "write": (1, 64),
    "writev": (20, 66),
    "pwrite64": (18, 68),
    "pwritev": (296, 70),
    "pwritev2": (328, 287),
    "sendfile": (40, 71),
    "fallocate": (285, 47),
    "copy_file_range": (326, 285),
    "splice": (275, 76),
    "open": (2, None),
    "creat": (85, None),
    "openat": (257, 56),
    "openat2": (437, 437),
    "mkdir": (83, None),
    "mkdirat": (258, 34),
    "link": (86, None),
    "linkat": (265, 37),
    "symlink": (88, None),
    "symlinkat": (266, 36),
    "truncate": (76, 45),
    "ftruncate": (77, 46),
    "rename": (82, None),
    "renameat": (264, 38),
    "renameat2": (316, 276),
    "unlink": (87, None),
    "rmdir": (84, None),
    "unlinkat": (263, 35),
    "mmap": (9, 222),
    "io_setup": (206, 0),
    "io_uring_setup": (425, 425),
    "futex": (202, 98),
    "clock_gettime": (228, 113),
    "gettimeofday": (96, 169),
    "time": (201, None),
    "arch_prctl": (158, None),
}
"""The number of each system call on x86_64 and on aarch64, or None if that architecture lacks the call."""

# From linux/prctl.h, linux/filter.h and linux/seccomp.h.
PR_SET_NO_NEW_PRIVS = 38
LOAD, JUMP_IF_EQUAL, JUMP_IF_SET, RETURN = 0x20, 0x15, 0x45, 0x06
NUMBER_OFFSET, ARCHITECTURE_OFFSET, ARGUMENTS_OFFSET = 0, 4, 16
RET_USER_NOTIF, RET_ALLOW = 0x7FC00000, 0x7FFF0000
SET_MODE_FILTER = 1
SPEC_ALLOW, NEW_LISTENER, TSYNC_ESRCH, WAIT_KILLABLE_RECV = 4, 8, 16, 32
NOTIF_RECV, NOTIF_SEND, NOTIF_ID_VALID = 0xC0502100, 0xC0182101, 0x80082102
CONTINUE = 1

FUTEX_CLOCK_REALTIME = 256
PROT_WRITE, MAP_SHARED = 2, 1
OPEN_CHANGES = os.O_CREAT | os.O_TRUNC

UNFILTERED = 0x6B636F6C
"""An arbitrary number that lets a `clock_gettime` pass the filter, if it is the call's sixth argument.

The code that vdso.py puts into a program reads the true time in this way.
"""

ARGUMENT_BYTES = 8


class _HasAnyBit(NamedTuple):
    argument: int
    bits: int


class _IsNot(NamedTuple):
    argument: int
    value: int


WAITS_ONLY_IF: dict[str, list[_HasAnyBit | _IsNot]] = {
    "clock_gettime": [_IsNot(5, UNFILTERED)],
    "futex": [_HasAnyBit(1, FUTEX_CLOCK_REALTIME), _IsNot(3, 0)],  # It has a deadline on the wall clock.
    "open": [_HasAnyBit(1, OPEN_CHANGES)],
    "openat": [_HasAnyBit(2, OPEN_CHANGES)],
    "mmap": [_HasAnyBit(2, PROT_WRITE), _HasAnyBit(3, MAP_SHARED)],  # Only such a mapping can change a file.
}
"""The calls that wait only if their arguments, counted from 0, meet all these conditions."""

NOTIFICATION = struct.Struct("=QI4xi12x6Q")
"""struct seccomp_notif: its ID, the thread, the number of the call, and its arguments."""

INT_MASK = 0xFFFFFFFF
"""The bits that count in an argument of type int."""

MAX_ADDRESS_BYTES = 128

Destination = Address | str
"""A TCP address, or the real path of a Unix socket. An abstract name begins with "@"."""


class SystemCall(NamedTuple):
    """A system call that waits."""

    id: int
    name: str
    thread_id: int
    arguments: list[int]
    destination: Destination | None = None
    """The address that a connect(2) wants to reach. None for other calls, for UDP, and if we could not read it."""
    is_readable: bool = True
    """Whether we could read the destination of a connect(2) from the calling process."""


@cache
def can_filter() -> bool:
    with ThreadPoolExecutor(1) as thread, suppress(OSError):
        os.close(thread.submit(filter_this_thread).result())
        return True
    return False


def filter_this_thread(calls: Collection[str] = ("connect",)) -> int:
    """Filter this thread and all that it starts, for good. Return the descriptor for `next_call`, or raise OSError."""
    if sys.platform != "linux" or platform.machine() not in ARCHITECTURES:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    seccomp = _call_numbers()["seccomp"]
    rules = _compile(calls)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
    program = struct.pack("HP", len(rules), ctypes.addressof(code))
    call_libc("prctl", PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    # We prefer WAIT_KILLABLE_RECV (Linux 5.19), which keeps signals from interrupting a call while we decide. The
    # fallback TSYNC_ESRCH (Linux 5.7) has no effect here, and only tests the version: a kernel that is too old for our
    # answer CONTINUE rejects this flag too.
    for flag in (WAIT_KILLABLE_RECV, TSYNC_ESRCH):
        descriptor: int = libc().syscall(seccomp, SET_MODE_FILTER, NEW_LISTENER | SPEC_ALLOW | flag, program)
        if descriptor >= 0:
            return descriptor
    raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def signals_interrupt_held_calls() -> bool:
    """Return whether a signal, even SIGSTOP, can interrupt a call that we hold. That is so before Linux 5.19."""
    version = [int(number) for number in re.findall(r"[0-9]+", platform.release())]
    return version[:2] < [5, 19]


def next_call(filter_fd: int) -> SystemCall | None:
    """Block until a process makes a call. Return None if it has ended since, or if a signal has come."""
    with suppress(FileNotFoundError, InterruptedError):
        notification = _control(filter_fd, NOTIF_RECV, bytes(NOTIFICATION.size))
        call_id, thread_id, number, *arguments = NOTIFICATION.unpack(notification)
        call = SystemCall(call_id, _call_names()[number], thread_id, arguments)
        if call.name != "connect":
            return call
        socket_fd, pointer, length = arguments[:3]
        try:
            call = call._replace(
                destination=_read_destination(thread_id, socket_fd & INT_MASK, pointer, length & INT_MASK)
            )
        except (OSError, OverflowError, ValueError, struct.error):
            call = call._replace(is_readable=False)
        # This raises if the call no longer waits. The memory that we have read may then have held something else.
        _control(filter_fd, NOTIF_ID_VALID, struct.pack("=Q", call_id))
        return call
    return None


def has_waiting_call(filter_fd: int) -> bool:
    """Return whether a call is still to be read, or still to be answered."""
    poll = select.poll()
    poll.register(filter_fd, select.POLLIN | select.POLLOUT)
    return bool(poll.poll(0))


def answer(filter_fd: int, call: SystemCall, error_number: int = 0) -> None:
    """Let a call go on, or make it fail."""
    _respond(filter_fd, call, error_number, 0 if error_number else CONTINUE)


def feign_success(filter_fd: int, call: SystemCall, result: int = 0) -> None:
    """Let a call return `result`, although it has done nothing."""
    _respond(filter_fd, call, 0, 0, result)


def _respond(filter_fd: int, call: SystemCall, error_number: int, flags: int, result: int = 0) -> None:
    with suppress(FileNotFoundError):
        _control(filter_fd, NOTIF_SEND, struct.pack("=QqiI", call.id, result, -error_number, flags))


@cache
def _call_numbers() -> dict[str, int]:
    """Return the calls that this architecture has."""
    column = list(ARCHITECTURES).index(platform.machine())
    numbers = {name: row[column] for name, row in CALL_NUMBERS.items()}
    return {name: number for name, number in numbers.items() if number is not None}


@cache
def _call_names() -> dict[int, str]:
    return {number: name for name, number in _call_numbers().items()}


def _control(filter_fd: int, request: int, data: bytes) -> bytes:
    import fcntl  # noqa: PLC0415 - validating a file loads this module, also on Windows.

    return fcntl.ioctl(filter_fd, request, data)


def _read_destination(thread_id: int, socket_fd: int, pointer: int, length: int) -> Destination | None:
    if sys.platform != "linux":
        raise NotImplementedError
    protocol = os.getxattr(f"/proc/{thread_id}/fd/{socket_fd}", "system.sockprotoname")
    if not protocol.startswith((b"TCP", b"MPTCP", b"UNIX")):
        return None
    with open(f"/proc/{thread_id}/mem", "rb", buffering=0) as memory:
        address = os.pread(memory.fileno(), min(length, MAX_ADDRESS_BYTES), pointer)
    (family,) = struct.unpack_from("=H", address)
    if family in (socket.AF_INET, socket.AF_INET6):
        port = int.from_bytes(address[2:4])  # The offsets are those of struct sockaddr_in and sockaddr_in6.
        host = address[4:8] if family == socket.AF_INET else address[8:24]
        return Address(socket.inet_ntop(family, host).removeprefix("::ffff:"), port)
    if family != socket.AF_UNIX:
        return None
    name = os.fsdecode(address[2:])
    if name.startswith("\0"):
        return name.replace("\0", "@")
    return os.path.realpath(os.path.join(f"/proc/{thread_id}/cwd", name.partition("\0")[0]))


# The program that the kernel runs for each call.


class _FilterRule(NamedTuple):
    """struct sock_filter: one instruction. A jump skips a number of rules, depending on the result of its test."""

    code: int
    skip_if_true: int = 0
    skip_if_false: int = 0
    value: int = 0


_ALLOW = _FilterRule(RETURN, value=RET_ALLOW)
_WAIT = _FilterRule(RETURN, value=RET_USER_NOTIF)


def _compile(calls: Collection[str]) -> list[_FilterRule]:
    """Return a filter that makes these calls wait. It allows other calls, and all calls of another architecture."""
    numbers = _call_numbers()
    rules = [
        _FilterRule(LOAD, value=ARCHITECTURE_OFFSET),
        _FilterRule(JUMP_IF_EQUAL, value=ARCHITECTURES[platform.machine()], skip_if_true=1),
        _ALLOW,
        _FilterRule(LOAD, value=NUMBER_OFFSET),
    ]
    for name in numbers.keys() & calls:
        of_call = _wait_if(WAITS_ONLY_IF.get(name, []))
        rules += [_FilterRule(JUMP_IF_EQUAL, value=numbers[name], skip_if_false=len(of_call)), *of_call]
    return [*rules, _ALLOW]


def _wait_if(conditions: list[_HasAnyBit | _IsNot]) -> list[_FilterRule]:
    """Return the rules that make a call wait if it meets all conditions, and allow it otherwise."""
    rules = [_WAIT]
    for condition in reversed(conditions):  # From the end, because a failed test skips all rules up to `_ALLOW`.
        load = _FilterRule(LOAD, value=ARGUMENTS_OFFSET + ARGUMENT_BYTES * condition.argument)
        if isinstance(condition, _HasAnyBit):
            test = _FilterRule(JUMP_IF_SET, value=condition.bits, skip_if_false=len(rules))
        else:
            test = _FilterRule(JUMP_IF_EQUAL, value=condition.value, skip_if_true=len(rules))
        rules = [load, test, *rules]
    return [*rules, _ALLOW]
