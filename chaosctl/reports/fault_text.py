"""What a fault did, in words: "n2, the leader, was killed", "A partition isolated n2".

One place for all reports, so that the story, the evidence and the pages name a fault in the same way.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from chaosctl.history.phases import Occurrence
from chaosctl.history.records import FaultRow
from chaosctl.reports.words import spaced, time_text
from chaosctl.text import printable

MOST_NAMES = 5
"""Nodes that a sentence names; of more it says how many there are."""

MOST_FAULTS = 3
"""Faults that evidence names: the last ones that began."""

COUNTED = {
    "crash": ("crash", "crashes"),
    "loss": ("message loss", "message losses"),
    "clock": ("clock fault", "clock faults"),
    "disk": ("disk fault", "disk faults"),
    "bandwidth": ("bandwidth limit", "bandwidth limits"),
    "nemesis": ("fault", "faults"),
    "operator": ("operator command", "operator commands"),
}
"""One and several of a kind, where its name alone does not say it."""


def counted(kind: str, count: int) -> str:
    """Return "1 crash", "8 crashes"."""
    one, several = COUNTED.get(kind, (kind, f"{kind}s"))
    return printable(f"{count} {one if count == 1 else several}")


def names(nodes: Sequence[str], leader: str | None = None) -> str:
    """Return nodes as a sentence names them: "n2, the leader,", "n1 and n2", "n1, n2, n3", "7 nodes"."""
    if len(nodes) > MOST_NAMES:
        return f"{len(nodes)} nodes"
    if len(nodes) == 1 and nodes[0] == leader:
        return printable(f"{nodes[0]}, the leader,")
    return printable(" and ".join(nodes) if len(nodes) == 2 else ", ".join(nodes))


def sentence(occurrence: Occurrence, nodes: Sequence[str], end_ns: int, leader: str | None = None) -> str:
    """Return what one application of a fault did and when; of a crash its beginning alone."""
    row = occurrence.row
    told = deed(row, nodes, leader)
    if (row.details.get("match") or {}).get("count"):
        return f"{told}."  # The fault waited for its messages: when they came is in the transcript.
    if row.kind in ("crash", "command") or occurrence.end_ns <= occurrence.start_ns:
        return f"{told} at {time_text(occurrence.start_ns)}."
    until = "the end of the run" if occurrence.end_ns >= end_ns else time_text(occurrence.end_ns)
    return f"{told} from {time_text(occurrence.start_ns)} to {until}."


def deed(row: FaultRow, nodes: Sequence[str], leader: str | None = None) -> str:
    """Return subject, verb and object, without a time and a full stop."""
    targets, details = row.targets, row.details
    who, were = names(targets, leader), "was" if len(targets) == 1 else "were"
    match row.kind:
        case "partition":
            told = f"A {cut(row, nodes, leader)}"
        case "crash":
            how = "stopped with SIGTERM" if details.get("signal") == "TERM" else "killed"
            told = f"{who} {were} {how}{AFTER_CRASH.get(str(details.get('disk')), '')}"
        case "pause":
            told = f"{who} {were} paused"
        case "stall":
            told = f"One task of {who} was stalled"
        case "operator":
            told = f'An operator sent "{details.get("command", "")}" to {who.rstrip(",")}'
        case "command":
            told = f'The command "{" ".join(details.get("start", ()))}" ran'
        case "disconnect":
            told = f"{who} lost {'its' if len(targets) == 1 else 'their'} connections"
        case "clock":
            told = f"The clock{'' if len(targets) == 1 else 's'} of {who} {_clock(row, were)}"
        case "disk":
            told = f"The disk of {who} {DISKS.get(str(details.get('mode')), 'failed')}"
        case "delay" | "loss" | "duplicate" | "reorder" | "bandwidth":
            told = _messages(row, nodes, leader)
        case "reset":
            told = f"Connections{_between(row, nodes, leader)} were reset"
        case _:
            told = f'The fault "{row.name or row.kind}" was active'
    return printable(told)


AFTER_CRASH = {
    "wipe": " and lost all data",
    "lose-tail": " and lost the last synced writes",
    "lose-unsynced": " and lost unsynced writes",
}
DISKS = {"slow": "was slow", "full": "was full", "fsync-error": "failed to sync"}

SHAPES = {
    "star": "left {} as the only connection between the other nodes",
    "bridge": "split the nodes into two halves, and only {} reached both",
    "chain": "left only a chain of connections, with {} at one end,",
    "ring": "left each node connected to a different majority",
}


def _clock(row: FaultRow, were: str) -> str:
    offset, drift = row.details.get("offset") or 0.0, row.details.get("drift") or 0.0
    parts = [f"{were} {abs(offset):g} s {'ahead' if offset > 0 else 'behind'}"] if offset else []
    parts += [f"ran {abs(drift) * 100:g} % {'fast' if drift > 0 else 'slow'}"] if drift else []
    return " and ".join(parts) or f"{were} wrong"


def cut(row: FaultRow, nodes: Sequence[str], leader: str | None = None) -> str:
    """Return what a partition did, in whichever form: "partition isolated n2"."""
    shape = str(row.details.get("shape", ""))
    if shape in SHAPES:
        return f"partition {SHAPES[shape].format(names(row.targets[:1]))}"
    groups = sorted(row.groups or _sides(row, nodes), key=len)
    if len(groups) == 2 and len(groups[0]) == 1 < len(groups[1]):
        return f"partition isolated {names(groups[0], leader)}"
    if len(groups) == 2:
        return f"partition separated {', '.join(groups[0])} from {', '.join(groups[1])}"
    if groups:
        return f"partition split the nodes into {' | '.join(', '.join(group) for group in groups)}"
    if shape == "one-way" and row.cuts:
        senders, receivers = (_sorted({link[end] for link in row.cuts}, nodes) for end in (0, 1))
        return f"one-way partition blocked all messages{_way(senders, receivers, nodes, leader)}"
    return f"partition blocked {len({frozenset(link) for link in row.cuts})} links"


def _sides(row: FaultRow, nodes: Sequence[str]) -> list[list[str]]:
    """Return the two groups between which every link is cut, where some nodes are still connected to both."""
    links = {(link[0], link[1]) for link in row.cuts}
    one = _sorted({source for source, dest in links if dest == max(links)[1]}, nodes)
    other = _sorted({dest for source, dest in links if source in one}, nodes)
    whole = {(a, b) for a in one for b in other} | {(b, a) for a in one for b in other}
    return [one, other] if links and links == whole else []


def _way(senders: Sequence[str], receivers: Sequence[str], nodes: Sequence[str], leader: str | None) -> str:
    """Return " from n1 to n2"; an end that is everybody else is left out."""
    others_receive, others_send = {*nodes} - {*senders} <= {*receivers}, {*nodes} - {*receivers} <= {*senders}
    source = f" from {names(senders, leader)}" if senders and not (others_send and len(receivers) == 1) else ""
    dest = f" to {names(receivers, leader)}" if receivers and not (others_receive and len(senders) == 1) else ""
    return f"{source}{dest}"


def _messages(row: FaultRow, nodes: Sequence[str], leader: str | None) -> str:
    """Return what became of which messages."""
    details = row.details
    match: dict[str, Any] = details.get("match") or {}
    kind, count, share = details.get("message") or match.get("message"), match.get("count"), details.get("probability")
    several = count != 1
    what = f"{printable(kind)!r} message".replace("'", '"') if kind else "message"
    what = f"{f'{count} ' if several and count else '' if several else 'one '}{what}{'s' if several else ''}"
    what = f"{share * 100:g} % of the {what}" if isinstance(share, float) and share < 1 else what
    told = f"{what}{_between(row, nodes, leader)} {'were' if several else 'was'} {_effect(row)}"
    return f"{told[:1].upper()}{told[1:]}"


def _between(row: FaultRow, nodes: Sequence[str], leader: str | None) -> str:
    """Return who sends and receives the messages of a fault: " from n1 to the leader", " between nodes"."""
    source, dest = (row.details.get(end) or (row.details.get("match") or {}).get(end) for end in ("from", "to"))
    if isinstance(source, list) and isinstance(dest, list) and {*source} == {*dest}:
        return " between nodes" if {*source} == {*nodes} else f" between {names(source)}"
    if source or dest:
        ends = (("from", source), ("to", dest))
        return "".join(f" {word} {_end(end, nodes)}" for word, end in ends if end)
    return f" from and to {names(row.targets, leader)}" if row.targets else ""


def _effect(row: FaultRow) -> str:
    match row.kind:
        case "delay":
            by = _delay_text(row.details)
            return f"delayed by {spaced(by)}" if by else "held back"
        case "loss":
            return "lost"
        case "duplicate":
            return "delivered twice"
        case "reorder":
            return "reordered"
        case _:
            return f"limited to {row.details.get('bytes_per_second')} bytes per second and link"


def _delay_text(details: dict[str, Any]) -> str:
    """Return a delay's amount, range or distribution; "" if messages wait for the end of the fault."""
    match details.get("amount") or details.get("latency"):
        case {"random": [low, high]} | {"min": low, "max": high}:
            return f"{low} to {high}"
        case str(fixed) | {"distribution": "constant", "mean": fixed}:
            return str(fixed)
        case {"mean": mean}:
            return f"{mean} on average"
        case {"median": median}:
            return f"a median of {median}"
        case {"min": low}:
            return f"at least {low}"
        case other:
            return "varying times" if other else ""


def _end(end: object, nodes: Sequence[str]) -> str:
    """Return a sender or receiver; one that the file calls by its role may be another node each time."""
    if isinstance(end, list):
        return names([str(each) for each in end])
    return printable(f"the {end}" if end == "leader" else str(end) if end in nodes else f"{end} nodes")


def _sorted(found: Iterable[str], nodes: Sequence[str]) -> list[str]:
    """Return names as the run lists its nodes, others after them."""
    places = {node: place for place, node in enumerate(nodes)}
    return sorted(found, key=lambda name: (places.get(name, len(places)), name))


def fault_line(active: Sequence[Occurrence], nodes: Sequence[str], end_ns: int) -> str:
    """Return the faults that were active as evidence tells them: name, nodes, and from when to when."""
    if not active:
        return "none active"
    return "; ".join(_labelled(one, nodes, end_ns) for one in active[-MOST_FAULTS:])


def _labelled(one: Occurrence, nodes: Sequence[str], end_ns: int) -> str:
    row, told = one.row, sentence(one, nodes, end_ns).removesuffix(".")
    if row.kind == "crash":
        restarted = f", restarted at {time_text(one.end_ns)}" if one.end_ns < end_ns else ""
        return f"crash of {names(row.targets)} at {time_text(one.start_ns)}{restarted}"
    name = printable(f' "{row.name}"') if row.name not in ("", row.kind) else ""
    if row.kind == "partition":
        return told.removeprefix("A ").replace("partition", f"partition{name}", 1)
    return f"{row.kind}{name}: {told if told.startswith(tuple(row.targets)) else told[:1].lower() + told[1:]}"
