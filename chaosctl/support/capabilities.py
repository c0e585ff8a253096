"""The privileges of root, of which a container grants only some. See capabilities(7)."""

import ctypes
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum

from chaosctl.support.libc import libc

# Options of prctl(2), and the bit that keeps capabilities when the user id changes.
PR_SET_PDEATHSIG = 1
PR_GET_PDEATHSIG = 2
PR_SET_DUMPABLE = 4
PR_CAPBSET_READ = 23
PR_GET_SECUREBITS = 27
PR_SET_SECUREBITS = 28
SECBIT_NO_SETUID_FIXUP = 4


class Capability(IntEnum):
    """Named as in Docker's `--cap-add`."""

    CHOWN = 0
    DAC_OVERRIDE = 1
    DAC_READ_SEARCH = 2
    FOWNER = 3
    KILL = 5
    SETGID = 6
    SETUID = 7
    SETPCAP = 8
    SYS_PTRACE = 19
    SYS_ADMIN = 21


def root_lacks(capability: Capability) -> bool:
    """Return whether not even root has a capability here."""
    return sys.platform == "linux" and not libc().prctl(PR_CAPBSET_READ, capability, 0, 0, 0)


@contextmanager
def access_to_process(pid: int) -> Iterator[None]:
    """Let this thread see the open files of a server that has its own account. Raises OSError if it has ended.

    Without SYS_PTRACE, root may do that only under the ids of that account, and while it keeps its capabilities.
    """
    if os.geteuid() != 0 or not root_lacks(Capability.SYS_PTRACE) or (owner := os.stat(f"/proc/{pid}")).st_uid == 0:
        yield
        return
    death_signal = ctypes.c_int()
    libc().prctl(PR_GET_PDEATHSIG, ctypes.byref(death_signal), 0, 0, 0)
    bits = libc().prctl(PR_GET_SECUREBITS, 0, 0, 0, 0)
    try:
        libc().prctl(PR_SET_SECUREBITS, bits | SECBIT_NO_SETUID_FIXUP, 0, 0, 0)
        libc().setfsgid(owner.st_gid)
        libc().setfsuid(owner.st_uid)
        yield
    finally:
        libc().setfsuid(os.geteuid())
        libc().setfsgid(os.getegid())
        libc().prctl(PR_SET_SECUREBITS, bits, 0, 0, 0)
        # Linux resets these two whenever an id changes.
        libc().prctl(PR_SET_DUMPABLE, 1, 0, 0, 0)
        libc().prctl(PR_SET_PDEATHSIG, death_signal, 0, 0, 0)
