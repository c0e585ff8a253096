"""The path of one request through an application, such as a shop with an API, a database and a worker, as text.

    api → db       COMMIT (INSERT orders)
    db → api       answer to COMMIT (INSERT orders)   ✗ connection reset
    api → client   error
    client → api   order                              again

Each step is a message (a `Hop`) or a fault. A message has three columns: its route, its label and a remark.

A long path is cut down to the steps around its anchors. An anchor is a step that may explain a bug: a fault, or a
commit that happened again. The sequence diagram of the HTML page has the same rows, and room for more of them.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from chaosctl.history.phases import FaultPeriod
from chaosctl.history.records import END_OF_TIME
from chaosctl.history.request_flow import Hop, RequestFlow, Step
from chaosctl.reports.fault_text import describe_with_times
from chaosctl.reports.node_names import name_nodes
from chaosctl.reports.symbols import Symbols
from chaosctl.text import printable

MAX_STEPS = 12
STEPS_PER_ANCHOR = 4
"""A fault or a repeated commit is hard to understand with fewer steps around it."""

MAX_COLUMNS = 78
MAX_NAME_CHARS = 12
MAX_REMARK_CHARS = 26
GAP = "   "

FAULT_REMARKS = {"reset": "connection reset", "delay": "delayed", "partition": "blocked", "loss": "lost"}


class Note(NamedTuple):
    """A row that is no message: a fault, or the number of steps that are left out."""

    text: str
    is_fault: bool = False


def request_lines(flow: RequestFlow, symbols: Symbols, limit: int = MAX_STEPS) -> list[str]:
    """Return about `limit` steps around the fault as printable lines of at most MAX_COLUMNS characters."""
    rows = rows_of(flow, limit, symbols)
    hops = [row for row in rows if isinstance(row, Hop)]
    if not hops:
        return []

    # The remarks line up in a third column. A label without a remark may reach into it.
    route_width = max(len(_route(hop, symbols)) for hop in hops)
    remark_width = max(len(remark_on(hop, symbols)) for hop in hops)
    room_without_remark = MAX_COLUMNS - route_width - len(GAP)
    room_with_remark = room_without_remark - len(GAP) - remark_width
    labels_with_remark = [_shorten_label(hop.label, room_with_remark) for hop in hops if remark_on(hop, symbols)]
    label_width = max(map(len, labels_with_remark), default=0)

    def format_hop(hop: Hop) -> str:
        route = _route(hop, symbols).ljust(route_width)
        if remark := remark_on(hop, symbols):
            return GAP.join([route, _shorten_label(hop.label, room_with_remark).ljust(label_width), remark])
        return GAP.join([route, _shorten_label(hop.label, room_without_remark)])

    return [format_hop(row) if isinstance(row, Hop) else printable(row.text, MAX_COLUMNS) for row in rows]


def rows_of(flow: RequestFlow, limit: int, symbols: Symbols) -> list[Hop | Note]:
    """Return about `limit` steps, and a note wherever others are left out.

    Routine messages, such as a BEGIN that arrived, tell the reader nothing. They are dropped without a note.
    """
    steps = [step for step in flow.steps if not (isinstance(step, Hop) and step.is_routine)]
    shown_positions = _near_anchors(steps, limit)
    rows: list[Hop | Note] = []
    for is_shown, positions in groupby(range(len(steps)), key=lambda position: position in shown_positions):
        group = [steps[position] for position in positions]
        if is_shown or len(group) == 1:  # A note would take as much room as one step.
            rows += [step if isinstance(step, Hop) else _fault_note(step, symbols) for step in group]
        else:
            rows.append(Note(f"... {len(group):,} steps"))
    return rows


def remark_on(hop: Hop, symbols: Symbols) -> str:
    """Return the text to the right of a message: what a fault did to it, or "again", or nothing."""
    if hop.fault is None and hop.is_lost:
        return "did not arrive"
    if hop.fault is None:
        return "again" if hop.is_repeated else ""
    kind = hop.fault.kind
    effect = f"{name_nodes(hop.fault.targets)} crashed" if kind == "crash" else FAULT_REMARKS.get(kind, kind)
    return printable(f"{symbols.verdicts['fail']} {effect}", MAX_REMARK_CHARS)


def _near_anchors(steps: Sequence[Step], limit: int) -> set[int]:
    """Return the positions of the steps closest to the first faults and repeated commits, or else to the end."""
    anchors = [position for position, step in enumerate(steps) if _is_anchor(step)]
    # With a limit of 12 steps and 4 for each anchor, there is room for the first 3 anchors.
    anchors = anchors[: limit // STEPS_PER_ANCHOR]
    if not anchors:
        anchors = [len(steps)]

    def distance(position: int) -> int:
        return min(abs(position - anchor) for anchor in anchors)

    return set(sorted(range(len(steps)), key=distance)[:limit])


def _is_anchor(step: Step) -> bool:
    return isinstance(step, FaultPeriod) or step.fault is not None or (step.is_repeated and step.commits)


def _fault_note(fault: FaultPeriod, symbols: Symbols) -> Note:
    description = describe_with_times(fault, all_nodes=(), run_end_ns=END_OF_TIME)
    return Note(f"{symbols.verdicts['fail']} {description}", is_fault=True)


def _shorten_label(label: str, columns: int) -> str:
    """Shorten a label. "COMMIT (INSERT payments)" first becomes "COMMIT", because the INSERT has its own line."""
    return printable(label if len(label) <= columns else label.partition(" (")[0], columns)


def _route(hop: Hop, symbols: Symbols) -> str:
    return f"{printable(hop.sender, MAX_NAME_CHARS)} {symbols.arrow} {printable(hop.receiver, MAX_NAME_CHARS)}"
