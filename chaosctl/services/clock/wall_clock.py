"""The wall clock of the programs of one node, which a `clock` fault steps. The machine's clock is never set.

The runner writes the offset to a file, because a clock must also change while its node is down, starting or paused.
The adapter passes the offset on to the node's processes. Most of them read the time through the vDSO, a library that
Linux maps into each process, and that we patch. The adapter's filter of system calls holds these calls for us:

    arch_prctl        A program makes this call at its very start, for its thread-local storage. It has one thread then
                      and has not read the time, so this is when we patch it (vdso.py).
    clock_gettime,    A program reads the time without the vDSO, so we answer in place of the kernel.
    gettimeofday, time
    futex             A thread waits until a time of the wall clock. The kernel would compare that with the true time,
                      so with a clock that is an hour ahead, a wait for one second would take an hour.
"""

import errno
import os
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from chaosctl.services.clock import vdso
from chaosctl.services.process.call_filter import INT_MASK, SystemCall, answer, feign_success
from chaosctl.support.process_tree import descendants
from chaosctl.support.units import NS_PER_S

CLOCK_CALLS = frozenset({"arch_prctl", "clock_gettime", "gettimeofday", "time", "futex"})

OFFSET_FILE = "clock-offset"
"""The name of the file with the clock's offset in nanoseconds. It lies beside the node's data folder."""

POLL_S = 0.005

MAX_ATTEMPTS = 200
"""How often we try to reach a process that denies us access. With `POLL_S` between attempts, that takes a second."""

REPEAT_S = 0.2
"""How often all processes get the offset again, since a process forked during a change may have the old offset."""

TIMESPEC = struct.Struct("=qq")

# From linux/futex.h.
FUTEX_COMMAND_MASK = 0x7F
FUTEX_WAIT_BITSET = 9


def set_wall_clock(data_folder: Path, offset_ns: int) -> None:
    """Step the clock of the node with this data folder. The runner calls it."""
    draft = data_folder.with_name(f"{OFFSET_FILE}.new")
    draft.write_text(str(offset_ns), encoding="utf-8")
    draft.replace(data_folder.with_name(OFFSET_FILE))


def exempt_this_process() -> None:
    """Let the adapter read the time without being held by its own filter. Call this before any thread starts.

    On some machines, the vDSO reads the time with a system call. Python keeps the global interpreter lock during that
    call, so no other thread of the adapter could answer it.
    """
    vdso.patch(os.getpid(), 0)


class WallClock:
    """Applies the offset to a node's programs. While their clock is off, it keeps calling `report` with the offset."""

    def __init__(self, data_folder: Path, report: Callable[[int], None]) -> None:
        self._report = report
        self._file = data_folder.with_name(OFFSET_FILE)
        self._offset_ns = self._read_offset()
        self._lock = threading.Lock()
        self._held_futex_calls: list[SystemCall] = []

    def follow_forever(self, filter_fd: int, abort: Callable[[str], NoReturn]) -> None:
        """Keep all processes at the runner's offset."""
        # A node that starts with an offset gets it at once. Otherwise there is nothing to repeat until it changes.
        repeat_at_s = 0.0 if self._offset_ns else float("inf")
        while True:
            time.sleep(POLL_S)
            with self._lock:
                offset_ns = self._read_offset()
                if offset_ns != self._offset_ns or time.monotonic() > repeat_at_s:
                    self._offset_ns = offset_ns
                    repeat_at_s = time.monotonic() + REPEAT_S
                    if self._step_all(abort) and offset_ns:
                        self._report(offset_ns)
                # Wake the futex calls that we hold. That is safe, because a futex may always wake for no reason. The
                # thread checks its condition and calls again, and we then compare its deadline with the clock anew.
                while self._held_futex_calls:
                    feign_success(filter_fd, self._held_futex_calls.pop())

    def handle(self, filter_fd: int, call: SystemCall) -> None:
        """Answer one of CLOCK_CALLS."""
        # After an error here, the call goes on as it is. If its pointer is bad, the kernel rejects it. If the process
        # denies us access, `_step_all` reports that.
        with self._lock, suppress(OSError, OverflowError, struct.error):
            if call.name == "arch_prctl":
                vdso.patch(call.thread_id, self._offset_ns)
            elif self._offset_ns:
                with vdso.memory_of(call.thread_id) as memory:
                    return self._answer_with_offset(filter_fd, call, memory)
        return answer(filter_fd, call)

    def _answer_with_offset(self, filter_fd: int, call: SystemCall, memory: int) -> None:
        """Do the kernel's work for a call, but with the node's time.

        `memory` is a descriptor of the caller's memory, and the arguments `deadline` and `result` are addresses in it.
        """
        seconds, nanoseconds = divmod(time.time_ns() + self._offset_ns, NS_PER_S)
        now = (seconds, nanoseconds)
        match call.name, call.arguments:
            case "futex", [_, operation, _, deadline, *_] if operation & FUTEX_COMMAND_MASK == FUTEX_WAIT_BITSET:
                if now < TIMESPEC.unpack(os.pread(memory, TIMESPEC.size, deadline)):
                    self._held_futex_calls.append(call)
                else:
                    answer(filter_fd, call, errno.ETIMEDOUT)
            case "clock_gettime", [clock, result, *_] if clock & INT_MASK in vdso.WALL_CLOCKS:
                os.pwrite(memory, TIMESPEC.pack(*now), result)
                feign_success(filter_fd, call)
            case "gettimeofday", [result, *_]:
                os.pwrite(memory, TIMESPEC.pack(seconds, nanoseconds // 1000), result)
                feign_success(filter_fd, call)
            case "time", [result, *_]:
                if result:  # time(NULL) only returns the time.
                    os.pwrite(memory, struct.pack("=q", seconds), result)
                feign_success(filter_fd, call, seconds)
            case _:
                answer(filter_fd, call)

    def _step_all(self, abort: Callable[[str], NoReturn]) -> bool:
        """Give the offset to all processes of the node, and return whether any process has got it."""
        has_stepped = False
        for pid in descendants(os.getpid()):
            try:
                has_stepped |= vdso.set_offset(pid, self._offset_ns)
            except OSError as error:
                if self._is_closed_to_us(pid):
                    abort(f"the fault clock cannot reach process {pid} of the service: {error.strerror}")
        # Reset our own offset. A child shares our memory between its vfork and its exec, so the loop may have set it.
        vdso.set_offset(os.getpid(), 0)
        return has_stepped

    def _is_closed_to_us(self, pid: int) -> bool:
        """Return whether a process keeps denying access to its memory.

        One error proves nothing, because a process also denies it while it changes its user or exits, and as a zombie.
        """
        for _ in range(MAX_ATTEMPTS):
            try:
                if Path(f"/proc/{pid}/cmdline").read_bytes():  # A zombie has none, and needs no clock.
                    vdso.set_offset(pid, self._offset_ns)
                return False
            except (FileNotFoundError, ProcessLookupError):
                return False
            except OSError:
                time.sleep(POLL_S)
        return True

    def _read_offset(self) -> int:
        return int(self._file.read_text(encoding="utf-8")) if self._file.exists() else 0
