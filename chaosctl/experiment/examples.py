"""The examples that `chaosctl new` copies from `examples/`: each a program with a bug, and its experiments."""

import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from chaosctl.experiment.library import packaged_folder
from chaosctl.experiment.values import toml_text


@dataclass(frozen=True)
class Example:
    """Files of one folder, and the advice on how to find and fix their bug."""

    folder: str
    files: tuple[str, ...]
    advice: str
    needs_drivers: bool = False
    """Whether the program imports database drivers, which the user installs beside chaosctl."""

    def read(self) -> dict[Path, str]:
        """Return the text of each file, by the relative path at which to write it.

        The experiments start their program with "python3". If that Python would lack the database drivers, the copies
        name the Python that runs chaosctl instead.
        """
        source = packaged_folder("examples") / self.folder
        texts = {Path(name): (source / name).read_text(encoding="utf-8") for name in self.files}
        if self.needs_drivers and not _is_environment_active():
            return {path: text.replace('"python3"', toml_text(sys.executable)) for path, text in texts.items()}
        return texts


EXAMPLES = {
    "service": Example(
        "kvd",
        ("kvd.py", "kvd.toml", "majority.toml"),
        "This key-value store acknowledges writes that other nodes never see.\n"
        "  Find the bug:  chaosctl run kvd.toml\n"
        "  The fix:       majority.toml starts the store with --majority.\n"
        "  Test the fix:  chaosctl run majority.toml",
    ),
    "application": Example(
        "tickets",
        ("tickets.py", "scenario.py", "tickets.toml", "locked.toml"),
        "This shop can sell its last seat twice. It needs PostgreSQL.\n"
        "  Find the bug:  chaosctl explore tickets.toml\n"
        "  The fix:       locked.toml starts the shop with --lock.\n"
        "  Test the fix:  chaosctl explore locked.toml",
        needs_drivers=True,
    ),
    "pattern": Example(
        "chain",
        ("chain.py", "chain.toml"),
        "In this chain replication, clients can read a new value and then an old one.\n"
        "  Find the bug:  chaosctl run --simulate chain.toml\n"
        "  Shrink it:     chaosctl shrink chain\n"
        "  The fix:       see the comment BUG in chain.py.\n"
        "  Test the fix:  chaosctl sweep --seeds 20 chain.toml",
    ),
}


def _is_environment_active() -> bool:
    """Return whether `python3` in PATH has the packages of chaosctl. After pipx, for example, it does not."""
    python = shutil.which("python3")
    return python is not None and Path(python).parent == Path(sys.executable).parent
