"""Applies `--set workload.clients=16` to the parsed file before it is validated.

A value is parsed as TOML if possible: `16`, `true`, `["n1"]`. Otherwise it is a string, so `50ms` needs no quotes.
For a key that takes only a string, `16` and `true` stay as they are written, because a shell would remove their quotes.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Annotated, Any, get_args, get_origin

import tomli

from chaosctl.experiment.table import TableModel
from chaosctl.experiment.toml.diagnostics import diagnostic_without_line
from chaosctl.experiment.toml.fields import fields_by_key
from chaosctl.experiment.toml.parsing import MAX_DEPTH, depth_of
from chaosctl.experiment.toml.positions import KeyPath, path_text
from chaosctl.experiment.toml.type_hints import dict_value_type, list_item_type, union_members
from chaosctl.experiment.values import TomlTable
from chaosctl.support.errors import Diagnostic
from chaosctl.support.lookalikes import lookalike_advice

_PATH_STEP = re.compile(r'(?:^|\.)(?:(?P<bare>[A-Za-z0-9_-]+)|"(?P<quoted>[^"]+)")|\[(?P<index>[0-9]+)\]')
"""One step of a key path: `.key`, `."a key"` or `[0]`."""


def apply_overrides(
    data: TomlTable, overrides: Sequence[str], model: type[TableModel] = TableModel
) -> tuple[dict[KeyPath, str], list[Diagnostic]]:
    """Change `data` in place. Return the override that set each path, and the errors of invalid overrides.

    The `model` of the file tells which keys take a string.
    """
    override_by_path: dict[KeyPath, str] = {}
    errors: list[Diagnostic] = []
    for override in overrides:
        try:
            path, value = _parse_override(override, model)
            _assign(data, path, value)
        except ValueError as error:
            errors.append(diagnostic_without_line(f"--set {override}", str(error)))
        else:
            override_by_path[path] = override
    return override_by_path, errors


def _parse_override(override: str, model: type[TableModel]) -> tuple[KeyPath, object]:
    """Return the path and the value of `KEY=VALUE`. Raises ValueError with a message for the user."""
    key, equals, text = override.partition("=")
    path = parse_path(key.strip())
    if not equals or path is None:
        raise ValueError(f"must look like workload.clients=16 or faults[0].at=5s.{lookalike_advice(key)}")
    value = _parse_value(text.strip())
    if len(path) - 1 + depth_of({key: value}) > MAX_DEPTH:
        raise ValueError(f"has more than {MAX_DEPTH} levels of tables or lists.")
    if not isinstance(value, str | list | dict) and set(_types_at(path, model)) - {None} == {str}:
        return path, text.strip()
    return path, value


def _types_at(path: KeyPath, annotation: Any) -> Iterator[Any]:
    """Yield the types of the plain values that this path may have."""
    for member in union_members(annotation):
        if get_origin(member) is Annotated:
            yield from _types_at(path, get_args(member)[0])
        elif path:
            yield from _types_at(path[1:], _type_below(member, path[0]))
        elif get_origin(member) not in (list, dict):
            yield member


def _type_below(annotation: Any, step: str | int) -> Any:
    """Return the type of one key or item, or None if it is not known."""
    if isinstance(step, int):
        return list_item_type(annotation)
    if isinstance(annotation, type) and issubclass(annotation, TableModel):
        field = fields_by_key(annotation).get(step)
        return field.annotation if field else None
    return dict_value_type(annotation)


def parse_path(text: str) -> KeyPath | None:
    """Parse `faults[0].at` as ("faults", 0, "at"). Return None if the syntax is invalid."""
    parts: list[str | int] = []
    offset = 0
    while offset < len(text):
        match = _PATH_STEP.match(text, offset)
        if match is None:
            return None
        if match["index"]:
            parts.append(int(match["index"]))
        else:
            parts.append(match["bare"] or match["quoted"])
        offset = match.end()
    return tuple(parts) if parts and isinstance(parts[0], str) else None


def _parse_value(text: str) -> object:
    """Return the text as a TOML value if it is exactly one, and otherwise unchanged."""
    try:
        parsed = tomli.loads(f"value = {text}")
    except (ValueError, RecursionError):
        return text
    return parsed["value"] if len(parsed) == 1 else text  # A text with a line break could have set more keys.


def _assign(data: TomlTable, path: KeyPath, value: object) -> None:
    """Set a value, creating missing tables. Raises ValueError with a message for the user."""
    container: Any = data
    for depth, step in enumerate(path):
        if problem := _step_error(container, path, depth):
            raise ValueError(problem)
        if depth == len(path) - 1:
            container[step] = value
        elif isinstance(step, str):
            container = container.setdefault(step, {})
        else:
            container = container[step]


def _step_error(container: object, path: KeyPath, depth: int) -> str | None:
    """Return why `container` cannot have the key or index `path[depth]`, or None if it can."""
    step = path[depth]
    parent = path_text(path[:depth])
    if isinstance(step, int):
        if not isinstance(container, list):
            return f"{parent} is not a list, so it has no [{step}]."
        if step >= len(container):
            return f"{parent} has {len(container)} entries, so [{step}] does not exist. The first one is [0]."
        return None
    if isinstance(container, dict):
        return None

    # For a list, suggest the path with an index. Both `faults.at` and `faults.0.at` get the advice `faults[0].at`.
    problem = f"{parent} is not a table, so it has no key {step}."
    rest_start = depth + 1 if step.isdecimal() else depth
    rest = path_text(path[rest_start:])
    if isinstance(container, list) and rest:
        problem += f" Choose an entry, such as {parent}[0].{rest}."
    return problem
