"""The layout of one request as a UML sequence diagram: a lifeline per service, and a row per message.

    client          api            db
      |--- order --->|              |
      |              |--- COMMIT -->|
      |              | x- answer ---|   ✗ connection reset

A `Hop` is one recorded message. A `Note` is a row without an arrow: a fault, or the number of steps that were left out.
Rows show order, not duration. Coordinates are SVG units. templates/sequence.html.j2 draws the result.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from chaosctl.history.request_flow import Hop, RequestFlow
from chaosctl.reports.formatting import time_text
from chaosctl.reports.request_text import Note, remark_on, rows_of
from chaosctl.reports.symbols import UNICODE
from chaosctl.text import printable

MAX_STEPS = 40
MAX_LABEL_CHARS = 64
"""The tooltip has the full text."""

# The lifelines share this range. Times are to the left of it, and remarks to the right.
LEFT = 50
RIGHT = 850

CHAR_WIDTH = 7

LOST_GAP = 14
"""The arrow of a lost message ends this far from its receiver."""


@dataclass(frozen=True)
class Arrow:
    """One message. All texts are printable, but not escaped."""

    hop: Hop
    from_x: int
    to_x: int
    label_x: int
    """The middle of the label."""
    label: str
    time: str
    remark: str
    """What a fault did to the message, or that it was sent again."""
    tooltip: str


@dataclass(frozen=True)
class Lifeline:
    """One service, with all its replicas."""

    name: str
    x: int


@dataclass(frozen=True)
class SequenceDiagram:
    """Lifelines in order of first appearance, and rows from top to bottom."""

    request_id: str
    lifelines: list[Lifeline]
    rows: list[Arrow | Note]


def sequence_diagram(flow: RequestFlow) -> SequenceDiagram | None:
    """Return the diagram of a request, or None if none of its messages was recorded."""
    rows = rows_of(flow, MAX_STEPS, UNICODE)
    hops = [row for row in rows if isinstance(row, Hop)]
    if not hops:
        return None

    # Each service gets an equal part of the width, with its lifeline in the middle.
    services = dict.fromkeys(service for hop in hops for service in (hop.sender, hop.receiver))
    spacing = (RIGHT - LEFT) // len(services)
    x_by_service = {service: LEFT + spacing * number + spacing // 2 for number, service in enumerate(services)}
    name_chars = max(4, spacing // CHAR_WIDTH - 1)  # One character stays free between two names.
    return SequenceDiagram(
        request_id=printable(flow.id),
        lifelines=[Lifeline(printable(service, name_chars), x) for service, x in x_by_service.items()],
        rows=[_arrow(row, x_by_service) if isinstance(row, Hop) else row for row in rows],
    )


def _arrow(hop: Hop, x_by_service: Mapping[str, int]) -> Arrow:
    from_x, to_x = x_by_service[hop.sender], x_by_service[hop.receiver]
    gap = LOST_GAP if to_x > from_x else -LOST_GAP
    label = printable(hop.label, MAX_LABEL_CHARS)

    # The label is centred on the arrow, unless it would then leave the diagram.
    half_label = CHAR_WIDTH * len(label) // 2
    label_x = (from_x + to_x) // 2
    label_x = max(label_x, LEFT + half_label)
    label_x = min(label_x, RIGHT - half_label)

    return Arrow(
        hop=hop,
        from_x=from_x,
        to_x=to_x - gap if hop.is_lost else to_x,
        label_x=label_x,
        label=label,
        time=time_text(hop.start_ns),
        remark=remark_on(hop, UNICODE),
        tooltip=printable(f"{hop.sender} to {hop.receiver}: {hop.label}"),
    )
