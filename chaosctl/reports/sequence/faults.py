"""The rows of a sequence diagram at which a fault begins and ends."""

from collections.abc import Iterator, Sequence

from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.records import EventRow, FaultRow
from chaosctl.reports.fault_text import DATA_LOSS_BY_DISK_MODE, describe_fault
from chaosctl.reports.sequence.diagram import Note, NoteKind, Rank
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_MS

NODE_FAULTS = {
    "crash": ("crash", "restart"),
    "pause": ("pause", "resumes"),
    "stall": ("one task stalls", "the stalled task resumes"),
}
"""The faults that are drawn on the lifelines of their targets, with the words for their start and end."""

MAX_TRIGGER_NS = 5 * NS_PER_MS
"""A point that was reached so close to the start of a fault is the one that triggered it."""


def fault_notes(
    fault: FaultPeriod, row: FaultRow, nodes: Sequence[str], events: Sequence[EventRow], *, is_essential: bool
) -> Iterator[Note]:
    """Yield the note for the `row` at which a fault was applied or healed, if it has one.

    `events` are those of the time around it.
    """
    is_start = row.phase == "applied"
    rank = Rank.ESSENTIAL if is_essential else Rank.TURN
    targets = tuple(fault.row.targets)
    is_aimed = "match" in fault.row.details  # The arrows show what such a fault did.
    if row.kind in NODE_FAULTS and set(targets).issubset(nodes):
        start, end = NODE_FAULTS[row.kind]
        text = printable(start + _circumstances(row, events)) if is_start else end
        kind: NoteKind = "recovery" if not is_start else "fault" if row.kind == "crash" else "pause"
        yield Note(time_ns=row.time, lifelines=targets, text=text, kind=kind, rank=rank)
    elif is_start:
        yield Note(
            time_ns=row.time, text=describe_fault(row, nodes), kind="fault", rank=Rank.REPEAT if is_aimed else rank
        )
    elif not is_aimed and row.kind not in ("operator", "command"):
        text = "The partition heals" if row.kind == "partition" else printable(f'The fault "{row.name}" ends')
        yield Note(time_ns=row.time, text=text, kind="recovery", rank=rank)


def _circumstances(fault: FaultRow, events: Sequence[EventRow]) -> str:
    """Return where in its protocol a node was hit, and what it lost: " after sending vote; not on disk: term"."""
    text = ""
    unsynced: list[str] = []
    for event in events:
        if event.node not in fault.targets or event.time > fault.time + MAX_TRIGGER_NS:
            continue
        if event.event == "answered_early" and event.time <= fault.time:
            unsynced = [f"the change behind its {event.fields.get('answer')}"]
        elif event.event in ("synced", "ready") and event.time <= fault.time:
            unsynced = []
        elif event.event == "point_reached" and event.time >= fault.time - MAX_TRIGGER_NS:
            # A point is "role.send.vote:post" or "role.decision:pre", and a key is "role/term".
            call, _, side = str(event.fields.get("point")).partition(".")[2].partition(":")
            write, _, message = call.partition(".")
            text = f" {'before' if side == 'pre' else 'after'} " + (
                f"sending {message}" if message else f'saving "{write}"'
            )
            keys = [str(key).partition("/")[2] for key in event.fields.get("unsynced", ())]
            unsynced = [key for key in keys if not key.startswith("seen/")] or unsynced  # See `claim_request`.
    if unsynced and fault.kind == "crash":
        text += f"; not on disk: {', '.join(unsynced[:2])}"
    if loss := DATA_LOSS_BY_DISK_MODE.get(str(fault.details.get("disk"))):
        text += f", losing {loss}"
    return text
