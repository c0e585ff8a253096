"""How a file names the nodes of a fault, in `target`, `from`, `to` and `groups`. faults/targets.py resolves the names.

"n1"                                 a node, a role, a service, or a keyword such as "leader"
{ random = "worker" }                one random node of a role or a service, like `mode: one` in Chaos Mesh
{ random = ["n1", "n2"] }            one random node of a list
["leader", { random = "worker" }]    all of these
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from pydantic import PlainSerializer, PlainValidator, WithJsonSchema

from chaosctl.experiment.suggestions import nearest_name
from chaosctl.experiment.values import short_toml_text


@dataclass(frozen=True)
class RandomOf:
    """One of the nodes that these names stand for, drawn each time that the fault starts."""

    names: tuple[str, ...]


TargetEntry = str | RandomOf

Target = TargetEntry | Sequence[TargetEntry]
"""One entry, or a list of them."""


def target_entries(target: Target | None) -> list[TargetEntry]:
    """Return a target as a list."""
    if target is None:
        return []
    return [target] if isinstance(target, TargetEntry) else list(target)


def target_names(target: Target | None) -> list[str]:
    """Return all names and keywords in a target, including those from which it draws."""
    names: list[str] = []
    for entry in target_entries(target):
        names += entry.names if isinstance(entry, RandomOf) else [entry]
    return names


def _parse_entry(value: object) -> TargetEntry:
    if isinstance(value, TargetEntry):
        return value
    expected = f'must be a name in quotes or a table such as {{ random = "worker" }}, not {short_toml_text(value)}.'
    if not isinstance(value, dict) or len(value) != 1:
        raise ValueError(expected)
    [(key, choices)] = value.items()
    if key != "random":
        raise ValueError(expected + (' Did you mean "random"?' if nearest_name(key, ["random"]) else ""))
    names = choices if isinstance(choices, list) else [choices]
    if not names or not all(isinstance(name, str) for name in names):
        raise ValueError(f"`random` needs a role, a service or a list of names, not {short_toml_text(choices)}.")
    return RandomOf(tuple(names))


def _parse_target(value: object) -> Target:
    return [_parse_entry(item) for item in value] if isinstance(value, list) else _parse_entry(value)


def _toml_value(target: Target) -> object:
    if isinstance(target, RandomOf):
        return {"random": target.names[0] if len(target.names) == 1 else list(target.names)}
    return target if isinstance(target, str) else [_toml_value(entry) for entry in target]


_NAME_SCHEMA = {"type": "string"}
_RANDOM_SCHEMA = {
    "type": "object",
    "properties": {"random": {"anyOf": [_NAME_SCHEMA, {"type": "array", "items": _NAME_SCHEMA, "minItems": 1}]}},
    "required": ["random"],
    "additionalProperties": False,
}
_ENTRY_SCHEMA = {"anyOf": [_NAME_SCHEMA, _RANDOM_SCHEMA]}

EntryField = Annotated[
    TargetEntry, PlainValidator(_parse_entry), PlainSerializer(_toml_value), WithJsonSchema(_ENTRY_SCHEMA)
]
"""A field that holds one entry, such as a member of a group."""

TargetField = Annotated[
    TargetEntry | list[TargetEntry],
    PlainValidator(_parse_target),
    PlainSerializer(_toml_value),
    WithJsonSchema({"anyOf": [_NAME_SCHEMA, _RANDOM_SCHEMA, {"type": "array", "items": _ENTRY_SCHEMA}]}),
]
"""A field that holds a whole target."""
