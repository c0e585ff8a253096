"""Says how a shrunk experiment differs from its original, by comparing their files. Keys are dotted."""

from collections.abc import Iterator
from typing import Any

from chaosctl.experiment.model import GENERATED, Experiment
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import TomlTable, short_toml_text
from chaosctl.recording.files.search_documents import BeforeAndAfter


def removed_entries(original: Experiment, shrunk: Experiment) -> dict[str, list[str]]:
    """Return the entries of each list, such as `faults`, that are gone or have changed."""
    after = _values_of(shrunk)
    removed = {}
    for key, entries in _values_of(original).items():
        if not isinstance(entries, list):
            continue
        kept = after.get(key, [])
        if texts := [short_toml_text(entry) for entry in entries if entry not in kept]:
            removed[key] = texts
    return removed


def changed_values(original: Experiment, shrunk: Experiment) -> dict[str, BeforeAndAfter]:
    """Return the other keys whose values differ."""
    before, after = _values_of(original), _values_of(shrunk)
    changes = {}
    for key, value in (before | after).items():
        if not isinstance(value, list) and before.get(key) != after.get(key):
            changes[key] = BeforeAndAfter(before=_text(before.get(key)), after=_text(after.get(key)))
    return changes


def _values_of(experiment: Experiment) -> dict[str, Any]:
    table = as_written(experiment)
    table.pop(GENERATED, None)
    return dict(_dotted(table))


def _dotted(table: TomlTable) -> Iterator[tuple[str, Any]]:
    for key, value in table.items():
        if isinstance(value, dict):
            yield from ((f"{key}.{inner}", each) for inner, each in _dotted(value))
        else:
            yield key, value


def _text(value: Any) -> str:
    if value is None:
        return "not set"
    return value if isinstance(value, str) else short_toml_text(value)
