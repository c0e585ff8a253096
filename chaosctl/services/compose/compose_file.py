"""A Compose file in the place of an experiment file, as in `chaosctl explore compose.yaml -- pytest`.

It stands for a few lines of TOML that name it.
"""

import re
from pathlib import Path

from chaosctl.experiment.values import toml_text
from chaosctl.support.extensions import FOREIGN_FILES


def is_compose_file(file: Path) -> bool:
    return file.suffix in FOREIGN_FILES


def as_experiment(file: Path) -> str:
    """Return the experiment that a Compose file stands for."""
    return opening_lines(file.resolve().parent, file.name)


def opening_lines(folder: Path, compose: str | list[str]) -> str:
    """Return the first lines of an experiment that is named after the project's folder, as Compose names a project."""
    name = re.sub(r"[^a-z0-9]+", "-", folder.name.lower()).strip("-") or "application"
    return f"name = {toml_text(name)}\n\n[system]\ncompose = {toml_text(compose)}\n"
