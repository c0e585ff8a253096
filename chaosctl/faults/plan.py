"""Chooses the times of all faults before the run starts, so that they depend on the seed and not on the system.

A *window* is the period in which one repetition of a fault is due. For example, `at = "1s"`, `every = "3s"` and
`duration = "500ms"` give windows from 1 s to 1.5 s, from 4 s to 4.5 s, and so on until the workload ends.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

import msgspec

from chaosctl.experiment.fault_validation import MAX_OCCURRENCES
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.values import Range
from chaosctl.faults.fault import Fault
from chaosctl.faults.triggers import Trigger
from chaosctl.network.labelled import Hold


def plan(faults: Sequence[Fault], random: Random, load_ns: int) -> list[PlannedFault]:
    """Return the faults with their windows, in the given order. `load_ns` is the duration of the workload."""
    return [_plan(fault, name, random, load_ns) for fault, name in zip(faults, fault_names(faults), strict=True)]


def fault_names(faults: Sequence[FaultTable]) -> list[str]:
    """Return the name of each fault. Unnamed ones are named after their kind: "crash", "crash-2" and so on."""
    explicit = {fault.name for fault in faults}
    names: list[str] = []
    for fault in faults:
        name = fault.name or fault.kind
        number = 1
        while fault.name is None and (name in names or name in explicit):
            number += 1
            name = f"{fault.kind}-{number}"
        names.append(name)
    return names


class PlannedFault(msgspec.Struct, eq=False):
    """A fault and its progress. Its origin is time 0, or the end of the fault that `after` names."""

    fault: Fault
    name: str
    delay_ns: int
    """Time from the origin until the trigger is armed."""
    windows: list[Window]
    """The windows that have not opened yet."""
    has_begun: bool = False
    """Whether the origin has passed."""
    trigger: Trigger | None = None
    hold: Hold | None = None
    """Keeps back the message that fires the trigger."""
    active: int = 0
    """Number of occurrences that are in effect now."""
    happened: int = 0
    """Number of occurrences so far."""
    why: str = ""
    """The reason to report if the fault never happens."""


class Window(msgspec.Struct, frozen=True):
    """The period in which one occurrence of a fault is due."""

    start_ns: int
    """Counted from the trigger if there is one, and otherwise from the fault's origin."""
    length_ns: int | None
    """None: until the workload ends."""
    ends_after_ns: int | None
    """Limits the occurrence from the moment it is applied, as `restart_after` does."""


def _plan(fault: Fault, name: str, random: Random, load_ns: int) -> PlannedFault:
    delay_ns = _draw_ns(fault.at, random) or 0
    start_ns = 0 if fault.when is not None else delay_ns
    windows = [_window(fault, start_ns, random)]
    default_count = 1 if fault.every is None else MAX_OCCURRENCES
    count = min(fault.count or default_count, MAX_OCCURRENCES)
    while len(windows) < count and start_ns < load_ns:
        start_ns += _draw_ns(fault.every, random) or 0
        windows.append(_window(fault, start_ns, random))
    return PlannedFault(fault, name, delay_ns, windows)


def _window(fault: Fault, start_ns: int, random: Random) -> Window:
    return Window(start_ns, _draw_ns(fault.duration, random), _draw_ns(fault.ends_after(), random))


def _draw_ns(moment: Range | None, random: Random) -> int | None:
    return None if moment is None else round(moment.draw(random) * 1e9)
