"""Makes Linux look like macOS to chaosctl and its tests: `PYTHONPATH=$PWD/tests/environments/macos make test`.

It hides the calls, files and programs that macOS lacks, and imposes its limits. Libraries and the programs under test
still see Linux, and the kernel is still Linux. So this finds a use of Linux, but cannot show that a Mac works.
"""

import builtins
import errno
import os
import re
import resource
import sys
from contextlib import suppress
from types import SimpleNamespace

OUR_PACKAGES = ("chaosctl", "tests")
GUARD_MODULE = "chaosctl.runner.runtimes.guard"  # It wraps `open` for all callers, libraries too.

MISSING_NAMES = {
    "os": "sched_[gs]et(affinity|scheduler)|waitid|fdatasync|pipe2|pidfd_open|O_(PATH|TMPFILE|DIRECT)|memfd_create"
    "|eventfd|posix_f.*|.etres[ug]id|.*xattr|ST_NOATIME|unshare|setns",
    "socket": "AF_(NETLINK|PACKET)|NETLINK_.*|TCP_(INFO|QUICKACK|KEEPIDLE|CORK|USER_TIMEOUT)|SO_PEERCRED"
    "|SOCK_(CLOEXEC|NONBLOCK)|MSG_CMSG_CLOEXEC",
    "select": "epoll|POLLRDHUP",
    "time": "CLOCK_BOOTTIME",
    "resource": "prlimit|RUSAGE_THREAD",
    "fcntl": "F_.ETPIPE_SZ",
    "termios": "TIOCOUTQ",  # It exists, but not for sockets.
    "psutil": "net_connections",  # It exists, but only for root.
    "sys": "",
}
MISSING_PROGRAMS = "setsid|timeout|nsenter|unshare|ip|ss|prlimit|taskset|flock|mkfs.ext4|fusermount3?"
if os.geteuid() != 0:  # Only root needs it, to run a server as the ordinary user that a Mac would have.
    MISSING_PROGRAMS += "|setpriv"
MISSING_PATHS = re.compile(rf"/(proc|sys|dev/shm|dev/fuse|dev/full)(/.*)?|(/usr)?/s?bin/({MISSING_PROGRAMS})")
MISSING_FUNCTIONS = ("prctl", "unshare", "setns", "umount2")

MAX_OPEN_FILES = 256
MAX_SOCKET_PATH_BYTES = 103
SOCK_SEQPACKET = 5
SYS_PIDFD_OPEN = 434  # The Python of conda-forge has no `os.pidfd_open`.
SYS_PIDFD_GETFD = 438

real_import, real_stat = builtins.__import__, os.stat


class View:
    """A module without the names that macOS lacks."""

    __slots__ = ("_module",)
    __dict__ = property(lambda self: vars(self._module))

    def __init__(self, module):
        object.__setattr__(self, "_module", module)

    def __setattr__(self, name, value):
        setattr(self._module, name, value)

    def __getattr__(self, name):
        if self._module is sys and name == "platform":
            return "darwin"
        if re.fullmatch(MISSING_NAMES[self._module.__name__], name):
            raise AttributeError(f"macOS has no {self._module.__name__}.{name}")
        return getattr(self._module, name)


def is_ours(variables):
    return str(variables.get("__package__")).startswith(OUR_PACKAGES)


def is_called_by_us():
    """Return whether our code has made this call, directly or through the standard library."""
    frame = sys._getframe()
    while frame:
        if is_ours(frame.f_globals) and frame.f_globals["__name__"] != GUARD_MODULE:
            return True
        if "-packages/" in frame.f_code.co_filename:
            return False
        frame = frame.f_back
    return False


def refuse(number, subject):
    if is_called_by_us():
        raise OSError(number, os.strerror(number), str(subject))


def restricted_import(name, globals=None, *arguments, **options):  # noqa: A002 - as in `__import__`.
    module = real_import(name, globals, *arguments, **options)
    if name not in MISSING_NAMES or not is_ours(globals or {}):
        return module
    if name == "psutil" and hasattr(module.Process, "memory_maps"):
        restrict_processes(module.Process)
    return View(module)


def restrict_processes(process):
    open_files, status = process.open_files, process.status
    del process.memory_maps, process.cpu_affinity, process.io_counters, process.rlimit
    process.open_files = lambda self: [SimpleNamespace(path=file.path, fd=file.fd) for file in open_files(self)]
    process.status = lambda self: state if (state := status(self)) in ("stopped", "zombie") else "running"
    read_table = process.net_connections

    def net_connections(self, kind="inet"):
        with suppress(OSError):  # Not every user may borrow sockets.
            if kind == "tcp":
                return list(borrow_tcp_sockets(self.pid))
        return read_table(self, kind)

    process.net_connections = net_connections


def borrow_tcp_sockets(pid):
    """Ask each socket of a process, as macOS does. On Linux, psutil reads the whole machine's table: 14 ms."""
    ctypes, psutil, socket = map(real_import, ("ctypes", "psutil", "socket"))
    libc = ctypes.PyDLL(None, use_errno=True)
    if (descriptor := libc.syscall(SYS_PIDFD_OPEN, pid, 0)) < 0:
        raise ProcessLookupError(pid)
    with open(descriptor, "rb", buffering=0) as process:
        for number in os.listdir(f"//proc/{pid}/fd"):  # The second slash gets past MISSING_PATHS.
            with suppress(FileNotFoundError):
                if not os.readlink(f"/proc/{pid}/fd/{number}").startswith("socket:"):
                    continue
                if (copy := libc.syscall(SYS_PIDFD_GETFD, process.fileno(), int(number), 0)) < 0:
                    raise FileNotFoundError if ctypes.get_errno() == errno.EBADF else PermissionError
                try:
                    sock = socket.socket(fileno=copy)
                except OSError:  # The number belongs to another file by now.
                    os.close(copy)
                    continue
                with sock, suppress(OSError):  # It is no TCP socket, or not connected.
                    state = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0]
                    status = psutil._pslinux.TCP_STATUSES[f"{state:02X}"]
                    remote = () if status == psutil.CONN_LISTEN else sock.getpeername()[:2]
                    yield SimpleNamespace(
                        laddr=SimpleNamespace(port=sock.getsockname()[1]), raddr=remote, status=status
                    )


def restricted_stat(path, *arguments, **options):
    audit("open", [path])
    return real_stat(path, *arguments, **options)


def audit(event, arguments):
    if (event in ("open", "os.listdir", "os.scandir") and MISSING_PATHS.fullmatch(str(arguments[0]))) or (
        event == "subprocess.Popen" and re.fullmatch(MISSING_PROGRAMS, str(arguments[0]))
    ):
        refuse(errno.ENOENT, arguments[0])
    elif event in ("socket.bind", "socket.connect"):
        check_address(arguments[1])
    elif event == "socket.gethostbyaddr":  # In any program. It is no OSError, because `getfqdn` would ignore that.
        raise RuntimeError("a reverse DNS lookup takes 35 s on some Macs")
    elif event == "socket.__new__" and arguments[2] == SOCK_SEQPACKET:
        refuse(errno.EPROTONOSUPPORT, "SOCK_SEQPACKET")
    elif event == "ctypes.dlsym" and arguments[1] in MISSING_FUNCTIONS and is_called_by_us():
        raise AttributeError(f"dlsym({arguments[1]}): symbol not found")


def check_address(address):
    if isinstance(address, str) and (address.startswith(("\0", "/proc")) or len(address) > MAX_SOCKET_PATH_BYTES):
        refuse(errno.ENOENT, address)
    if isinstance(address, tuple) and str(address[0]).startswith("127.") and address[0] != "127.0.0.1":
        refuse(errno.EADDRNOTAVAIL, address)


builtins.__import__, os.stat = restricted_import, restricted_stat
for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
    functions.add(restricted_stat)
sys.addaudithook(audit)
if "EMULATES_MACOS" not in os.environ:  # Children inherit the limit, also one that was raised since.
    os.environ["EMULATES_MACOS"] = "1"
    resource.setrlimit(resource.RLIMIT_NOFILE, (MAX_OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
