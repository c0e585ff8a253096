"""Runs servers under unprivileged accounts if chaosctl is root. PostgreSQL, for one, refuses to run as root.

`user` is the account that a server's Debian package creates, such as "postgres". If chaosctl is not root, it cannot
switch accounts, so `user` is ignored and everything belongs to the current user.
"""

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from chaosctl.support.capabilities import Capability, root_lacks
from chaosctl.support.errors import RunError

if TYPE_CHECKING:
    from pwd import struct_passwd

MAX_OUTPUT_CHARS = 500

NEEDED_CAPABILITIES = ("CHOWN", "DAC_OVERRIDE", "FOWNER", "KILL", "SETGID", "SETUID", "SETPCAP")
"""What root needs to start and end a server under another account. Docker grants them by default."""


def initialize_data_folder(folder: Path, user: str, command: Sequence[str], statements: str = "") -> None:
    """Create `folder` and run a setup command as `user`, with `statements` on stdin. Raises RunError if it fails."""
    create_server_folder(folder, user)
    result = subprocess.run(
        [*run_as(user), *command], cwd="/", input=statements, capture_output=True, text=True, check=False
    )
    if result.returncode:
        output = (result.stderr + result.stdout).strip()[-MAX_OUTPUT_CHARS:]
        raise RunError(f"{Path(command[0]).name} could not create {folder}: {output}")


def create_server_folder(folder: Path, user: str) -> None:
    """Create a private folder for a server that runs as `user`."""
    folder.mkdir(parents=True, exist_ok=True)
    folder.chmod(0o700)
    if account := _account_for(user):
        os.chown(folder, account.pw_uid, account.pw_gid)


def run_as(user: str) -> list[str]:
    """Return a command prefix that switches to `user`. It is empty unless we are root.

    The server keeps one capability, because its data, or Python, may be below a private folder such as /root. That is
    the one to read any file. A container withholds it, and offers only the one to read and write any file.
    """
    account = _account_for(user)
    if account is None:
        return []
    identity = [f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--clear-groups"]
    kept = "dac_override" if root_lacks(Capability.DAC_READ_SEARCH) else "dac_read_search"
    capabilities = [f"--inh-caps=+{kept}", f"--ambient-caps=+{kept}"]
    # Without this bit, access(2) ignores the capability. Galera would then not find its saved state after a crash.
    return ["setpriv", *identity, *capabilities, "--securebits=+no_setuid_fixup"]


def current_user() -> str:
    """Return the name under which a server sees us at its Unix socket. After `su`, $LOGNAME has another."""
    import pwd  # noqa: PLC0415 - as below.

    return pwd.getpwuid(os.geteuid()).pw_name


def copy_with_owners(template: Path, folder: Path) -> None:
    """Copy a folder, and preserve the owners and modes of its files."""
    shutil.copytree(template, folder)
    if os.geteuid() != 0:
        return
    for path in (template, *template.rglob("*")):
        status = path.stat()
        os.chown(folder / path.relative_to(template), status.st_uid, status.st_gid)


def _account_for(user: str) -> "struct_passwd | None":
    """Return the account of `user`, or of "nobody" if there is none. Return None unless we are root."""
    import pwd  # noqa: PLC0415 - simulations load this module, also on Windows.

    if os.geteuid() != 0:
        return None
    if not shutil.which("setpriv"):
        raise RunError("root needs `setpriv` of util-linux to start a server. Run chaosctl as an ordinary user.")
    if options := [f"--cap-add {name}" for name in NEEDED_CAPABILITIES if root_lacks(Capability[name])]:
        raise RunError(f"root cannot run a server as {user} in this container. Start it with: {' '.join(options)}")
    try:
        return pwd.getpwnam(user)
    except KeyError:
        return pwd.getpwnam("nobody")
