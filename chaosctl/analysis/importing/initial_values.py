"""The values that the objects of an imported history had before its first operation.

The user states them with --initial. Otherwise the reads may reveal them. A history of transactions is checked with
what its reads reveal. Any other history starts empty, and what its reads reveal is only a suggestion after a failure.
"""

import json
from collections import defaultdict
from collections.abc import Hashable
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.linearizability.models import Counter, KeyValue, Model, Queue, Register
from chaosctl.analysis.facts.data.micro_ops import MICRO_OP_LENGTH, READS
from chaosctl.analysis.facts.data.values import hashable
from chaosctl.analysis.importing.data_types import DATA_TYPES
from chaosctl.analysis.importing.formats import TOO_DEEP_MESSAGE, is_too_deep
from chaosctl.analysis.importing.keys import QUERIES
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.support.errors import BadInput
from chaosctl.support.lookalikes import lookalike_advice, without_strings
from chaosctl.support.text import abbreviate
from chaosctl.support.units import END_OF_TIME


def with_initial_values(info: RunInfo, initial_json: str, data_type: str, *, is_keyed: bool) -> RunInfo:
    """Return the recording's info with the values of --initial. Raises BadInput if they do not fit the history."""
    try:
        initial = json.loads(initial_json)
    except (ValueError, RecursionError) as error:
        advice = lookalike_advice(without_strings(initial_json))
        raise BadInput(f"--initial: invalid JSON: {error}.{advice}") from error
    if is_too_deep(initial_json, initial):
        raise BadInput(f"--initial: {TOO_DEEP_MESSAGE}")

    has_many_objects = is_keyed or DATA_TYPES[data_type].is_transactional or data_type == "bank"
    is_by_key = has_many_objects and isinstance(initial, dict) and bool(initial)
    values = initial.values() if is_by_key else [initial]
    for value in values:
        if not DATA_TYPES[data_type].accepts_initial(value):
            raise BadInput(f"--initial: {value_text(value)} is not a valid initial value for model {data_type}.")

    if is_by_key:
        return msgspec.structs.replace(info, initial_by_key=initial)
    return msgspec.structs.replace(info, initial=initial)


def require_known_keys(initial_by_key: dict[str, Any], calls: list[Call], data_type: str) -> None:
    """Raise BadInput if --initial names a key that no call uses, because the object may be meant as one value."""
    if not initial_by_key or data_type == "bank":  # An account without transfers still counts for the total.
        return
    keys = [key for call in calls for key in _keys_of(call)]
    names = dict.fromkeys(str(hashable(key)) for key in keys)
    known = {*names, *map(str, keys)}
    unknown = [name for name in initial_by_key if name not in known]
    if not unknown:
        return
    problem = f"an object gives the values by key, but the history has no key {value_text(unknown[0])}"
    advice = f"Name only its keys: {abbreviate([value_text(name) for name in names])}."
    if names and DATA_TYPES[data_type].accepts_initial(initial_by_key):
        example = value_text({next(iter(names)): initial_by_key})
        advice += f" If the object is itself the value, give it for each key, as in {example}."
    raise BadInput(f"--initial: {problem}. {advice}")


def _keys_of(call: Call) -> list[Any]:
    """Return the keys that a call uses, in a history that has keys."""
    content = call.invoked.value or call.last.value
    if not isinstance(content, list):
        return []
    if call.invoked.f == "txn":
        return [part[1] for part in content if isinstance(part, list) and len(part) == MICRO_OP_LENGTH]
    return content[:1]


# Transactions.


class _Read(NamedTuple):
    invoked_row: int
    value: object


@dataclass
class _KeyHistory:
    """The reads and writes of one key."""

    written: set[Hashable] = field(default_factory=set)
    first_acknowledged_row: int = END_OF_TIME
    """The position in the history of the first acknowledgement of a write. END_OF_TIME is above every position."""
    reads: list[_Read] = field(default_factory=list)


def unwritten_values(transactions: list[Call]) -> dict[str, Any]:
    """Return the initial values that the reads reveal, by `str(key)`.

    The database may have been filled before the test. A value that was read but never written is normally a violation.
    It counts as initial only if it is the key's only such value, and all of its reads began before the first write of
    the key was acknowledged.

        read 7, write 1, read 1    the initial value is 7
        write 1, read 7            no initial value: the read of 7 remains a violation
    """
    histories: dict[str, _KeyHistory] = defaultdict(_KeyHistory)
    for call in transactions:
        micro_ops = call.result if call.outcome == "ok" else call.invoked.value
        for micro_op in micro_ops or ():
            if not isinstance(micro_op, list) or len(micro_op) != MICRO_OP_LENGTH:
                return {}  # Infer nothing. The check that reads this history later reports the malformed transaction.
            f, key, value = micro_op
            history = histories[str(key)]
            if f not in READS:
                # Even a write that was not acknowledged may be the source of a value, which is then not initial.
                history.written.add(hashable(value))
                if call.outcome == "ok":
                    history.first_acknowledged_row = min(history.first_acknowledged_row, call.last.index)
            elif call.outcome == "ok":
                history.reads.append(_Read(call.invoked.index, value))

    initial = {name: _initial_value(history) for name, history in histories.items()}
    return {name: value for name, value in initial.items() if value is not None}


def _initial_value(history: _KeyHistory) -> object:
    """Return the key's initial value, or None if it cannot be inferred.

    A write replaces a register's value, so an initial value can be read only before the first write. An append leaves
    the older elements in a list, so that test does not work for lists, and a list never counts as initial.
    """
    unexplained = [read for read in history.reads if hashable(read.value) not in history.written]
    if len({hashable(read.value) for read in unexplained}) != 1:
        return None
    if any(read.invoked_row > history.first_acknowledged_row for read in unexplained):
        return None
    value = unexplained[-1].value
    return None if isinstance(value, list) else value


# Suggestions for single objects.


def first_shown_value(recording: Recording, model: Model) -> Any:
    """Return the initial value that the history of one object without keys suggests, or None if it needs none.

    That is what the earliest responses show, and no update can have caused.
    """
    calls = calls_of(recording)
    updates = [call for call in calls if call.verb not in QUERIES and call.outcome != "fail"]
    if isinstance(model, Register | KeyValue | Counter):
        value = _value_before_updates(calls, updates)
    else:
        value = _elements_never_added(calls, updates, model)
    is_default = value == recording.info.initial or model.starting_with(value).initial == model.initial
    return None if is_default else value


def _elements_never_added(calls: list[Call], updates: list[Call], model: Model) -> list[Any]:
    """Return the elements that no client added, of the first read of a set or a log, or from the front of a queue."""
    results = [call.result for call in calls if call.verb in QUERIES and call.result is not None]
    added = {hashable(call.invoked.value) for call in updates if call.verb != "remove"}
    if isinstance(model, Queue):
        return list(takewhile(lambda element: hashable(element) not in added, results))
    first_read = results[0] if results else []
    return [element for element in first_read if hashable(element) not in added]


def _value_before_updates(calls: list[Call], updates: list[Call]) -> Any:
    """Return the first value that a client saw before any update that can lead to it had begun.

    The request must precede the first acknowledgement of an update, because the initial value is gone after that.
    """
    first_acknowledged_row = min((call.last.index for call in updates if call.outcome == "ok"), default=END_OF_TIME)
    for call in calls:
        if call.invoked.index > first_acknowledged_row:
            break
        if call.outcome != "ok" or call.verb not in (*QUERIES, "cas"):
            continue
        seen = call.invoked.value[0] if call.verb == "cas" else call.result
        begun = [update for update in updates if update.invoked.index < call.last.index and update is not call]
        if not any(_may_lead_to(update, seen) for update in begun):
            return seen
    return None


def _may_lead_to(update: Call, value: object) -> bool:
    if update.verb not in ("write", "put", "cas"):
        return True  # The result of an add or an append depends on what was there.
    written = update.invoked.value[1] if update.verb == "cas" else update.invoked.value
    return bool(hashable(written) == hashable(value))
