"""A value that all adapters of one service share, and that outlasts their restarts, such as the clients' cookies.

    state = SharedState(path, Counter())          # Any struct that msgspec can store.
    state.update(lambda old: Counter(old.count + 1))
    state.read().count                            # 1, in every adapter, as soon as `update` has returned.

The value may hold secrets, so its file is in the run's private folder, and never in the results.

A crash can kill an adapter in the middle of a write. So the file has two slots, and a version that says which of them
is valid. A writer fills the other slot, and only then raises the version. The version is mapped into memory, because
each request reads the value, and a system call would hand the interpreter to another thread.
"""

import fcntl
import mmap
import os
import struct
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

import msgspec

Value = TypeVar("Value", bound=msgspec.Struct)

MAX_VALUE_BYTES = 1 << 24
"""The size of a slot. The file is sparse, so only what is written takes space."""

HEADER = struct.Struct("II")
"""The version, and the length of its value."""


class SharedState(Generic[Value]):
    """An immutable value that any thread of any adapter may read or replace. Without a `path`, only this one has it."""

    def __init__(self, path: str | None, initial: Value) -> None:
        self._value = initial
        self._version = 0
        self._lock = threading.Lock()
        self._file = _VersionedFile(path) if path else None

    def read(self) -> Value:
        if self._file and self._file.version != self._version:
            with self._locked():
                return self._value
        return self._value

    def update(self, change: Callable[[Value], Value]) -> Value:
        """Replace the value with `change(value)`, and return that. All others wait meanwhile, so it must be quick."""
        with self._locked():
            value = change(self._value)
            if self._file and value != self._value:
                self._file.write(msgspec.json.encode(value))
                self._value, self._version = value, self._file.version
            self._value = value
            return value

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Exclude all other threads and adapters, and load what they have written."""
        with self._lock:
            if self._file is None:
                yield
                return
            with self._file.locked():
                if self._file.version != self._version:
                    self._value = msgspec.json.decode(self._file.read(), type=type(self._value))
                    self._version = self._file.version
                yield


class _VersionedFile:
    """Bytes that are replaced as a whole. The caller of `read` and `write` holds the lock."""

    def __init__(self, path: str) -> None:
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        weakref.finalize(self, os.close, self._descriptor)
        os.ftruncate(self._descriptor, _offset_of(1) + MAX_VALUE_BYTES)
        self._header = mmap.mmap(self._descriptor, HEADER.size, access=mmap.ACCESS_READ)

    @property
    def version(self) -> int:
        """0 until the first write."""
        return int(HEADER.unpack_from(self._header)[0])

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Exclude other processes. The kernel releases the lock of one that is killed."""
        fcntl.flock(self._descriptor, fcntl.LOCK_EX)
        try:
            yield
        finally:
            fcntl.flock(self._descriptor, fcntl.LOCK_UN)

    def read(self) -> bytes:
        version, length = HEADER.unpack_from(self._header)
        return os.pread(self._descriptor, length, _offset_of(version))

    def write(self, data: bytes) -> None:
        """Raises OSError, and then keeps the old bytes."""
        version = self.version + 1
        if len(data) > MAX_VALUE_BYTES or os.pwrite(self._descriptor, data, _offset_of(version)) < len(data):
            raise OSError(f"no room for the {len(data)} bytes that the adapters share")
        os.pwrite(self._descriptor, HEADER.pack(version, len(data)), 0)


def _offset_of(version: int) -> int:
    return HEADER.size + version % 2 * MAX_VALUE_BYTES
