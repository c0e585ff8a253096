"""A `sitecustomize` that hides from chaosctl what Windows lacks.

test_not_linux.py installs it, and Python imports it at the start of each process. It replaces `__import__`, so that
only the modules of chaosctl are affected. Other packages still see everything, because they really run on Linux.
"""

import builtins
import re
import sys
import sysconfig
from types import ModuleType

import psutil  # noqa: F401 - it knows no platform "other".
import trio  # noqa: F401 - it chooses its event loop by sys.platform.

MISSING_MODULES = {"fcntl", "grp", "posix", "pty", "pwd", "resource", "syslog", "termios", "tty"}

MISSING_ATTRIBUTES = {
    "os": r"fork.*|killpg|[gs]et(e?[ug]id|pgid|sid|loadavg)|sched_.*|wait(id|3|4)?|W[A-Z]+|uname|sysconf|pread|pwrite"
    r"|chown|nice|fdatasync|statvfs|pidfd_open|register_at_fork|O_(CLOEXEC|NO.*|PATH|TMPFILE|D?SYNC|DIRECT.*)",
    "signal": r"SIG(?!INT|TERM|ABRT|_DFL|_IGN).*|.etitimer|ITIMER_.*|alarm|pause|pthread_.*",
    "socket": r"AF_(UNIX|NETLINK|PACKET)|TCP_INFO|SCM_.*|(send|recv)_fds",
    "select": r"e?poll|PIPE_BUF",
    "time": r"clock_.*|CLOCK_.*|tzset",
}
"""For modules that exist everywhere, a regular expression of the names to hide."""

real_import = builtins.__import__


def restricted_import(name, globals=None, *arguments, **options):  # noqa: A002 - the name in `__import__`.
    """Import as usual, unless the importing module belongs to chaosctl."""
    module = real_import(name, globals, *arguments, **options)
    if not (globals or {}).get("__name__", "").startswith("chaosctl"):
        return module
    if name in MISSING_MODULES:
        raise ModuleNotFoundError(name=name)
    if name not in MISSING_ATTRIBUTES:
        return module

    reduced_module = ModuleType(name)
    for attribute, value in vars(module).items():
        if not re.fullmatch(MISSING_ATTRIBUTES[name], attribute):
            vars(reduced_module)[attribute] = value
    return reduced_module


builtins.__import__ = restricted_import
sysconfig.get_config_vars()  # The name of their file contains sys.platform.
sys.platform = "other"
