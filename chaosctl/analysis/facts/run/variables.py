"""Rebuilds the variables of the nodes from the edits that they have recorded (node/variables.py), and words both.

All invariants read the same values, and the next edit builds on them. So they are lists and dicts that refuse to be
changed. Tuples would be simpler, but `node.log == []` would then be false without a warning.
"""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Any, NoReturn

import msgspec

from chaosctl.node.variables import VARIABLES_CHANGED, Edit, VariablesChanged
from chaosctl.recording.records import EventRow
from chaosctl.support.errors import BadInput
from chaosctl.support.text import plural, printable, printable_json

MAX_VALUE_CHARS = 32
MAX_SHOWN_EDITS = 4
MAX_SHOWN_ITEMS = 8


def _refuse(*_arguments: object, **_keywords: object) -> NoReturn:
    raise TypeError("an invariant must not change variables. Make a copy, as with sorted(...) or list(...)")


class _List(list[Any]):
    append = extend = insert = remove = pop = clear = sort = reverse = _refuse
    __setitem__ = __delitem__ = __iadd__ = __imul__ = _refuse

    def __hash__(self) -> int:  # type: ignore[override]  # A role's tuple, such as a ballot, may be put into a set.
        return hash(tuple(self))

    def __reduce__(self) -> tuple[object, ...]:
        return list, (list(self),)  # So `copy` returns an ordinary list.


class _Dict(dict[str, Any]):
    update = setdefault = pop = popitem = clear = __setitem__ = __delitem__ = __ior__ = _refuse

    def __reduce__(self) -> tuple[object, ...]:
        return dict, (dict(self),)


def frozen(value: Any) -> Any:
    """Return a copy of a JSON value that only `follow` can change."""
    if isinstance(value, list):
        return _List(map(frozen, value))
    if isinstance(value, dict):
        return _Dict({key: frozen(item) for key, item in value.items()})
    return value


class Variables:
    """The variables of one node, as attributes. `vars` returns them as a dict."""

    def __init__(self, values: Mapping[str, Any]) -> None:
        object.__setattr__(self, "__dict__", frozen(values))

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f'a node has no variable "{name}". It shows: {", ".join(vars(self)) or "none"}')

    __setattr__ = __delattr__ = _refuse


def change_in(row: EventRow) -> VariablesChanged | None:
    """Return what a row says about the variables of its node, if it is such a row. Raises BadInput if it is damaged."""
    if row.event != VARIABLES_CHANGED or row.role:  # An event that a role emits under this name has that role.
        return None
    try:
        return msgspec.convert(row.fields, VariablesChanged)
    except msgspec.ValidationError as error:
        raise _damaged(row) from error


def follow(nodes: dict[str, Variables], row: EventRow, change: VariablesChanged) -> None:
    """Apply the change in a row to the variables of its node. Raises BadInput if it does not fit them."""
    if change.is_first:
        nodes[row.node] = Variables({})
    try:
        for edit in change.edits:
            _apply(vars(nodes[row.node]), edit)
    except (LookupError, TypeError, ValueError) as error:
        raise _damaged(row) from error


def _apply(holder: Any, edit: Edit) -> None:
    *way, key = edit.path
    for step in way:
        holder = holder[step]
    plain: Any = list if isinstance(holder, list) else dict  # Its methods do not refuse.
    if edit.replaces_items:
        start = len(holder[key]) if edit.start is None else edit.start
        list.__setitem__(holder[key], slice(start, start + edit.removed), frozen(edit.value))
    elif edit.is_deleted:
        plain.__delitem__(holder, key)
    else:
        is_out_of_order = bool(way) and plain is dict and key not in holder and str(key) < next(reversed(holder), "")
        plain.__setitem__(holder, key, frozen(edit.value))
        if is_out_of_order:  # An invariant must see the same dict, however it came about.
            items = sorted(holder.items())
            plain.clear(holder)
            plain.update(holder, items)


def _damaged(row: EventRow) -> BadInput:
    return BadInput(printable(f"The recorded variables of {row.node} are corrupt at event {row.id}."))


# Words.


def change_words(change: VariablesChanged) -> str:
    """Return printable words such as "log is truncated from 3 items to 1, view = 2"; "" if there is nothing to say."""
    if change.too_large:
        return printable(f"{change.too_large} is too large to record")
    edits = sorted(change.edits, key=lambda edit: not edit.removed)  # A loss must not be among those left out.
    clauses = [_edit_words(edit) for edit in edits[:MAX_SHOWN_EDITS]]
    clauses += [f"and {len(edits) - len(clauses)} more"] if edits[len(clauses) :] else []
    return printable(("starts with " if change.is_first and clauses else "") + ", ".join(clauses))


def value_words(value: Any) -> str:
    """Return a value as short JSON. Of a long list or dict, return its size and its end, where a log changes."""
    if not isinstance(value, list | dict):
        return printable_json(value, MAX_VALUE_CHARS)
    newest: Iterator[str] = (
        map(value_words, reversed(value))
        if isinstance(value, list)
        else (f"{printable(key, MAX_VALUE_CHARS)}: {value_words(value[key])}" for key in reversed(value))
    )
    shown: list[str] = []
    for words in islice(newest, MAX_SHOWN_ITEMS):
        if shown and len(", ".join([words, *shown])) > MAX_VALUE_CHARS:
            break
        shown.insert(0, words)
    hidden = [f"{len(value) - len(shown)} more"] if len(shown) < len(value) else []
    opening, closing = "[]" if isinstance(value, list) else "{}"
    return opening + ", ".join([*hidden, *shown]) + closing


def _edit_words(edit: Edit) -> str:
    place = "".join(f"[{key}]" if depth else str(key) for depth, key in enumerate(edit.path))
    if edit.is_deleted:
        return f"{place} is deleted"
    if not edit.replaces_items or not isinstance(edit.value, list):
        return f"{place} = {value_words(edit.value)}"
    if edit.start == 0 and edit.is_at_end and edit.removed and edit.value:
        return f"{place} = {value_words(edit.value)}"
    clauses = []
    if edit.removed and edit.is_at_end:
        length = (edit.start or 0) + edit.removed
        clauses.append(f"is truncated from {length} {plural(length, 'item')} to {edit.start}")
    elif edit.removed:
        clauses.append(f"loses {edit.removed} {plural(edit.removed, 'item')} at [{edit.start}]")
    if edit.value:
        clauses.append(
            f"gains {value_words(edit.value[0])}" if len(edit.value) == 1 else f"gains {len(edit.value)} items"
        )
    return f"{place} {' and '.join(clauses)}"
