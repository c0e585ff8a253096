"""The faults for `chaosctl test --nemesis`, and their times.

A *nemesis* is Maelstrom's word for a kind of fault: pause, kill or partition. Maelstrom applies them at random. Here,
each fault gets a fixed window, so that every kind happens at least once, and only the lengths are random. The time
limit is divided into *slots* of equal length. Each slot is either the *window* of a fault or a *rest* in which the
system can recover. With two faults:

    | rest | window of A | rest | window of B | rest | window of A | rest | window of B |
    |---------------- round 1 ----------------|---------------- round 2 ----------------|

The last fault lasts until the workload ends, so that later traffic cannot accidentally repair what a node has missed.
"""

from collections.abc import Sequence
from math import ceil
from typing import NamedTuple

from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.support.errors import BadInput
from chaosctl.support.units import duration_words

NEMESES = ("pause", "kill", "partition")
"""In the order in which their faults happen."""

SLOTS_PER_FAULT = 2
"""A rest and a window."""

MAX_DEFAULT_SLOT_S = 10.0
"""The longest slot without `--nemesis-interval`. A longer time limit gets more rounds instead."""

ROUNDING_TOLERANCE = 1.0001
"""Lets windows that fill the time limit exactly fit in spite of floating-point error."""

MIN_NODES_FOR_GROUPS = 3
"""With fewer nodes, a minority is empty, and there is no ring."""

OVERRUN_FACTORS = (1.05, 1.3)
"""The range of a fault's random length, relative to its window.

Both factors are above 1, so a fault reaches a little into the next rest. The last fault is thus still active when the
workload ends.
"""

QUICK_RESTART_POSITIONS = (0.0, 0.05, 0.15, 0.35)
"""The window of a crash holds several kills. These are the times of its quick restarts, as shares of the window.

A node that builds IDs from its start time repeats them if it starts twice within one tick of its clock. We do not know
how coarse that clock is, so the times between the restarts differ.
"""

OUTAGE_POSITION = 0.55
"""Start of the long outage, as a share of the window."""

MAX_QUICK_DOWNTIME_S = 0.1

MIN_KILL_SPACING_S = 0.1
"""The least time between two kills, because a node must be up before it can be killed again."""


class _NemesisWindow(NamedTuple):
    """The time of one fault, which recurs in each round."""

    start_s: float
    length_s: float
    period_s: float


class UntimedFault(NamedTuple):
    """A fault of a nemesis, before it has a window."""

    nemesis: str
    table: TomlTable


def untimed_faults(nemeses: Sequence[str], node_count: int) -> list[UntimedFault]:
    """Return the faults of these nemeses in the order of NEMESES. Raises BadInput for an unknown name."""
    for name in nemeses:
        if name not in NEMESES:
            raise BadInput(f"--nemesis: {unknown_name_text('nemesis', name, NEMESES)}")

    chosen = [nemesis for nemesis in NEMESES if nemesis in nemeses]
    return [UntimedFault(nemesis, table) for nemesis in chosen for table in _faults_of(nemesis, node_count)]


def default_slot_s(fault_count: int, time_limit_s: float) -> float:
    """Return the longest slot with which a whole number of rounds fills the time limit."""
    if fault_count == 0:
        return MAX_DEFAULT_SLOT_S
    slots_per_round = SLOTS_PER_FAULT * fault_count
    rounds = max(1, ceil(time_limit_s / (slots_per_round * MAX_DEFAULT_SLOT_S)))
    return time_limit_s / (slots_per_round * rounds)


def schedule_faults(faults: list[UntimedFault], slot_s: float, time_limit_s: float) -> list[TomlTable]:
    """Give each fault its window, for as many rounds as fit. Raises BadInput if not even one round does."""
    slots_per_round = SLOTS_PER_FAULT * len(faults)
    round_s = slots_per_round * slot_s
    available_s = time_limit_s * ROUNDING_TOLERANCE
    if round_s > available_s:
        names = ", ".join(fault.table["name"] for fault in faults)
        raise BadInput(
            f"--nemesis-interval: {names} take {duration_words(slot_s)} each,"
            f" with pauses of the same length. Use --time-limit {round_s:g} or more."
        )

    rounds = int(available_s / round_s) if round_s else 0  # The loader rejects a time limit of 0.
    slot_s = round(slot_s, 3)  # Whole milliseconds keep the file readable.
    # Spare time comes first, so that the last window ends with the workload.
    first_round_at_s = max(0.0, time_limit_s - rounds * slots_per_round * slot_s)

    tables: list[TomlTable] = []
    for index, (nemesis, fault) in enumerate(faults):
        slots_before = SLOTS_PER_FAULT * index + 1  # Those of the earlier faults, and this fault's own rest.
        start_s = round(first_round_at_s + slots_before * slot_s, 3)
        window = _NemesisWindow(start_s, length_s=slot_s, period_s=slots_per_round * slot_s)
        if nemesis == "kill":
            tables += _timed_crashes(fault, window)
        else:
            tables.append(_timed_fault(fault, window))
    return tables


def _faults_of(nemesis: str, node_count: int) -> list[TomlTable]:
    """Return the faults of a nemesis. "kill" also kills all nodes, so that no node's recovery goes untested."""
    if nemesis == "kill":
        return [
            {"name": "all-killed", "kind": "crash", "target": "all"},
            {"name": "one-killed", "kind": "crash", "target": "random"},
        ]
    if nemesis == "pause":
        return [{"name": "pause", "kind": "pause", "target": "random"}]

    isolation = {"name": "one-alone", "kind": "partition", "shape": "isolate", "target": "random"}
    if node_count < MIN_NODES_FOR_GROUPS:
        return [isolation]
    return [
        {"name": "halves", "kind": "partition", "groups": [["minority"], ["rest"]]},
        {"name": "majorities-ring", "kind": "partition", "shape": "ring"},
        isolation,
    ]


# Filling a window.


def _timed_fault(fault: TomlTable, window: _NemesisWindow) -> TomlTable:
    """Return the fault with a random length that covers at least its window."""
    return fault | {
        "at": duration_text(window.start_s),
        "every": duration_text(window.period_s),
        "duration": _slightly_longer_than(window.length_s),
    }


def _timed_crashes(fault: TomlTable, window: _NemesisWindow) -> list[TomlTable]:
    """Fill a window with several quick restarts and one long outage.

    Quick restarts expose IDs that are derived from the start time. The outage exposes senders that stop retrying.
    In a window of 10 s, the quick restarts come after 0, 0.5, 1.5 and 3.5 s, and the outage starts after 5.5 s.
    """

    def crash_at(offset_s: float, downtime: TomlTable) -> TomlTable:
        at = duration_text(round(window.start_s + offset_s, 3))
        return fault | {"every": duration_text(window.period_s), "at": at, "restart_after": downtime}

    # A short window must hold all five kills too. At a sixth of its length apart, they leave a third for the outage.
    min_spacing_s = min(MIN_KILL_SPACING_S, window.length_s / 6)
    # The first two kills are the closest. A node is down for at most half of that time, and has the rest to start.
    first_spacing_s = QUICK_RESTART_POSITIONS[1] * window.length_s
    short_downtime = _random_range(0.0, min(MAX_QUICK_DOWNTIME_S, first_spacing_s / 2))

    crashes = []
    for index, position in enumerate(QUICK_RESTART_POSITIONS):
        restart = crash_at(max(position * window.length_s, index * min_spacing_s), short_downtime)
        restart["name"] = f"{fault['name']}-restarted-{index + 1}"
        crashes.append(restart)

    outage_at_s = max(OUTAGE_POSITION * window.length_s, len(QUICK_RESTART_POSITIONS) * min_spacing_s)
    crashes.append(crash_at(outage_at_s, _slightly_longer_than(window.length_s - outage_at_s)))
    return crashes


def _slightly_longer_than(length_s: float) -> TomlTable:
    low, high = OVERRUN_FACTORS
    return _random_range(low * length_s, high * length_s)


def _random_range(low_s: float, high_s: float) -> TomlTable:
    return {"random": [duration_text(round(low_s, 3)), duration_text(round(high_s, 3))]}
