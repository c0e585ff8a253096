"""Names the variants of a comparison by what differs between them.

A label has everything that the command line says of a variant, such as a whole list of faults. A name keeps only the
values that differ, so these two labels are named "kind=crash" and "kind=pause":

    nodes=3 faults=[{ kind = "crash", target = "n1", duration = "1s" }]
    nodes=3 faults=[{ kind = "pause", target = "n1", duration = "1s" }]
"""

from collections import Counter
from collections.abc import Iterator, Sequence

import tomli

from chaosctl.experiment.toml.positions import KeyPath, path_text
from chaosctl.experiment.values import children, toml_text
from chaosctl.recording.files.search_documents import LabelPart, label_text
from chaosctl.support.text import printable, text_width

MAX_NAME_WIDTH = 32
"""A longer name would leave a table little room. It then keeps only the values that tell it from the others."""

CLIPPED_NAME_WIDTH = 50
"""A name that is still longer loses its middle, unless two names would then be the same."""

_Values = dict[KeyPath, str]
"""The values of one label. A path is the position of a part, its key, and then the keys within its value."""


def variant_names(labels: Sequence[Sequence[LabelPart]]) -> list[str]:
    """Return a name for each label, such as "tcc hotspot=1". Labels that differ get names that differ."""
    variants = [_values_of(label) for label in labels]
    paths = list(dict.fromkeys(path for values in variants for path in values))
    differing = [path for path in paths if _count_distinct(variants, [path]) > 1]
    names = _names(variants, differing or paths)
    if differing and max(map(text_width, names)) > MAX_NAME_WIDTH:
        names = _without_shared_folder(_names(variants, _deciding_paths(variants, differing)))
    clipped = list(map(_without_middle, names))
    if len(set(clipped)) == len(set(names)):
        names = clipped
    full_names = [label_text(label) for label in labels]
    is_clear = len(set(names)) == len(set(full_names))
    return list(map(printable, names if is_clear else full_names))


def _values_of(label: Sequence[LabelPart]) -> _Values:
    values: _Values = {}
    for position, part in enumerate(label):
        path = (position, part["key"])
        table = _parsed(part["value"]) if part["key"] else None
        values |= dict(_leaves(table, path)) if _holds_table(table) else {path: part["value"]}
    return values


def _parsed(text: str) -> object:
    try:
        return tomli.loads(f"value = {text}")["value"]
    except (ValueError, RecursionError):  # Such as 50ms, which needs no quotes on the command line.
        return text


def _holds_table(value: object) -> bool:
    return isinstance(value, dict) or any(isinstance(child, dict) for _, child in children(value))


def _leaves(value: object, path: KeyPath) -> Iterator[tuple[KeyPath, str]]:
    if not value or not _holds_table(value):
        yield path, toml_text(value)
        return
    for key, child in children(value):
        yield from _leaves(child, (*path, key))


def _count_distinct(variants: Sequence[_Values], paths: Sequence[KeyPath]) -> int:
    return len({tuple(map(values.get, paths)) for values in variants})


def _deciding_paths(variants: Sequence[_Values], paths: Sequence[KeyPath]) -> list[KeyPath]:
    """Return each path that parts two variants which the paths before it do not, or is the first that one has."""
    deciding: list[KeyPath] = []
    for path in paths:
        is_first = any(path in values and values.keys().isdisjoint(deciding) for values in variants)
        if is_first or _count_distinct(variants, [*deciding, path]) > _count_distinct(variants, deciding):
            deciding.append(path)
    return deciding


def _names(variants: Sequence[_Values], paths: Sequence[KeyPath]) -> list[str]:
    paths = sorted(paths, key=lambda path: path[0])
    paths_by_last_key = Counter(map(_last_key, paths))
    keys = {path: _last_key(path) if paths_by_last_key[_last_key(path)] == 1 else _whole_key(path) for path in paths}
    names = []
    for values in variants:
        words = [_word(keys[path], values[path]) for path in paths if path in values]
        names.append(" ".join(words) or f"no {keys[paths[0]]}")
    return names


def _last_key(path: KeyPath) -> str:
    return next(step for step in reversed(path) if isinstance(step, str))


def _whole_key(path: KeyPath) -> str:
    _position, key, *inner = path
    return f"{key}{path_text(('_', *inner)).removeprefix('_')}"  # `key` may have dots, which must not be quoted.


def _word(key: str, value: str) -> str:
    """Return "nodes=3". The name of a pattern needs no key, and only TOML needs quotes."""
    value = value.replace('"', "")
    return value if key in ("", "pattern") else f"{key}={value}"


def _without_middle(name: str) -> str:
    if len(name) <= CLIPPED_NAME_WIDTH:
        return name
    kept = (CLIPPED_NAME_WIDTH - len("...")) // 2
    return f"{name[:kept]}...{name[-kept:]}"


def _without_shared_folder(names: list[str]) -> list[str]:
    """Shorten the names of files that have the same stem, and so are named by their paths."""
    folder, slash, _rest = names[0].partition("/")
    if slash and "=" not in folder and all(name.startswith(folder + slash) for name in names):
        return _without_shared_folder([name.removeprefix(folder + slash) for name in names])
    return names
