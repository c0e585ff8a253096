"""Describe faults in English, so that all reports name a fault in the same way.

    fault_clause   n2, the leader, was killed
    timed_clause   A partition isolated n1 from 4.000 s to 6.000 s
    fault_line     partition "split" isolated n1 from 4.000 s to 6.000 s

A fault of the experiment file may be applied several times. Each application is an occurrence (`FaultPeriod`). Its
`FaultRow` has the nodes that it hit (`targets`), and its settings (`details`), whose keys depend on the kind of fault.

Throughout, `nodes` lists all nodes of the run, `leader` is the node that led when the fault started, and `end_ns` is
the end of the run.
"""

from collections.abc import Iterable, Sequence
from itertools import product
from typing import Any

from chaosctl.history.phases import FaultPeriod
from chaosctl.history.records import FaultRow
from chaosctl.reports.formatting import space_units, time_text
from chaosctl.text import plural, printable

MAX_NAMES = 5
"""A sentence counts the nodes if there are more than this."""

MAX_FAULTS = 3
"""`fault_line` names at most this many faults: those that began last."""

IRREGULAR_NOUNS = {
    "crash": ("crash", "crashes"),
    "loss": ("message loss", "message losses"),
    "clock": ("clock fault", "clock faults"),
    "disk": ("disk fault", "disk faults"),
    "bandwidth": ("bandwidth limit", "bandwidth limits"),
    "nemesis": ("fault", "faults"),
    "operator": ("operator command", "operator commands"),
}
"""Singular and plural of each fault kind whose name is not a regular noun."""

DATA_LOSS_BY_DISK_MODE = {
    "wipe": " and lost all data",
    "lose-tail": " and lost the last synced writes",
    "lose-unsynced": " and lost unsynced writes",
}

DISK_FAULT_PHRASES = {"slow": "was slow", "full": "was full", "fsync-error": "failed to sync"}

PARTITION_SHAPES = {
    "star": "left {} as the only connection between the other nodes",
    "bridge": "split the nodes into two halves, and only {} reached both",
    "chain": "left only a chain of connections, with {} at one end,",
    "ring": "left each node connected to a different majority",
}
"""What a partition of each named shape did. `{}` is the node at its centre."""


def timed_clause(occurrence: FaultPeriod, nodes: Sequence[str], end_ns: int, leader: str | None = None) -> str:
    """Describe one occurrence of a fault with its times, without a full stop. `end_ns` is the end of the run."""
    return f"{fault_clause(occurrence.row, nodes, leader)}{_time_phrase(occurrence, end_ns)}"


def fault_clause(row: FaultRow, nodes: Sequence[str], leader: str | None = None) -> str:
    """Describe a fault as the start of a sentence, without times or a full stop."""
    clause = _clause(row, nodes, leader)
    # A name such as "n2" must not become "N2".
    starts_with_node_name = row.kind in ("crash", "pause", "disconnect")
    return clause if starts_with_node_name else clause[:1].upper() + clause[1:]


def fault_line(active: Sequence[FaultPeriod], nodes: Sequence[str], end_ns: int) -> str:
    """Return the "fault" line of the evidence: the name, nodes and times of each active fault."""
    if not active:
        return "none active"
    return "; ".join(_labelled_clause(occurrence, nodes, end_ns) for occurrence in active[-MAX_FAULTS:])


def count_faults(kind: str, count: int) -> str:
    """Return "1 crash", "8 crashes"."""
    singular, plural_form = IRREGULAR_NOUNS.get(kind, (kind, f"{kind}s"))
    return printable(f"{count} {singular if count == 1 else plural_form}")


def name_nodes(nodes: Sequence[str], leader: str | None = None) -> str:
    """Return nodes as a sentence names them: "n2, the leader,", "n1 and n2", "n1, n2, n3", "7 nodes"."""
    if len(nodes) > MAX_NAMES:
        return f"{len(nodes)} nodes"
    if len(nodes) == 1 and nodes[0] == leader:
        return printable(f"{nodes[0]}, the leader,")
    return printable(" and ".join(nodes) if len(nodes) == 2 else ", ".join(nodes))


def name_and_kind(row: FaultRow) -> str:
    """Return "split (partition)", or only the name if that contains the kind."""
    return row.name if row.kind in row.name else f"{row.name} ({row.kind})"


def affected_nodes(row: FaultRow) -> str:
    """Return the sides of a partition, "n1 | n2,n3", or else the targets."""
    return " | ".join(",".join(group) for group in row.groups) or ",".join(row.targets)


def _labelled_clause(occurrence: FaultPeriod, nodes: Sequence[str], end_ns: int) -> str:
    """Describe an occurrence with its kind and its name in the experiment file first."""
    row = occurrence.row
    if row.kind == "crash":
        restarted = f", restarted at {time_text(occurrence.end_ns)}" if occurrence.end_ns < end_ns else ""
        return f"crash of {name_nodes(row.targets)} at {time_text(occurrence.start_ns)}{restarted}"
    label = row.kind if row.name in ("", row.kind) else row.kind + printable(f' "{row.name}"')
    if row.kind == "partition":
        return printable(_partition_clause(row, nodes, subject=label)) + _time_phrase(occurrence, end_ns)
    return f"{label}: {_clause(row, nodes)}{_time_phrase(occurrence, end_ns)}"


def _time_phrase(occurrence: FaultPeriod, end_ns: int) -> str:
    """Return " at 1.000 s" or " from 1.000 s to 2.000 s"."""
    row = occurrence.row
    message_filter = row.details.get("match") or {}
    if message_filter.get("count"):
        # This fault hits only a given number of messages, and was active while it waited for them. Its start and
        # end would not say when it hit them.
        return ""
    if row.kind in ("crash", "command") or time_text(occurrence.end_ns) == time_text(occurrence.start_ns):
        return f" at {time_text(occurrence.start_ns)}"
    until = "the end of the run" if occurrence.end_ns >= end_ns else time_text(occurrence.end_ns)
    return f" from {time_text(occurrence.start_ns)} to {until}"


def _clause(row: FaultRow, nodes: Sequence[str], leader: str | None = None) -> str:
    """Describe a fault as a clause that can stand in the middle of a sentence."""
    targets = row.targets
    details = row.details
    subject = name_nodes(targets, leader)
    were = "was" if len(targets) == 1 else "were"
    match row.kind:
        case "partition":
            text = f"a {_partition_clause(row, nodes, leader)}"
        case "crash":
            manner = "stopped with SIGTERM" if details.get("signal") == "TERM" else "killed"
            text = f"{subject} {were} {manner}{DATA_LOSS_BY_DISK_MODE.get(str(details.get('disk')), '')}"
        case "pause":
            text = f"{subject} {were} paused"
        case "stall":
            text = f"one task of {subject} was stalled"
        case "operator":
            receiver = subject.rstrip(",")  # "n2, the leader," needs no second comma at the end of a clause.
            text = f'an operator sent "{details.get("command", "")}" to {receiver}'
        case "command":
            text = f'the command "{" ".join(details.get("start", ()))}" ran'
        case "disconnect":
            text = f"{subject} lost {'its' if len(targets) == 1 else 'their'} connections"
        case "clock":
            text = f"the {plural(len(targets), 'clock')} of {subject} {_clock_errors(row, were)}"
        case "disk":
            text = f"the disk of {subject} {DISK_FAULT_PHRASES.get(str(details.get('mode')), 'failed')}"
        case "delay" | "loss" | "duplicate" | "reorder" | "bandwidth":
            text = _link_fault_clause(row, nodes, leader)
        case "reset":
            manner = "reset at random" if "probability" in details else "reset"
            text = f"connections{_link_phrase(row, nodes, leader)} were {manner}"
        case _:
            text = f'the fault "{row.name or row.kind}" was active'
    return printable(text)


def _clock_errors(row: FaultRow, were: str) -> str:
    """Return "was 2 s ahead and ran 10 % slow". `were` is that verb in the right number."""
    errors = []
    if offset_s := row.details.get("offset"):
        direction = "ahead" if offset_s > 0 else "behind"
        errors.append(f"{were} {abs(offset_s):g} s {direction}")
    if drift := row.details.get("drift"):
        pace = "fast" if drift > 0 else "slow"
        errors.append(f"ran {abs(drift) * 100:g} % {pace}")
    return " and ".join(errors) or f"{were} wrong"


# Partitions.


def _partition_clause(
    row: FaultRow, nodes: Sequence[str], leader: str | None = None, subject: str = "partition"
) -> str:
    """Describe a partition of any shape, such as "partition isolated n2"."""
    shape = str(row.details.get("shape", ""))
    if shape in PARTITION_SHAPES:
        centre = name_nodes(row.targets[:1])
        return f"{subject} {PARTITION_SHAPES[shape].format(centre)}"

    groups = sorted(row.groups or _two_sides(row, nodes), key=len)
    if len(groups) == 2:
        smaller, larger = groups
        if len(smaller) == 1 and len(larger) > 1:
            return f"{subject} isolated {name_nodes(smaller, leader)}"
        return f"{subject} separated {', '.join(smaller)} from {', '.join(larger)}"
    if groups:
        sides = [", ".join(group) for group in groups]
        return f"{subject} split the nodes into {' | '.join(sides)}"

    if shape == "one-way" and row.cuts:
        senders = _in_node_order({source for source, _ in row.cuts}, nodes)
        receivers = _in_node_order({dest for _, dest in row.cuts}, nodes)
        return f"one-way {subject} blocked all messages{_direction_phrase(senders, receivers, nodes, leader)}"
    undirected_links = {frozenset(link) for link in row.cuts}
    return f"{subject} blocked {len(undirected_links)} links"


def _two_sides(row: FaultRow, nodes: Sequence[str]) -> list[list[str]]:
    """Return two groups if the blocked links are exactly those between them, or else an empty list.

    This is for a partition that records only its blocked links (`cuts`). For example, n1-n2 and n1-n3, each in both
    directions, give [n1] and [n2, n3]. A node in neither group may still reach both.
    """
    blocked = {(source, dest) for source, dest in row.cuts}
    if not blocked:
        return []
    # Guess the groups from one node: `left` cannot reach that node, and `right` is all that `left` cannot reach.
    # Any node would do. `max` only makes the choice repeatable. The last line tests the guess.
    _, any_node = max(blocked)
    left = _in_node_order({source for source, dest in blocked if dest == any_node}, nodes)
    right = _in_node_order({dest for source, dest in blocked if source in left}, nodes)
    crossing = {*product(left, right), *product(right, left)}
    return [left, right] if blocked == crossing else []


def _direction_phrase(
    senders: Sequence[str], receivers: Sequence[str], nodes: Sequence[str], leader: str | None
) -> str:
    """Return " from n1 to n2". An end that consists of all other nodes is omitted."""
    involves_all = set(nodes) <= {*senders, *receivers}
    is_from_all_others = involves_all and len(receivers) == 1
    is_to_all_others = involves_all and len(senders) == 1
    source = "" if is_from_all_others else f" from {name_nodes(senders, leader)}"
    dest = "" if is_to_all_others else f" to {name_nodes(receivers, leader)}"
    return source + dest


# Faults of links: delay, loss and the like.


def _link_fault_clause(row: FaultRow, nodes: Sequence[str], leader: str | None) -> str:
    """Describe a link fault: which messages it affected, and how."""
    details = row.details
    message_filter: dict[str, Any] = details.get("match") or {}
    message_type = details.get("message") or message_filter.get("message")
    count = message_filter.get("count")
    share = details.get("probability")
    noun = f"{printable(message_type)!r} message".replace("'", '"') if message_type else "message"

    if count == 1:
        subject = f"one {noun}"
    elif count:
        subject = f"{count} {noun}s"
    else:
        subject = f"{noun}s"
    if isinstance(share, float) and share < 1:
        subject = f"{share * 100:g} % of the {subject}"
    verb = "was" if count == 1 else "were"
    return f"{subject}{_link_phrase(row, nodes, leader)} {verb} {_effect_on_messages(row)}"


def _link_phrase(row: FaultRow, nodes: Sequence[str], leader: str | None) -> str:
    """Return who sends and receives the messages of a fault: " from n1 to the leader", " between nodes"."""
    message_filter = row.details.get("match") or {}
    source = row.details.get("from") or message_filter.get("from")
    dest = row.details.get("to") or message_filter.get("to")
    if isinstance(source, list) and isinstance(dest, list) and {*source} == {*dest}:
        return " between nodes" if {*source} == {*nodes} else f" between {name_nodes(source)}"
    if source or dest:
        ends = (("from", source), ("to", dest))
        return "".join(f" {word} {_name_endpoint(end, nodes)}" for word, end in ends if end)
    return f" from and to {name_nodes(row.targets, leader)}" if row.targets else ""


def _effect_on_messages(row: FaultRow) -> str:
    match row.kind:
        case "delay":
            delay = _delay_text(row.details)
            return f"delayed by {space_units(delay)}" if delay else "held back"
        case "loss":
            return "lost"
        case "duplicate":
            return "delivered twice"
        case "reorder":
            return "reordered"
        case _:  # "bandwidth"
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


def _name_endpoint(end: object, nodes: Sequence[str]) -> str:
    """Name a sender or receiver, which the experiment gives as a list of nodes, one node, or a role such as "leader".

    A role is not replaced by a node's name, because the node that has it can change during the fault.
    """
    if isinstance(end, list):
        return name_nodes([str(node) for node in end])
    if end == "leader":
        return "the leader"
    return printable(str(end) if end in nodes else f"{end} nodes")


def _in_node_order(unsorted: Iterable[str], nodes: Sequence[str]) -> list[str]:
    """Sort names in the order of `nodes`, with other names last."""
    positions = {node: position for position, node in enumerate(nodes)}
    return sorted(unsorted, key=lambda name: (positions.get(name, len(positions)), name))
