"""Runs servers as users of their own when chaosctl runs as root. PostgreSQL refuses to run as root."""

import getpass
import os
import pwd
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from chaosctl.errors import RunError


def make_data(folder: Path, user: str, command: Sequence[str], statements: str = "") -> None:
    """Run the command that makes a server's data in this folder, as this user. Raises RunError.

    It reads the statements.
    """
    make_folder(folder, user)
    made = subprocess.run(
        [*run_as(user), *command], cwd="/", input=statements, capture_output=True, text=True, check=False
    )
    if made.returncode:
        said = (made.stderr + made.stdout).strip()[-500:]
        raise RunError(f"{Path(command[0]).name} could not create {folder}: {said}")


def make_folder(folder: Path, user: str) -> None:
    """Make a folder that belongs to the user as whom a server runs."""
    folder.mkdir(parents=True, exist_ok=True)
    folder.chmod(0o700)
    if owner := _owner(user):
        shutil.chown(folder, owner, owner)


def run_as(user: str) -> list[str]:
    """Return the words before a command that make root run it as a user; none where we are not root.

    The user keeps the right to read through folders, for a run's folder may lie where only root may look.
    """
    owner = _owner(user)
    capability = "+dac_read_search"
    words = f"--reuid={owner} --regid={owner} --clear-groups --inh-caps={capability} --ambient-caps={capability}"
    return ["setpriv", *words.split()] if owner else []


def _owner(user: str) -> str:
    """Return whom root runs a server as: its user where that exists, else nobody; empty where we are not root."""
    if os.geteuid() != 0:
        return ""
    try:
        return pwd.getpwnam(user).pw_name
    except KeyError:
        return "nobody"


def our_user() -> str:
    """Return the operating system's name for who runs this: the one whom a server lets in."""
    return getpass.getuser()


def copy_owned(template: Path, folder: Path) -> None:
    """Copy a folder with its files' owners and modes: quicker than to make the data of another server."""
    shutil.copytree(template, folder)
    for path in (template, *template.rglob("*")) if os.geteuid() == 0 else ():
        kept = path.stat()
        os.chown(folder / path.relative_to(template), kept.st_uid, kept.st_gid)
