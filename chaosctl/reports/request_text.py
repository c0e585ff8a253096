"""The path of one request through an application, as text.

    worker → db   INSERT payments
    worker → db   COMMIT
    db → worker   answer to COMMIT   ✗ connection reset
    worker → db   INSERT payments    again

The sequence diagram of the HTML page has the same rows, and room for more of them.

A step is a message (a `Hop`) or a fault. A long path is cut down to the steps around its anchors: the faults, and the
commits that happened again. A mark is the remark to the right of a message.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from chaosctl.history.downtimes import NEVER
from chaosctl.history.phases import Occurrence
from chaosctl.history.request_flow import Hop, RequestFlow, Step
from chaosctl.reports.fault_text import names, timed_clause
from chaosctl.reports.symbols import Symbols
from chaosctl.text import printable

MAX_STEPS = 12
STEPS_PER_ANCHOR = 4
"""A fault or a repeated commit is hard to understand with fewer steps around it."""

MAX_COLUMNS = 78
MAX_NAME_CHARS = 12
MAX_MARK_CHARS = 26
GAP = "   "

FAULT_MARKS = {"reset": "connection reset", "delay": "delayed", "partition": "blocked", "loss": "lost"}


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
    route_width = max(len(_route(hop, symbols)) for hop in hops)
    room = MAX_COLUMNS - route_width - len(GAP)
    marked = [hop for hop in hops if mark(hop, symbols)]
    label_room = room - len(GAP) - max((len(mark(hop, symbols)) for hop in marked), default=0)
    label_width = max((len(_fitted(hop.label, label_room)) for hop in marked), default=0)

    def line(hop: Hop) -> str:
        route = _route(hop, symbols).ljust(route_width)
        if hop in marked:
            return GAP.join([route, _fitted(hop.label, label_room).ljust(label_width), mark(hop, symbols)])
        return GAP.join([route, _fitted(hop.label, room)])

    return [line(row) if isinstance(row, Hop) else printable(row.text, MAX_COLUMNS) for row in rows]


def rows_of(flow: RequestFlow, limit: int, symbols: Symbols) -> list[Hop | Note]:
    """Return about `limit` steps without the routine ones, and a note wherever others are left out."""
    steps = [step for step in flow.steps if not (isinstance(step, Hop) and step.is_routine)]
    shown = _near_anchors(steps, limit)
    rows: list[Hop | Note] = []
    for is_shown, positions in groupby(range(len(steps)), key=lambda position: position in shown):
        group = [steps[position] for position in positions]
        if is_shown or len(group) == 1:  # A note would take as much room as one step.
            rows += [step if isinstance(step, Hop) else _fault_note(step, symbols) for step in group]
        else:
            rows.append(Note(f"... {len(group):,} steps"))
    return rows


def mark(hop: Hop, symbols: Symbols) -> str:
    """Return what a fault did to a message, or "again", or nothing."""
    if hop.fault is None and hop.is_lost:
        return "did not arrive"
    if hop.fault is None:
        return "again" if hop.is_repeated else ""
    kind = hop.fault.kind
    what = f"{names(hop.fault.targets)} crashed" if kind == "crash" else FAULT_MARKS.get(kind, kind)
    return printable(f"{symbols.verdicts['fail']} {what}", MAX_MARK_CHARS)


def _near_anchors(steps: Sequence[Step], limit: int) -> set[int]:
    """Return the positions of the steps closest to the first faults and repeated commits, or else to the end."""
    anchors = [position for position, step in enumerate(steps) if _is_anchor(step)]
    anchors = anchors[: limit // STEPS_PER_ANCHOR] or [len(steps)]

    def distance(position: int) -> int:
        return min(abs(position - anchor) for anchor in anchors)

    return set(sorted(range(len(steps)), key=distance)[:limit])


def _is_anchor(step: Step) -> bool:
    return isinstance(step, Occurrence) or step.fault is not None or (step.is_repeated and step.commits)


def _fault_note(fault: Occurrence, symbols: Symbols) -> Note:
    return Note(f"{symbols.verdicts['fail']} {timed_clause(fault, nodes=(), end_ns=NEVER)}", is_fault=True)


def _fitted(label: str, columns: int) -> str:
    """Shorten a label. "COMMIT (INSERT payments)" first loses its writes, which have their own lines."""
    return printable(label if len(label) <= columns else label.partition(" (")[0], columns)


def _route(hop: Hop, symbols: Symbols) -> str:
    return f"{printable(hop.sender, MAX_NAME_CHARS)} {symbols.arrow} {printable(hop.receiver, MAX_NAME_CHARS)}"
