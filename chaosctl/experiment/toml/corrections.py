"""Finds what an unknown key was meant to be, together with the value that it must then have.

    duraton = "5s"           duration = "5s"            a typo or a synonym
    percent = 10             probability = "10%"        a unit in the key
    one_way = true           shape = "one-way"          a choice in the key
    replication = "async"    mode = "asynchronous"      a choice that only one key has

A correction counts only if its value is valid for its key. So a hint that a user follows leads to no new error.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from chaosctl.experiment.suggestions import nearest_name, synonym_of
from chaosctl.experiment.toml.type_hints import literal_strings
from chaosctl.experiment.values import toml_text

UNITS_BY_SUFFIX = {"ms": "ms", "s": "s", "sec": "s", "seconds": "s", "percent": "%", "percentage": "%", "pct": "%"}


class Keys(NamedTuple):
    """The keys that a table may have."""

    annotations: Mapping[str, Any]
    accepts: Callable[[str, object], bool]
    """Returns whether a value is valid for one of these keys."""

    def listed(self) -> str:
        """Return their names in order, each with its choices if it has any."""
        texts = []
        for name, annotation in self.annotations.items():
            choices = literal_strings(annotation)
            texts.append(f"{name} ({' | '.join(choices)})" if len(choices) > 1 else name)
        return ", ".join(texts)


class Correction(NamedTuple):
    """A valid key with a valid value."""

    key: str
    value: object

    def __str__(self) -> str:
        return f"{self.key} = {toml_text(self.value)}"

    def hint(self, key: str, value: object) -> str:
        """Return the sentence for a file that has `key = value`. After a typo, only the key has to change."""
        is_typo = nearest_name(key, [self.key]) and not synonym_of(key, [self.key])
        if is_typo and value == self.value:
            return f'Did you mean "{self.key}"?'
        return f"Write {self}."


def correction_of(key: str, value: object, keys: Keys) -> Correction | None:
    """Return what to write in place of `key = value`, or None if that is not certain."""
    for correction in _readings(key, value, keys.annotations):
        if keys.accepts(*correction):
            return correction
    return None


def _readings(key: str, value: object, annotations: Mapping[str, Any]) -> Iterator[Correction]:
    """Yield what may be meant, the most likely first."""
    name = nearest_name(key, annotations)
    stem, _, suffix = key.replace("-", "_").rpartition("_")
    if suffix in UNITS_BY_SUFFIX and type(value) in (int, float):
        if name := nearest_name(stem, annotations) or name:
            yield Correction(name, f"{value}{UNITS_BY_SUFFIX[suffix]}")
        return

    if name:
        yield Correction(name, value)
    word = key if value is True else value
    if not isinstance(word, str):
        return
    choices = []
    for other, annotation in annotations.items():
        choice = nearest_name(word, literal_strings(annotation))
        if choice and name in (None, other):
            choices.append(Correction(other, choice))
    if len(choices) == 1:
        yield choices[0]
