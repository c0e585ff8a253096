"""Remembers which Python files this user has run, because a run folder may come from anyone and name any file.

`check`, `replay` and `shrink` load a file that a run folder names only if it is remembered here. As with direnv, the
record is outside of the project, where a downloaded archive cannot bring its own.
"""

import os
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from chaosctl.support.user_code import UserCode


def trust(code: UserCode) -> None:
    """Remember the paths of files that the user has chosen to run."""
    with suppress(OSError):  # A run must work without a home folder.
        for source in code.sources:
            marker = _marker_file(source.path)
            marker.parent.mkdir(parents=True, exist_ok=True)
            marker.touch()


def untrusted_files(code: UserCode) -> list[Path]:
    """Return the files that this user has never run."""
    return [source.path for source in code.sources if not os.path.exists(_marker_file(source.path))]


def _marker_file(file: Path) -> Path:
    """Return the empty file whose existence says that the user has run `file`."""
    state_home = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    return Path(state_home, "chaosctl", "trusted", sha256(bytes(file.resolve())).hexdigest())
