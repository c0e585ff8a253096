"""Learns which parts of its file names a program generates, and replaces those parts with wildcards.

Otherwise each new name would be a new point, which no later run would reach again. A number always counts as
generated, so "wal/17.log" has the *form* "wal/#.log". Other generated parts show in a *family* of names, which have
the same length and the same depth in the data folder. There are two kinds of family:

- Two or more names that were each created only once, like the names from `mkstemp`.
- At least `MIN_FAMILY` other names, like the shards "0a" to "ff".
"""

import os
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from chaosctl.node.file_points import NUMBER, FileStep
from chaosctl.recording.event_types.runner import FileStepSeen

MIN_FAMILY = 6
"""If this many file names have the same length and depth, `FileNames` takes them for generated names."""


class FileNames:
    """The families among the names in these events."""

    def __init__(self, events: Iterable[FileStepSeen]) -> None:
        self._patterns: dict[tuple[int, str], str] = {}  # By the depth and the form of a name.
        for depth, names in _families(event.step for event in events):
            pattern = _pattern_of(names)
            self._patterns |= {(depth, _form(name)): pattern for name in names}

    def general(self, step: FileStep) -> FileStep:
        """Return the step with wildcards in place of the generated parts of its paths."""
        return step._replace(path=self._general_path(step.path), new_path=self._general_path(step.new_path))

    def _general_path(self, path: str) -> str:
        forms = map(_form, path.split("/"))
        return "/".join(self._patterns.get((depth, form), form) for depth, form in enumerate(forms))


def _families(steps: Iterable[FileStep]) -> Iterator[tuple[int, list[str]]]:
    """Yield the depth and the names of each family. Of the names with the same form, only the last one counts."""
    creations: Counter[str] = Counter()
    names_by_size: dict[tuple[int, int], list[str]] = defaultdict(list)
    for step in steps:
        if step.call == "create":
            creations[_form(os.path.basename(step.path))] += 1
        for path in filter(None, (step.path, step.new_path)):
            for depth, name in enumerate(path.split("/")):
                names_by_size[depth, len(name)].append(name)

    for (depth, _length), names in names_by_size.items():
        name_by_form = {_form(name): name for name in names}
        created_once = [name for form, name in name_by_form.items() if creations[form] == 1]
        others = [name for form, name in name_by_form.items() if creations[form] != 1]
        if len(created_once) >= 2:
            yield depth, created_once
        if len(others) >= MIN_FAMILY:
            yield depth, others


def _pattern_of(names: list[str]) -> str:
    """Return what names of one length have in common: "tmp?????.db" for "tmpa8x_k.db" and "tmpzq11c.db"."""
    prefix = os.path.commonprefix(names)  # noqa: RUF071 - characters are meant.
    suffix = os.path.commonprefix([name[::-1] for name in names])[::-1]  # noqa: RUF071
    return _form(prefix) + "?" * (len(names[0]) - len(prefix) - len(suffix)) + _form(suffix)


def _form(name: str) -> str:
    return NUMBER.sub("#", name)
