"""The built-in experiments, and how `chaosctl run raft-election/leader-crash` finds one from any folder.

In a checkout they are in `experiments/`, in an installed wheel in `chaosctl/_experiments`. One experiment per folder
begins with the line `# Start here.`. A name has the form `folder/stem`, where the stem is the file's name without
".toml".
"""

from pathlib import Path

from chaosctl.experiment.suggestions import nearest_name
from chaosctl.support.errors import BadInput

START_MARKER = "# Start here."

_PACKAGE = Path(__file__).resolve().parent.parent


def find_experiment(name_or_path: str) -> Path:
    """Resolve a path or the name of a built-in experiment. Raises BadInput, with the closest name, if neither exists.

    An existing path takes precedence, then `folder/stem`, then a stem that is unique among the built-in experiments.
    """
    path = Path(name_or_path)
    if not name_or_path.isprintable() or not name_or_path:
        raise BadInput(f"{name_or_path!r}: this is not a file name.")
    if path.is_file() or path.is_fifo():  # A shell's `<(command)` is a FIFO.
        return path
    return find_built_in(name_or_path)


def find_built_in(name_or_path: str) -> Path:
    """Return the file of a built-in experiment. Raises BadInput, with the closest name, if there is none."""
    path = Path(name_or_path)
    requested_name = name_or_path.removesuffix(".toml").removeprefix("experiments/")
    built_in_names = experiment_names()
    if requested_name in built_in_names:
        return experiments_folder() / f"{requested_name}.toml"
    matches = [name for name in built_in_names if _stem(name) == requested_name]
    if len(matches) == 1:
        return experiments_folder() / f"{matches[0]}.toml"
    if matches:
        raise BadInput(f"{name_or_path}: several experiments have this name. Use {' or '.join(matches)}.")
    if path.is_dir():
        files = sorted(path.glob("*.toml"))
        hint = f"Name a file in it, such as {files[0]}." if files else "Name an experiment file."
        raise BadInput(f"{name_or_path}: this is a folder. {hint}")
    hint = _no_match_hint(path, requested_name, built_in_names)
    raise BadInput(f"{name_or_path}: no such file or built-in experiment. {hint}")


def experiments_folder() -> Path:
    """Return where the built-in experiments are."""
    return packaged_folder("experiments")


def packaged_folder(name: str) -> Path:
    """Return a top-level folder of the checkout, or the copy that pyproject.toml puts into the wheel."""
    installed = _PACKAGE / f"_{name}"
    return installed if installed.is_dir() else _PACKAGE.parent / name


def experiment_names() -> list[str]:
    """Return the names of all built-in experiments, `folder/stem`, sorted."""
    root = experiments_folder()
    return sorted(path.relative_to(root).with_suffix("").as_posix() for path in root.glob("*/*.toml"))


def built_in_name(file: Path) -> str | None:
    """Return the name of the built-in experiment in this file, or None if it is a file of the user."""
    path = file.resolve()
    return f"{path.parent.name}/{path.stem}" if path.parent.parent == experiments_folder().resolve() else None


def is_starting_point(name: str) -> bool:
    """Return whether a built-in experiment is the one of its folder to start with."""
    return (experiments_folder() / f"{name}.toml").read_text(encoding="utf-8").startswith(START_MARKER)


def starting_point(folder: str) -> str | None:
    """Return the built-in experiment to start with in a folder, such as that of a pattern. None if there is none."""
    return next(
        (name for name in experiment_names() if name.startswith(f"{folder}/") and is_starting_point(name)), None
    )


def _no_match_hint(path: Path, requested_name: str, built_in_names: list[str]) -> str:
    """Return advice for a name that matches nothing. It may be a folder of built-in experiments, or misspelt."""
    if name := starting_point(requested_name):
        return f"Start with {name}."
    closest = _closest_name(path, requested_name, built_in_names)
    return f"Did you mean {closest}?" if closest else "To list experiments, run `chaosctl list experiments`."


def _closest_name(path: Path, requested_name: str, built_in_names: list[str]) -> str | None:
    """Return a similar file in the same folder, or else a built-in experiment with a similar name or stem."""
    siblings = [str(file) for file in path.parent.glob("*.toml")] if path.parent.is_dir() else []
    if path.suffix == ".toml" and (sibling := nearest_name(str(path), siblings)):
        return sibling
    if path.is_absolute():
        return None
    if built_in := nearest_name(requested_name, built_in_names):
        return built_in
    stem = nearest_name(_stem(requested_name), [_stem(name) for name in built_in_names])
    return next((name for name in built_in_names if _stem(name) == stem), None)


def _stem(name: str) -> str:
    """Return "leader-crash" for "raft-election/leader-crash"."""
    return name.rpartition("/")[2]
