"""The marks that a generated experiment has where its source, such as an OpenAPI document, was silent.

    # chaosctl-check: The document does not say where the ID is.      a guess: `validate` names it, and the file runs
    start = ["<chaosctl-todo: your command>"]                         a gap: the file cannot run

A gap is part of a value, so filling in the value closes it. Both spellings have our name, which keeps them apart from
the TODO comments that users write for themselves.
"""

import re
from collections.abc import Iterator

from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import TomlTable, children

GUESS = "chaosctl-check"
GAP = "chaosctl-todo"

_GUESS = re.compile(rf"\s*# {GUESS}: (?P<text>.*)")
_GAP = re.compile(rf"<{GAP}: (?P<wanted>[^<>]*)>")


def gap(wanted: str) -> str:
    """Return the text that stands for a value which the user must fill in."""
    plain = re.sub(r"[<>{}$]", "", wanted)
    return f"<{GAP}: {plain}>"


def gaps_in(value: object, path: KeyPath = ()) -> Iterator[tuple[KeyPath, str]]:
    """Yield the path of each gap in a TOML value, and what is wanted there."""
    if isinstance(value, str):
        yield from ((path, match["wanted"]) for match in _GAP.finditer(value))
    for key, child in children(value):
        if isinstance(key, str):
            yield from gaps_in(key, (*path, key))
        yield from gaps_in(child, (*path, key))


def reject_gaps(data: TomlTable, diagnostics: Diagnostics) -> None:
    """Raise BadInput if a parsed file has gaps. Other errors wait, because most would only follow from those."""
    gaps = list(gaps_in(data))
    for path, wanted in gaps:
        diagnostics.add(path, f"replace the mark <{GAP}: ...> with {wanted}.")
    if gaps:
        diagnostics.raise_if_any()


def guesses_in(text: str) -> Iterator[tuple[int, str]]:
    """Yield the line number and the text of each guess in a file."""
    for number, line in enumerate(text.split("\n"), start=1):
        if match := _GUESS.match(line):
            yield number, match["text"].strip()
