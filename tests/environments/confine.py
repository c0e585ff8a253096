"""Runs a command with the privileges that `docker run` would give it. It needs root, but no engine.

    python confine.py [--cap-add NAME] [--cap-drop NAME] [--user nobody] COMMAND...

Like Docker's seccomp profile, it refuses the calls for namespaces and mounts unless SYS_ADMIN is added.
"""

import argparse
import ctypes
import errno
import os
import pwd
import subprocess
import sys

DEFAULT_CAPABILITIES = {
    *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW"),
    *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
}
ADMIN_CALLS = (b"unshare", b"setns", b"mount", b"umount2")

# From seccomp.h.
SCMP_ACT_ALLOW = 0x7FFF0000
SCMP_ACT_ERRNO = 0x00050000
SCMP_FLTATR_CTL_NNP = 3

CONFINE = (sys.executable, __file__)


def why_not_confinable() -> str:
    """Return why this script does not work here, or ""."""
    result = subprocess.run([*CONFINE, "true"], capture_output=True, text=True, check=False)
    return result.stderr.strip().splitlines()[-1] if result.returncode else ""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cap-add", action="append", default=[])
    parser.add_argument("--cap-drop", action="append", default=[])
    parser.add_argument("--user", type=pwd.getpwnam, default="root")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if sys.platform != "linux" or os.geteuid() != 0:
        sys.exit("it needs root on Linux")

    capabilities = DEFAULT_CAPABILITIES.difference(options.cap_drop).union(options.cap_add)
    if "SYS_ADMIN" not in capabilities:
        _refuse_admin_calls()
    limits = ["--inh-caps=-all", ",+".join(["--bounding-set=-all", *map(str.lower, capabilities)])]
    identity = [f"--reuid={options.user.pw_uid}", f"--regid={options.user.pw_gid}", "--clear-groups"]
    # setpriv still has its capabilities when it starts a program, so `env` stands between.
    os.execvp("setpriv", ["setpriv", *limits, *identity, "env", *options.command])  # noqa: S606 - no shell is wanted.


def _refuse_admin_calls() -> None:
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(library.seccomp_init(SCMP_ACT_ALLOW))
    assert library.seccomp_attr_set(rules, SCMP_FLTATR_CTL_NNP, 0) == 0
    for number in map(library.seccomp_syscall_resolve_name, ADMIN_CALLS):
        assert library.seccomp_rule_add(rules, SCMP_ACT_ERRNO | errno.EPERM, number, 0) == 0
    assert library.seccomp_load(rules) == 0, "root may not filter system calls here"


if __name__ == "__main__":
    main()
