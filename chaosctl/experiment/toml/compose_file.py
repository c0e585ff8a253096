"""A Compose file in the place of an experiment file, as in `chaosctl explore compose.yaml -- pytest`.

It stands for a few lines of TOML that name it. What it contains is a matter for `services/compose`.
"""

import re
from pathlib import Path

from chaosctl.experiment.toml.parsing import read_file
from chaosctl.experiment.values import toml_text


def is_compose_file(file: Path) -> bool:
    return file.suffix in (".yaml", ".yml")


def read_experiment_file(file: Path) -> bytes:
    """Return the content of an experiment file, or the experiment that a Compose file stands for."""
    content = read_file(file)  # Raises BadInput if it is missing.
    return opening_lines(file.resolve().parent, file.name).encode() if is_compose_file(file) else content


def opening_lines(folder: Path, compose: str | list[str]) -> str:
    """Return the first lines of an experiment that is named after the project's folder, as Compose names a project."""
    name = re.sub(r"[^a-z0-9]+", "-", folder.name.lower()).strip("-") or "application"
    return f"name = {toml_text(name)}\n\n[system]\ncompose = {toml_text(compose)}\n"
