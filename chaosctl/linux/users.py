"""Runs servers under unprivileged accounts if chaosctl is root. PostgreSQL, for one, refuses to run as root."""

import getpass
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from chaosctl.errors import RunError


def make_data(folder: Path, user: str, command: Sequence[str], statements: str = "") -> None:
    """Create `folder` and run a setup command as `user`, with `statements` on stdin. Raises RunError if it fails."""
    make_folder(folder, user)
    result = subprocess.run(
        [*run_as(user), *command], cwd="/", input=statements, capture_output=True, text=True, check=False
    )
    if result.returncode:
        output = (result.stderr + result.stdout).strip()[-500:]
        raise RunError(f"{Path(command[0]).name} could not create {folder}: {output}")


def make_folder(folder: Path, user: str) -> None:
    """Create a private folder for a server that runs as `user`."""
    folder.mkdir(parents=True, exist_ok=True)
    folder.chmod(0o700)
    if owner := _owner(user):
        shutil.chown(folder, owner, owner)


def run_as(user: str) -> list[str]:
    """Return a command prefix that switches to `user`. It is empty unless we are root.

    The user keeps CAP_DAC_READ_SEARCH, because the run's folder may be below a directory that only root can enter.
    """
    owner = _owner(user)
    capability = "+dac_read_search"
    options = f"--reuid={owner} --regid={owner} --clear-groups --inh-caps={capability} --ambient-caps={capability}"
    return ["setpriv", *options.split()] if owner else []


def our_user() -> str:
    """Return the login name that backend servers must admit."""
    return getpass.getuser()


def copy_owned(template: Path, folder: Path) -> None:
    """Copy a folder, and preserve the owners and modes of its files."""
    shutil.copytree(template, folder)
    if os.geteuid() != 0:
        return
    for path in (template, *template.rglob("*")):
        status = path.stat()
        os.chown(folder / path.relative_to(template), status.st_uid, status.st_gid)


def _owner(user: str) -> str:
    """Return `user`, or "nobody" if that account does not exist. Return "" unless we are root."""
    import pwd  # noqa: PLC0415 - simulations load this module, also on Windows.

    if os.geteuid() != 0:
        return ""
    try:
        return pwd.getpwnam(user).pw_name
    except KeyError:
        return "nobody"
