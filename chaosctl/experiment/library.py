"""The built-in experiments, and how `chaosctl run raft-election/leader-crash` finds one from any folder.

In a checkout they are in `experiments/`, in an installed wheel in `chaosctl/_experiments`. One experiment per folder
begins with the line `# Start here.`. A name has the form `folder/stem`, where the stem is the file's name without
".toml". The folder `review` has design reviews, which only `compare` can run.
"""

from pathlib import Path

from chaosctl.experiment.suggestions import similar_name
from chaosctl.support.errors import BadInput

START_MARKER = "# Start here."

REVIEW_FOLDER = "review"

MAX_SUGGESTIONS = 3

_PACKAGE = Path(__file__).resolve().parent.parent


def find_experiment(name_or_path: str, *, prefers_bounds: bool = False) -> Path:
    """Return the file that a name means in every command: an existing path, or else as for `resolve_name`.

    Raises BadInput, with the closest name, if there is none.
    """
    path = Path(name_or_path)
    if not name_or_path.isprintable() or not name_or_path:
        raise BadInput(f"{name_or_path!r}: this is not a file name.")
    if path.is_file() or path.is_fifo():  # A shell's `<(command)` is a FIFO.
        return path
    if path.is_dir():  # `run` takes the files in it, so no other command may take a built-in experiment instead.
        example = min(path.glob("*.toml"), default=None) or resolve_name(name_or_path)
        hint = f"Name one experiment, such as {example}." if example else "Name an experiment file."
        raise BadInput.in_file(name_or_path, f"this is a directory. {hint}")
    if name := resolve_name(name_or_path, prefers_bounds=prefers_bounds):
        return built_in_file(name)
    raise BadInput.in_file(name_or_path, f"no such file or built-in experiment. {_no_match_hint(path)}")


def resolve_name(name: str, *, prefers_bounds: bool = False) -> str | None:
    """Return the built-in experiment that a name means, or None.

    A name is `folder/stem`, or only a folder, such as that of a pattern. A folder means its introductory experiment,
    or with `prefers_bounds` its bounds for `verify`, if it has any.
    """
    names = built_in_names()
    exact = name.removesuffix(".toml").removeprefix("experiments/")
    if exact in names:
        return exact
    if prefers_bounds and f"{name}/verify" in names:
        return f"{name}/verify"
    return next((each for each in names if each.startswith(f"{name}/") and is_starting_point(each)), None)


def built_in_file(name: str) -> Path:
    """Return the file of the built-in experiment `folder/stem`."""
    return experiments_folder() / f"{name}.toml"


def experiments_folder() -> Path:
    """Return where the built-in experiments are."""
    return packaged_folder("experiments")


def packaged_folder(name: str) -> Path:
    """Return a top-level folder of the checkout, or the copy that pyproject.toml puts into the wheel."""
    installed = _PACKAGE / f"_{name}"
    return installed if installed.is_dir() else _PACKAGE.parent / name


def experiment_names() -> list[str]:
    """Return the `built_in_names` that `run` accepts, which are all but the design reviews."""
    return [name for name in built_in_names() if not is_review(name)]


def is_review(name: str) -> bool:
    """Return whether the built-in file of this name is a design review."""
    return name.startswith(f"{REVIEW_FOLDER}/")


def built_in_names() -> list[str]:
    """Return the names of all built-in experiments and design reviews, `folder/stem`, sorted."""
    return sorted(f"{path.parent.name}/{path.stem}" for path in experiments_folder().glob("*/*.toml"))


def built_in_name(file: Path) -> str | None:
    """Return the name of the built-in experiment in this file, or None if it is a file of the user."""
    path = file.resolve()
    return f"{path.parent.name}/{path.stem}" if path.parent.parent == experiments_folder().resolve() else None


def is_starting_point(name: str) -> bool:
    """Return whether a built-in experiment is the one of its folder to start with."""
    return built_in_file(name).read_text(encoding="utf-8").startswith(START_MARKER)


def _no_match_hint(path: Path) -> str:
    """Suggest a similar file in the same folder, or else built-in experiments with a similar name, folder or stem."""
    siblings = [str(file) for file in path.parent.glob("*.toml")] if path.parent.is_dir() else []
    if path.suffix == ".toml" and (sibling := similar_name(str(path), siblings)):
        return f"Did you mean {sibling}?"
    names = [] if path.is_absolute() else built_in_names()
    folders = sorted({Path(name).parent.name for name in names})
    stem = similar_name(path.stem, [Path(name).name for name in names])
    closest = " or ".join([name for name in names if Path(name).name == stem][:MAX_SUGGESTIONS])
    if stem != str(path):
        closest = similar_name(path.as_posix().removesuffix(".toml"), [*folders, *names]) or closest
    return f"Did you mean {closest}?" if closest else "To list experiments, run `chaosctl list experiments`."
