"""What the names in one experiment may refer to: nodes, clients, roles, the leader, messages, operations, checks.

Where the file is already wrong about one of these (`nodes = "three"`), names of that sort are not judged: the user
would be told twice.
"""

import datetime as dt
import re
from functools import cache
from typing import Any, get_type_hints

import msgspec

from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.suggestions import nearest, unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.experiment.type_hints import element, is_duration, members, wrong_type
from chaosctl.experiment.values import parse_duration


def check_options(
    struct: type[Any], options: dict[str, Any], path: KeyPath, diagnostics: Diagnostics
) -> dict[str, Any]:
    """Return the options with durations in seconds; every wrong one is noted and left out."""
    kinds = get_type_hints(struct, include_extras=True)
    kinds = {name: kinds[name] for name in struct.__struct_fields__}
    right = {}
    for key, value in options.items():
        place = (*path, key)
        found = len(diagnostics)
        if key not in kinds:
            diagnostics.add(place, unknown("option", key, sorted(kinds)), at_key=True)
        name = key if key in kinds else nearest(key, kinds)
        if name is None:
            continue
        seconds = _convert(kinds[name], value, place, diagnostics)
        if len(diagnostics) == found:
            right[key] = seconds
    _check_whole(struct, right, path, diagnostics)
    return right


@cache  # Each simulated run asks, and a search has thousands.
def durations(struct: type[Any]) -> frozenset[str]:
    """Return the names of the struct's options that are durations, or lists of them."""
    kinds = get_type_hints(struct, include_extras=True)
    return frozenset(name for name, kind in kinds.items() if _holds_duration(kind))


def refuse_dates(value: Any, path: KeyPath, diagnostics: Diagnostics) -> None:
    """Note TOML's dates and times inside a value of any type: no message can carry one."""
    if isinstance(value, dt.date | dt.time):
        diagnostics.add(path, f'must not be a date or time. Write it in quotes: "{value}".')
    elif isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            refuse_dates(each, (*path, key), diagnostics)


def _convert(kind: Any, value: Any, path: KeyPath, diagnostics: Diagnostics) -> Any:
    """Return the value with durations in seconds, noting what is wrong in it."""
    written = value
    if all(is_duration(member) for member in members(kind)):
        try:
            value = parse_duration(value)
        except ValueError as error:
            diagnostics.add(path, str(error))
            return value
    for member in members(kind):
        inside = element(member, 0 if isinstance(value, list) else "")
        if inside is not None and isinstance(value, list):
            return [_convert(inside, each, (*path, number), diagnostics) for number, each in enumerate(value)]
        if inside is not None and isinstance(value, dict):
            return {key: _convert(inside, each, (*path, key), diagnostics) for key, each in value.items()}
    try:
        msgspec.convert(value, kind)
    except msgspec.ValidationError:
        is_zero = value != written
        diagnostics.add(path, "must be more than 0." if is_zero else wrong_type(kind, (), value))
    else:
        if isinstance(value, int | float) and value < 0:
            diagnostics.add(path, f"must not be negative, and is {value}.")
    return value


def _check_whole(struct: type[Any], right: dict[str, Any], path: KeyPath, diagnostics: Diagnostics) -> None:
    """Note options that are missing, and what the struct itself refuses (its __post_init__) where all else is right."""
    required = [field.name for field in msgspec.structs.fields(struct) if field.required]
    for name in required:
        if name not in right and not diagnostics.touches(*path, name):
            diagnostics.add((*path, name), "is missing.", at_key=True)
    if diagnostics.touches(*path):
        return
    try:
        msgspec.convert(right, struct)
    except msgspec.ValidationError as error:
        diagnostics.add(path, re.sub(r" - at `\$.*`$", "", str(error)), at_key=True)


def _holds_duration(kind: Any) -> bool:
    inside = [element(member, 0) for member in members(kind)]
    return is_duration(kind) or any(is_duration(each) for each in (*members(kind), *inside) if each is not None)
