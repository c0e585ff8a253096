"""Inspects the type annotations of keys and options, and describes them in the terms of a TOML file.

The messages of pydantic and msgspec speak of Python types. Ours say `must be a whole number from 1, not "x"`.

An *annotation* is a type as a runtime value, such as `list[int] | None`. Python has no static type for these, hence
`Any`. *Constraints* are the metadata of a field, such as `Ge(1)`.
"""

import types
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from chaosctl.experiment.suggestions import nearest, suggestion
from chaosctl.experiment.values import parse_duration, parse_range, toml_value

_SINGULAR = {int: "a whole number", float: "a number", str: "text in quotes", bool: "true or false", dict: "a table"}

_PLURAL = {int: "whole numbers", float: "numbers", str: "texts in quotes", bool: "true or false", dict: "tables"}


def members(annotation: Any) -> list[Any]:
    """Return the members of a union except None. Any other type is its own only member."""
    if get_origin(annotation) not in (Union, types.UnionType):
        return [annotation]
    arguments = [argument for argument in get_args(annotation) if argument is not types.NoneType]
    return [member for argument in arguments for member in members(argument)]


def describe(annotation: Any, constraints: Sequence[object] = ()) -> str:
    """Describe the valid values of a type, such as "a whole number from 1"."""
    alternatives = dict.fromkeys(_describe_member(member) for member in members(annotation))
    return " or ".join(alternatives) + _describe_bounds(constraints)


def wrong_type(annotation: Any, constraints: Sequence[object], value: object) -> str:
    """Return the message for a value of the wrong type. For a Literal, suggest the closest choice."""
    sentence = f"must be {describe(annotation, constraints)}, not {toml_value(value)}."
    choices = _literal_strings(annotation)
    if isinstance(value, str) and nearest(value, choices) is not None:
        return sentence + suggestion(value, choices)
    return sentence


def explain(error: Mapping[str, Any], annotation: Any, constraints: Sequence[object]) -> str:
    """Translate one entry of pydantic's `ValidationError.errors()` into our message."""
    if error["type"] == "value_error":
        return str(error["ctx"]["error"])
    if error["type"] == "too_short":
        return f"must have at least {_entries(error['ctx']['min_length'])}."
    if error["type"] == "too_long":
        return f"must have at most {_entries(error['ctx']['max_length'])}."
    if error["type"] == "string_pattern_mismatch":
        return f"must look like {error['ctx']['pattern']}, not {toml_value(error['input'])}."
    return wrong_type(annotation, constraints, error["input"])


def element(annotation: Any, step: str | int) -> Any:
    """Return the item type of a list if `step` is an index, or the value type of a dict if it is a key, or None."""
    for member in members(annotation):
        arguments = get_args(member)
        if get_origin(member) is Annotated:
            return element(arguments[0], step)
        if get_origin(member) in {list, tuple} and isinstance(step, int) and arguments:
            return arguments[0]
        if get_origin(member) is dict and isinstance(step, str):
            return arguments[1]
    return None


def is_duration(annotation: Any) -> bool:
    """Return whether the file writes values of this type with a unit of time."""
    return get_origin(annotation) is Annotated and any(map(_marks_duration, annotation.__metadata__))


def _literal_strings(annotation: Any) -> list[str]:
    """Return the strings that a Literal allows, also within a union."""
    strings = []
    for member in members(annotation):
        if get_origin(member) is Literal:
            strings += [choice for choice in get_args(member) if isinstance(choice, str)]
    return strings


def _marks_duration(metadata: object) -> bool:
    """Recognize the pydantic validator of a table's duration, and the `msgspec.Meta` of an option's."""
    validator = getattr(metadata, "func", None)
    extra = getattr(metadata, "extra", None) or {}
    return validator in {parse_duration, parse_range} or bool(extra.get("unit"))


def _describe_member(member: Any) -> str:
    if is_duration(member):
        return 'a duration such as "5s"'
    origin = get_origin(member)
    if origin is Annotated:
        return _describe_member(get_args(member)[0]) + _describe_bounds(member.__metadata__)
    if origin is Literal:
        choices = [toml_value(choice) for choice in get_args(member)]
        return choices[0] if len(choices) == 1 else f"one of {', '.join(choices)}"
    if origin in {list, tuple}:
        items = [_PLURAL.get(argument, "") for argument in members(get_args(member)[0])]
        return f"a list of {' or '.join(items)}" if all(items) else "a list"
    return _SINGULAR.get(origin or member, "a table")


def _describe_bounds(constraints: Sequence[object]) -> str:
    """Describe the numeric bounds in annotated-types or msgspec metadata, such as " from 0 to 1"."""
    text = ""
    for name, preposition in (("ge", "from"), ("gt", "above"), ("le", "to"), ("lt", "below")):
        if (bound := _bound(constraints, name)) is not None:
            text += f" {preposition} {bound}"
    return text


def _bound(constraints: Sequence[object], name: str) -> float | None:
    for constraint in constraints:
        bound: float | None = getattr(constraint, name, None)
        if bound is not None:
            return bound
    return None


def _entries(count: int) -> str:
    return "1 entry" if count == 1 else f"{count} entries"
