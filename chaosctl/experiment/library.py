"""The built-in experiments, and how `chaosctl run raft-election/leader-crash` finds one from any folder.

In a checkout they are in `experiments/`, in an installed wheel in `chaosctl/_experiments`. One experiment per folder
begins with the line `# Start here.`.
"""

from pathlib import Path
from typing import NamedTuple

from chaosctl.errors import BadInput
from chaosctl.experiment.suggestions import nearest

START_MARKER = "# Start here."

_PACKAGE = Path(__file__).resolve().parent.parent


class Topic(NamedTuple):
    """A textbook term, how the names of its experiments begin, and the experiment to start with."""

    term: str
    prefix: str
    first: str


TOPICS = (
    Topic("CAP", "cap/", "cap/multi-paxos"),
    Topic("BASE", "base/", "base/together"),
    Topic("XA, 2PC", "two-phase-commit/", "two-phase-commit/manager-crash"),
    Topic("TCC", "tcc/", "tcc/manager-crash"),
    Topic("local message table", "outbox/", "outbox/sender-crash"),
    Topic("hot standby", "leader-workers/hot-", "leader-workers/hot-automatic"),
    Topic("cold standby", "leader-workers/cold-", "leader-workers/cold-automatic"),
)


def find(name_or_path: str) -> Path:
    """Resolve a path or the name of a built-in experiment. Raises BadInput, with the closest name, if neither exists.

    An existing path takes precedence, then `pattern/stem`, then a stem that is unique among the built-in experiments.
    """
    path = Path(name_or_path)
    if not name_or_path.isprintable() or not name_or_path:
        raise BadInput(f"{name_or_path!r}: this is not a file name.")
    if path.is_file() or path.is_fifo():
        return path

    wanted = name_or_path.removesuffix(".toml").removeprefix("experiments/")
    known = names()
    matches = [wanted] if wanted in known else [name for name in known if _stem(name) == wanted]
    if len(matches) == 1:
        return folder() / f"{matches[0]}.toml"
    if matches:
        raise BadInput(f"{name_or_path}: several experiments have this name. Use {' or '.join(matches)}.")
    if path.is_dir():
        raise BadInput(f"{name_or_path}: this is a folder. {_folder_hint(path)}")
    raise BadInput(f"{name_or_path}: no such file or built-in experiment. {_hint(path, wanted, known)}")


def folder() -> Path:
    """Return where the built-in experiments are."""
    return packaged("experiments")


def packaged(name: str) -> Path:
    """Return a top-level folder of the checkout, or the copy that pyproject.toml puts into the wheel."""
    installed = _PACKAGE / f"_{name}"
    return installed if installed.is_dir() else _PACKAGE.parent / name


def names() -> list[str]:
    """Return the names of all built-in experiments, `pattern/stem`, sorted."""
    root = folder()
    return sorted(path.relative_to(root).with_suffix("").as_posix() for path in root.glob("*/*.toml"))


def is_start(name: str) -> bool:
    """Return whether a built-in experiment is the one of its folder to start with."""
    return (folder() / f"{name}.toml").read_text(encoding="utf-8").startswith(START_MARKER)


def _hint(path: Path, wanted: str, known: list[str]) -> str:
    """Return advice for a name that matches nothing. It may be a folder of built-in experiments, or misspelt."""
    if starts := [name for name in known if name.startswith(f"{wanted}/") and is_start(name)]:
        return f"Start with {starts[0]}."
    closest = _closest_name(path, wanted, known)
    return f"Did you mean {closest}?" if closest else "To list experiments, run `chaosctl list experiments`."


def _closest_name(path: Path, wanted: str, known: list[str]) -> str | None:
    """Return a similar file in the same folder, or else a built-in experiment with a similar name or stem."""
    siblings = [str(file) for file in path.parent.glob("*.toml")] if path.parent.is_dir() else []
    if path.suffix == ".toml" and (sibling := nearest(str(path), siblings)):
        return sibling
    if path.is_absolute():
        return None
    if built_in := nearest(wanted, known):
        return built_in
    stem = nearest(_stem(wanted), [_stem(name) for name in known])
    return next((name for name in known if _stem(name) == stem), None)


def _folder_hint(path: Path) -> str:
    inside = sorted(path.glob("*.toml"))
    return f"Name a file in it, such as {inside[0]}." if inside else "Name an experiment file."


def _stem(name: str) -> str:
    return name.rpartition("/")[2]
