"""Guesses what an unknown key was meant to be, together with the value that it must then have.

    duraton = "5s"           duration = "5s"            a typo or a synonym
    percent = 10             probability = "10%"        a unit in the key
    one_way = true           shape = "one-way"          a choice in the key
    replication = "async"    mode = "asynchronous"      a choice that only one key has

A guess counts only if its value is valid for its key. So a hint that a user follows leads to no new error.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from chaosctl.experiment.suggestions import nearest_name
from chaosctl.experiment.toml.type_hints import literal_strings
from chaosctl.experiment.values import toml_text

UNITS_BY_SUFFIX = {"ms": "ms", "s": "s", "sec": "s", "seconds": "s", "percent": "%", "percentage": "%", "pct": "%"}


class Keys(NamedTuple):
    """The keys that a table may have."""

    annotations: Mapping[str, Any]
    accepts: Callable[[str, object], bool]
    """Returns whether a value is valid for one of these keys."""
    noun: str = "key"
    advice: str = ""
    """Follows the list of these keys in an error, and begins with a space."""

    def listed(self) -> str:
        """Return a sentence with their names in order, each with its choices if it has any."""
        if not self.annotations:
            return f"There is no {self.noun}.{self.advice}"
        texts = []
        for name, annotation in self.annotations.items():
            choices = literal_strings(annotation)
            texts.append(f"{name} ({' | '.join(choices)})" if len(choices) > 1 else name)
        return f"Valid: {', '.join(texts)}.{self.advice}"


class Guess(NamedTuple):
    """A valid key with a valid value."""

    key: str
    value: object

    def hint(self, written_value: object, place: str = "") -> str:
        """Return the sentence for a file that has `written_value` at the unknown key.

        It does not repeat the user's own value, because we have checked only its type: "n9" may be no node.
        """
        if written_value == self.value:
            return f'Did you mean "{self.key}"{place}?'
        return f"Write {self.key} = {toml_text(self.value)}{place}."


def guess_key(key: str, value: object, keys: Keys) -> Guess | None:
    """Return what to write in place of `key = value`, or None if that is not certain."""
    return next((guess for guess in _readings(key, value, keys.annotations) if keys.accepts(*guess)), None)


def _readings(key: str, value: object, annotations: Mapping[str, Any]) -> Iterator[Guess]:
    """Yield what may be meant, the most likely first."""
    name = nearest_name(key, annotations)
    stem, _, suffix = key.replace("-", "_").rpartition("_")
    if suffix in UNITS_BY_SUFFIX and type(value) in (int, float):
        if name := nearest_name(stem, annotations) or name:
            yield Guess(name, f"{value}{UNITS_BY_SUFFIX[suffix]}")
        return

    if name:
        yield Guess(name, value)
    word = key if value is True else value
    if not isinstance(word, str):
        return
    choices = []
    for other, annotation in annotations.items():
        choice = nearest_name(word, literal_strings(annotation))
        if choice and name in (None, other):
            choices.append(Guess(other, choice))
    if len(choices) == 1:
        yield choices[0]
