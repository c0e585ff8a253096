"""Gives a name to each long value that recurs in a trace, as a paper would. The reader then sees at once what is equal.

n1 -> n2: accept slot=1 command=$1{client=c2 number=1 f=read key=5}
n2: learned, slot=1 value=$1
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from chaosctl.reports.sequence.steps import Arrow, Step

MIN_NAMED_CHARS = 24
"""A shorter value is read faster than its name is looked up."""


def with_named_values(steps: Sequence[Step]) -> list[Step]:
    """Return the steps with a name before the first occurrence of such a value, and only that name afterwards."""
    namer = _Namer([step.label if isinstance(step, Arrow) else step.text for step in steps])
    named: list[Step] = []
    for step in steps:
        if isinstance(step, Arrow):
            named.append(replace(step, label=namer.shorten(step.label)))
        else:
            named.append(replace(step, text=namer.shorten(step.text)))
    return named


class _Namer:
    """Shortens `texts`, which it must get in their order."""

    def __init__(self, texts: Sequence[str]) -> None:
        self._names: dict[str, str] = {}
        self._counts: Counter[str] = Counter()
        for text in texts:
            self._count(text)

    def shorten(self, text: str) -> str:
        return "".join(self._name(part) if _is_object(part) else part for part in _parts(text))

    def _name(self, value: str) -> str:
        if value in self._names:
            return self._names[value]
        # Two values that are cut short may differ in what is left out.
        if self._counts[value] > 1 and len(value) >= MIN_NAMED_CHARS and "..." not in value:
            self._names[value] = f"${len(self._names) + 1}"
        return self._names.get(value, "") + "{" + self.shorten(value[1:-1]) + "}"

    def _count(self, text: str) -> None:
        for value in filter(_is_object, _parts(text)):
            self._counts[value] += 1
            if self._counts[value] == 1:  # Later, its name also stands for the values within it.
                self._count(value[1:-1])


def _parts(text: str) -> Iterator[str]:
    """Split a text before and after each of its outermost pairs of braces."""
    start = depth = 0
    for position, character in enumerate(text):
        if character == "{":
            if depth == 0:
                yield text[start:position]
                start = position
            depth += 1
        elif character == "}" and depth:
            depth -= 1
            if depth == 0:
                yield text[start : position + 1]
                start = position + 1
    yield text[start:]


def _is_object(part: str) -> bool:
    return part.startswith("{") and part.endswith("}")
