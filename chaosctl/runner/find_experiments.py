"""Finds the experiments in a folder, for `chaosctl run FOLDER`.

A team's folder also holds other things: pyproject.toml, a virtual environment, old results. An experiment that we left
out by mistake would let a CI job pass. So a doubtful file counts as an experiment, whose errors the loader then
reports, and the user is told of whatever else contains TOML.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from difflib import get_close_matches
from pathlib import Path

import tomli

from chaosctl.experiment.model import GENERATED
from chaosctl.experiment.pattern_model import PatternExperiment
from chaosctl.experiment.review_keys import PER_YEAR
from chaosctl.runner.subjects import SUBJECTS
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput, resolve_all
from chaosctl.support.text import escape_controls

EXPERIMENT_KEYS = PatternExperiment.model_fields.keys() - {"name", "description", GENERATED}
"""One of these makes a file an experiment, even if it lacks `system`. The files of other tools have names too."""


def expand_folders(names: Sequence[str], notify: Callable[[str], object], *, with_reviews: bool = False) -> list[str]:
    """Return the names, with each folder replaced by the experiment files in it and below it, in alphabetical order.

    `notify` gets a sentence for each thing that is skipped. That includes design reviews, which only `compare` can
    run, unless `with_reviews` is set. Raises BadInput if a folder has no experiment.
    """

    def skip(path: Path, why: str) -> None:
        notify(escape_controls(f"{path}: skipped, because {why}."))

    def is_wanted(file: Path) -> bool:
        if with_reviews or not is_review_file(file):
            return True
        skip(file, "it is a design review, which needs `chaosctl compare`")
        return False

    def expand(name: str) -> list[str]:
        if not name or not Path(name).is_dir():  # An unset shell variable must not mean the current folder.
            return [name]
        try:
            files = [str(file) for file in _walk(Path(name), skip, visited=set()) if is_wanted(file)]
        except OSError as error:
            raise cannot_read(Path(error.filename or name), error) from error
        if not files:
            raise BadInput.in_file(
                name, "this directory has no experiment. Name a file, or write one with `chaosctl new`."
            )
        return files

    return [file for files in resolve_all(expand, names) for file in files]


def select(files: Sequence[str], expression: str) -> list[str]:
    """Return the files that match an expression such as "raft and not slow", as with pytest's -k. Raises BadInput.

    A word matches a part of an experiment's name, or of its path below the folder that all files share.
    """
    if not expression:
        return list(files)
    alternatives = [[term.split() for term in each.split(" and ")] for each in expression.lower().split(" or ")]
    is_valid = all(term and term[:-1] in ([], ["not"]) for terms in alternatives for term in terms)
    if "(" in expression or not is_valid:
        raise BadInput(f'-k: cannot read "{expression}". Join words with "and", "or" and "not", without parentheses.')
    shared = os.path.commonpath([Path(file).absolute().parent for file in files])

    def matches(file: str) -> bool:
        text = os.path.relpath(file, shared).replace(os.sep, "/").removesuffix(".toml")
        with suppress(OSError, ValueError, RecursionError):  # Loading reports that.
            text += f" {tomli.loads(Path(file).read_text(encoding='utf-8-sig')).get('name', '')}"
        return any(all((word in text.lower()) != bool(negation) for *negation, word in each) for each in alternatives)

    if selected := list(filter(matches, files)):
        return selected
    raise BadInput(f'-k: no experiment matches "{expression}". A job that has tested nothing must not pass.')


def may_be_experiment(file: Path) -> bool:
    """Return False only for valid TOML that is clearly about something else. Raises OSError."""
    try:
        data = tomli.loads(file.read_text(encoding="utf-8-sig"))
    except (ValueError, RecursionError):
        return True
    if not data or data.keys() & EXPERIMENT_KEYS:
        return True
    # Other tools have tables of such names too, but no single value or list.
    if any(isinstance(data.get(key), str | list) for kind in SUBJECTS.values() for key in kind.keys):
        return True
    return bool(get_close_matches("system", map(str.lower, data), cutoff=0.8))  # "sytem", but not "build-system".


def is_review_file(file: Path) -> bool:
    """Return whether every fault of a file has `per_year`. If only some do, the loader must report that."""
    try:
        faults = tomli.loads(file.read_text(encoding="utf-8-sig")).get("faults")
    except (ValueError, RecursionError):
        return False
    if not faults or not isinstance(faults, list):
        return False
    return all(isinstance(fault, dict) and PER_YEAR in fault for fault in faults)


def _walk(folder: Path, skip: Callable[[Path, str], None], visited: set[Path]) -> Iterator[Path]:
    is_named = not visited
    if folder.resolve() in visited:  # Links may form a cycle.
        return
    if why := _why_skipped(folder, is_named=is_named):
        if any(folder.rglob("*.toml")):
            skip(folder, why)
        return
    visited.add(folder.resolve())
    for path in sorted(folder.iterdir()):
        if path.is_dir():
            yield from _walk(path, skip, visited)
        elif path.suffix.lower() == ".toml":
            if may_be_experiment(path):
                yield path
            else:
                skip(path, "it has no [system] and no other setting of an experiment")


def _why_skipped(folder: Path, *, is_named: bool) -> str:
    """Return why the files below a folder are not the user's experiments, or "" if they may be."""
    if folder.name.startswith(".") and not is_named:
        return "it is hidden"
    if (folder / "pyvenv.cfg").exists():
        return "it is a virtual environment"
    # Results may come from anyone, and the copies of experiments in them name programs to start.
    is_run = (folder / "run.json").exists() and (folder / "experiment.toml").exists()
    has_results = any(folder.glob("*/*/origin.json")) and not any([*folder.glob("*.toml"), *folder.glob("*/*.toml")])
    return "it holds results of chaosctl" if is_run or has_results else ""
