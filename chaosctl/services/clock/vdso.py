"""Adds an offset to the wall clock of single processes, on x86-64.

Programs read the time through the vDSO, a library that Linux maps into each of them, even into static ones and those
in Go, which libfaketime cannot reach. See vdso(7). We point its three functions at `CODE`, which asks the kernel and
adds the offset. A write to the vDSO gives that process a private copy of the page, so no other process is affected.
A fork inherits the copy, and an exec drops it.
"""

import errno
import os
import platform
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from chaosctl.services.process.call_filter import UNFILTERED, can_filter
from chaosctl.support.capabilities import access_to_process

WALL_CLOCKS = (0, 5, 8, 11)
"""CLOCK_REALTIME, its coarse and its alarm variant, and CLOCK_TAI."""

OFFSET = struct.Struct("<q")
"""In nanoseconds. It lies just before the code."""

CODE = bytes.fromhex(
    # 0: clock_gettime(edi, rsi)
    f"41b9 {UNFILTERED.to_bytes(4, 'little').hex()}"  # mov r9d, UNFILTERED
    "b8e4000000 0f05 4531c9"  # mov eax, 228; syscall; xor r9d, r9d
    "85c0 7531 83ff0b 772c"  # Return after an error, or if edi > 11.
    "b921090000 0fa3f9 7322"  # Return unless the bit edi is set in 0x921, the mask of WALL_CLOCKS.
    "b900ca9a3b 488b06 48f7e1 48034608"  # rcx = 10**9; rax = [rsi] * rcx + [rsi + 8]
    "480305bfffffff 48f7f1"  # add rax, [offset]; div rcx
    "488906 48895608 31c0 c3"  # [rsi] = rax; [rsi + 8] = rdx; return 0
    # 70: returns the seconds in rax, and the nanoseconds in rdx
    "57 50 50 31ff 4889e6 e8adffffff 58 5a 5f c3"  # clock_gettime(0, the stack), which keeps rdi
    # 87: time(rdi)
    "e8eaffffff 4885ff 7403 488907 c3"  # call 70; if rdi: [rdi] = rax
    # 101: gettimeofday(rdi, rsi)
    "4885f6 7404 48832600 e8e4ffffff"  # if rsi: [rsi] = 0; call 87
    "4885ff 740f 89d0 31d2 b9e8030000 f7f1 48894708 31c0 c3"  # if rdi: [rdi + 8] = rdx / 1000; return 0
)
ENTRIES = {b"__vdso_clock_gettime": 0, b"__vdso_time": 87, b"__vdso_gettimeofday": 101}

CODE_FROM_END = 160
"""The last kilobyte of the vDSO has only padding and section headers, which a running program does not read."""

JUMP = struct.Struct("<Bi")
JUMP_OPCODE = 0xE9

# From elf(5).
SECTION_BYTES = 64
SHT_DYNSYM = 11


def can_patch() -> bool:
    """Return whether this machine permits it. A hardened kernel refuses to write to the code of a process."""
    with suppress(OSError, LookupError):
        if platform.machine() == "x86_64" and can_filter() and _functions():
            with _vdso_of(os.getpid()) as vdso:
                return bool(os.pwrite(vdso.memory, os.pread(vdso.memory, 1, vdso.code), vdso.code))
    return False


def patch(pid: int, offset_ns: int) -> None:
    """Give a process a clock of its own, unless it has one. None of its threads may be reading the time."""
    functions = _functions()
    with _vdso_of(pid) as vdso:
        if vdso.is_patched():
            return
        os.pwrite(vdso.memory, OFFSET.pack(offset_ns) + CODE, vdso.code - OFFSET.size)
        for name, entry in ENTRIES.items():
            function = vdso.start + functions[name]
            os.pwrite(vdso.memory, JUMP.pack(JUMP_OPCODE, vdso.code + entry - function - JUMP.size), function)


def set_offset(pid: int, offset_ns: int) -> bool:
    """Step the clock of a process, which may be running. Return False, and leave it alone, if it is not patched."""
    with _vdso_of(pid) as vdso:
        return vdso.is_patched() and bool(os.pwrite(vdso.memory, OFFSET.pack(offset_ns), vdso.code - OFFSET.size))


@contextmanager
def memory_of(pid: int) -> Iterator[int]:
    """Yield a descriptor for the memory of a process. After an exec or an exit, it reads and writes nothing."""
    with access_to_process(pid), open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
        yield memory.fileno()


class _Vdso(NamedTuple):
    memory: int
    start: int
    end: int

    @property
    def code(self) -> int:
        return self.end - CODE_FROM_END

    def is_patched(self) -> bool:
        return os.pread(self.memory, len(CODE), self.code) == CODE


@contextmanager
def _vdso_of(pid: int) -> Iterator[_Vdso]:
    """Raises ProcessLookupError or FileNotFoundError during an exec or after the exit, and else another OSError."""
    with memory_of(pid) as memory:
        lines = [line for line in Path(f"/proc/{pid}/maps").read_bytes().splitlines() if line.endswith(b" [vdso]")]
        if not lines:
            raise ProcessLookupError
        start, end = (int(address, 16) for address in lines[0].split()[0].split(b"-"))
        if end <= 1 << 32:
            raise OSError(errno.ENOEXEC, "it is a 32-bit program")
        yield _Vdso(memory, start, end)


@cache
def _functions() -> dict[bytes, int]:
    """Return where each of ENTRIES begins in the vDSO, which is the same for all processes."""
    with _vdso_of(os.getpid()) as vdso:
        image = os.pread(vdso.memory, vdso.end - vdso.start, vdso.start)
    table, count = struct.unpack_from("<40xQ12xH", image)
    sections = [struct.unpack_from("<4xI16xQQI", image, table + SECTION_BYTES * index) for index in range(count)]
    _, start, size, names_section = next(section for section in sections if section[0] == SHT_DYNSYM)
    names = image[sections[names_section][1] :]
    symbols = struct.iter_unpack("<I4xQ8x", image[start : start + size])
    places = {names[name:].partition(b"\0")[0]: place for name, place in symbols}
    return {name: places[name] for name in ENTRIES}
