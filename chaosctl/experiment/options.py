"""Validates `[system.options]` and `[workload.options]` against the struct that a pattern or workload declares.

The structs use msgspec, so that node processes need not import pydantic. msgspec stops at the first error, so options
are checked one by one. Durations such as "50ms" are converted to seconds.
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
from chaosctl.experiment.values import TomlTable, children, parse_duration


def check_options(struct: type[Any], options: TomlTable, path: KeyPath, diagnostics: Diagnostics) -> TomlTable:
    """Return the valid options with durations in seconds, and report the others."""
    annotations = get_type_hints(struct, include_extras=True)
    annotations = {name: annotations[name] for name in struct.__struct_fields__}
    valid = {}
    for key, value in options.items():
        option_path = (*path, key)
        errors_before = len(diagnostics)
        name: str | None = key
        if key not in annotations:
            diagnostics.add(option_path, unknown("option", key, sorted(annotations)), at_key=True)
            name = nearest(key, annotations)  # Check the value too, as that of the option that was meant.
        if name is None:
            continue
        converted = _convert(annotations[name], value, option_path, diagnostics)
        if len(diagnostics) == errors_before:
            valid[key] = converted
    _check_struct(struct, valid, path, diagnostics)
    return valid


@cache  # Called for each of the thousands of runs in a search.
def durations(struct: type[Any]) -> frozenset[str]:
    """Return the names of the struct's options that are durations, or lists of them."""
    annotations = get_type_hints(struct, include_extras=True)
    return frozenset(name for name, annotation in annotations.items() if _holds_duration(annotation))


def reject_dates(value: object, path: KeyPath, diagnostics: Diagnostics) -> None:
    """Report TOML dates and times anywhere in a value, because JSON messages cannot carry them."""
    if isinstance(value, dt.date | dt.time):
        diagnostics.add(path, f'must not be a date or time. Write it in quotes: "{value}".')
    for key, item in children(value):
        reject_dates(item, (*path, key), diagnostics)


def _convert(annotation: Any, value: object, path: KeyPath, diagnostics: Diagnostics) -> object:
    """Return the value with durations in seconds, and report its errors."""
    written = value
    if all(is_duration(member) for member in members(annotation)):
        try:
            value = parse_duration(value)
        except ValueError as error:
            diagnostics.add(path, str(error))
            return value

    # Convert the items of a list or table one by one, so that each error points to its item.
    for member in members(annotation):
        item_type = element(member, 0 if isinstance(value, list) else "")
        if item_type is not None and isinstance(value, list):
            return [_convert(item_type, item, (*path, number), diagnostics) for number, item in enumerate(value)]
        if item_type is not None and isinstance(value, dict):
            return {key: _convert(item_type, item, (*path, key), diagnostics) for key, item in value.items()}

    try:
        msgspec.convert(value, annotation)
    except msgspec.ValidationError:
        is_zero = value != written  # Only durations were converted, and one that parses can only fail by being 0.
        diagnostics.add(path, "must be more than 0." if is_zero else wrong_type(annotation, (), value))
    else:
        if isinstance(value, int | float) and value < 0:
            diagnostics.add(path, f"must not be negative, and is {value}.")
    return value


def _check_struct(struct: type[Any], valid: TomlTable, path: KeyPath, diagnostics: Diagnostics) -> None:
    """Report missing options. If all options are valid, also report errors from the struct's `__post_init__`."""
    required = [field.name for field in msgspec.structs.fields(struct) if field.required]
    for name in required:
        if name not in valid and not diagnostics.has_error_at(*path, name):
            diagnostics.add((*path, name), "is missing.", at_key=True)
    if diagnostics.has_error_at(*path):
        return
    try:
        msgspec.convert(valid, struct)
    except msgspec.ValidationError as error:
        diagnostics.add(path, re.sub(r" - at `\$.*`$", "", str(error)), at_key=True)


def _holds_duration(annotation: Any) -> bool:
    """Return whether the type, or a member of its union, is a duration or a list of durations."""
    return any(is_duration(member) or is_duration(element(member, 0)) for member in members(annotation))
