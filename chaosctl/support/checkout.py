"""Finds the user's checkout, so that the results of a CI job can refer to the same files on a laptop."""

import os
import subprocess
from pathlib import Path

GIT_TIMEOUT_S = 10


def current_checkout() -> Path:
    """Return the root of the git checkout around the current folder. Without one, return the current folder."""
    return git_root(Path.cwd()) or Path.cwd()


def commit_at(path: Path) -> str | None:
    """Return the commit that is checked out at an absolute path, or None if there is none or git is not installed."""
    root = git_root(path)
    if root is None:
        return None
    # Without --git-dir, git rejects a checkout that another user owns, which is usual in the container of a CI job.
    command = ["git", "--git-dir", str(root / ".git"), "rev-parse", "--verify", "HEAD"]
    try:
        return subprocess.check_output(command, stderr=subprocess.DEVNULL, text=True, timeout=GIT_TIMEOUT_S).strip()
    except (OSError, subprocess.SubprocessError):
        return None


def git_root(path: Path) -> Path | None:
    """Return the root of the git checkout around an absolute path, or None if there is none."""
    return next((folder for folder in (path, *path.parents) if os.path.exists(folder / ".git")), None)
