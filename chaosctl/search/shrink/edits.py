"""Changes to the timeline of an experiment. Each function returns a copy, which may be invalid or no longer fail.

An *entry* is a fault or a step of the script. All times are in seconds.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from math import ceil, floor
from typing import Any, TypeVar

from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.model import Experiment, ScriptStep
from chaosctl.experiment.table import TableModel
from chaosctl.experiment.values import Range
from chaosctl.search.shrink.reduction import SCRIPT_PATH, value_at, with_value

Entry = TypeVar("Entry", FaultTable, ScriptStep)

NS_DIGITS = 9

REMOVED_NODE = object()


def start_of(entry: FaultTable | ScriptStep) -> float:
    """Return the earliest time at which an entry begins, or begins to wait for its trigger."""
    if isinstance(entry.at, Range):
        return entry.at.low
    return entry.at or 0.0


def start_times(experiment: Experiment) -> list[float]:
    """Return 0 and the distinct times at which entries begin, in order."""
    return sorted({0.0, *map(start_of, experiment.faults), *map(start_of, experiment.workload.script)})


def with_faults(experiment: Experiment, faults: Sequence[FaultTable]) -> Experiment:
    return experiment.model_copy(update={"faults": list(faults)})


def with_script(experiment: Experiment, steps: Sequence[ScriptStep]) -> Experiment:
    assert steps, "an empty script would mean a generated load"
    return with_value(experiment, SCRIPT_PATH, list(steps))


def with_seed_offset(experiment: Experiment, offset: int) -> Experiment:
    return experiment.model_copy(update={"seed": ((experiment.seed or 0) + offset) % 2**63})


def without_each_fault(experiment: Experiment) -> Iterator[Experiment]:
    faults = experiment.faults
    for index in range(len(faults)):
        yield with_faults(experiment, faults[:index] + faults[index + 1 :])


def with_first_occurrences(experiment: Experiment) -> Experiment:
    """Return the experiment in which each fault takes the first message or point that it selects, and not the `nth`."""
    for number, key in product(range(len(experiment.faults)), ("when", "match")):
        if value_at(experiment, ("faults", number, key, "nth")):
            experiment = with_value(experiment, ("faults", number, key, "nth"), 1)
    return experiment


def with_only_nodes(experiment: Experiment, nodes: Sequence[str], kept: Sequence[str]) -> Experiment:
    """Return the experiment with only the `kept` of its `nodes`, which take the first names.

    The other nodes leave each list, such as a side of a partition. An entry that needs one of them is removed.
    """
    names = dict.fromkeys(nodes, REMOVED_NODE) | dict(zip(kept, nodes, strict=False))

    def remaining(entries: Sequence[Entry]) -> list[Entry]:
        renamed = [_renamed(entry, names) for entry in entries]
        return [entry for entry in renamed if entry is not REMOVED_NODE]

    smaller = with_value(experiment, ("system", "nodes"), len(kept))
    if script := experiment.workload.script:
        smaller = with_script(smaller, remaining(script) or [script[0].model_copy(update={"node": nodes[0]})])
    return with_faults(smaller, remaining(experiment.faults))


def _renamed(value: Any, names: Mapping[str, object]) -> Any:
    """Return a value with the new names of its nodes, or REMOVED_NODE if it makes no sense without a removed one."""
    if isinstance(value, str):
        return names.get(value, value)
    if isinstance(value, list) and value:
        items = [_renamed(item, names) for item in value]
        return [item for item in items if item is not REMOVED_NODE] or REMOVED_NODE
    if isinstance(value, TableModel):
        changed = {key: renamed for key, item in value if (renamed := _renamed(item, names)) != item}
        return REMOVED_NODE if REMOVED_NODE in changed.values() else value.model_copy(update=changed)
    return value


def ended_after(experiment: Experiment, time_s: float) -> Experiment:
    """Return the experiment up to just after this time. Everything before the new end happens as it did."""
    end_s = min(experiment.duration, round(time_s + 0.002, 3))
    shorter = experiment.model_copy(update={"duration": end_s})
    if script := experiment.workload.script:
        shorter = with_script(shorter, [step for step in script if start_of(step) < end_s] or script[:1])
    return with_faults(shorter, [fault for fault in experiment.faults if start_of(fault) < end_s])


def moved(experiment: Experiment, from_s: float, to_s: float, *, is_alone: bool = False) -> Experiment:
    """Return the experiment with the entries of `from_s` at `to_s`.

    All later entries, and the end of the run, move with them, unless the move `is_alone`.
    """

    def move(entry: Entry) -> Entry:
        if start_of(entry) < from_s or (is_alone and start_of(entry) > from_s):
            return entry
        return starting_at(entry, start_of(entry) + to_s - from_s)

    duration_s = experiment.duration if is_alone else round(experiment.duration + to_s - from_s, NS_DIGITS)
    changed = experiment.model_copy(update={"duration": duration_s})
    if script := experiment.workload.script:
        changed = with_script(changed, [move(step) for step in script])
    return with_faults(changed, [move(fault) for fault in experiment.faults])


def starting_at(entry: Entry, time_s: float) -> Entry:
    time_s = round(time_s, NS_DIGITS)
    return entry.model_copy(update={"at": time_s if isinstance(entry, ScriptStep) else Range(time_s, time_s)})


def lasting(fault: FaultTable, length_s: float) -> FaultTable:
    key = "restart_after" if fault.ends_after() else "duration"
    return fault.model_copy(update={key: Range(length_s, length_s)})


def rounder_times(time_s: float) -> Iterator[float]:
    """Yield the neighbours of a time that have fewer digits, the roundest first.

    None is 0, because a fault of no length, or two entries at the start, would hide the order of events.
    """
    for digits in range(1, NS_DIGITS):
        if round(time_s, digits) == time_s:
            return
        scale = 10**digits
        neighbours = (floor(time_s * scale) / scale, ceil(time_s * scale) / scale)
        yield from sorted(filter(None, neighbours), key=lambda neighbour: abs(neighbour - time_s))
