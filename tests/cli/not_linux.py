"""A `sitecustomize` that hides from chaosctl what Windows or macOS lacks.

Other packages still see everything, because they really run on Linux.

test_not_linux.py installs it. MODULES cannot be imported at all. ATTRIBUTES has, for other modules, a regular
expression of the names to hide.
"""

import builtins
import re
import sys
import sysconfig
from types import ModuleType

import trio  # noqa: F401 - it chooses its event loop by sys.platform.

MODULES = {"fcntl", "grp", "posix", "pty", "pwd", "resource", "syslog", "termios", "tty"}

ATTRIBUTES = {
    "os": r"fork.*|killpg|[gs]et(e?[ug]id|pgid|sid|loadavg)|sched_.*|wait(id|3|4)?|W[A-Z]+|uname|sysconf|pread|pwrite"
    r"|chown|nice|fdatasync|statvfs|pidfd_open|register_at_fork|O_(CLOEXEC|NO.*|PATH|TMPFILE|D?SYNC|DIRECT.*)",
    "signal": r"SIG(?!INT|TERM|ABRT|_DFL|_IGN).*|.etitimer|ITIMER_.*|alarm|pause|pthread_.*",
    "socket": r"AF_(UNIX|NETLINK|PACKET)|TCP_INFO|SCM_.*|(send|recv)_fds",
    "select": r"e?poll|PIPE_BUF",
    "time": r"clock_.*|CLOCK_.*|tzset",
}

real_import = builtins.__import__


def restricted_import(name, globals=None, *arguments, **options):  # noqa: A002 - the name in `__import__`.
    """Import as usual, unless the importing module belongs to chaosctl."""
    module = real_import(name, globals, *arguments, **options)
    if not (globals or {}).get("__name__", "").startswith("chaosctl"):
        return module
    if name in MODULES:
        raise ModuleNotFoundError(name=name)
    if name not in ATTRIBUTES:
        return module
    reduced = ModuleType(name)
    vars(reduced).update({key: value for key, value in vars(module).items() if not re.fullmatch(ATTRIBUTES[name], key)})
    return reduced


builtins.__import__ = restricted_import
sysconfig.get_config_vars()  # The name of their file contains sys.platform.
sys.platform = "other"
