"""Describe faults in English, so that all reports name a fault in the same way.

    describe_fault          n2 crashes
    describe_with_times     A partition isolates n1 from 4.000 s to 6.000 s
    list_active_faults      partition "split" isolates n1 from 4.000 s to 6.000 s

A `FaultRow` has the nodes that a fault hit (`targets`) and its settings (`details`), whose keys depend on the kind of
fault. A `FaultPeriod` adds when it began and ended.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import permutations, product
from types import MappingProxyType
from typing import Any

from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.records import FaultRow
from chaosctl.reports.formatting import space_units, time_text
from chaosctl.support.text import plural, printable

Roles = Mapping[str, str]
"""The words that stand in brackets after the name of a node, such as "leader"."""

NO_ROLES: Roles = MappingProxyType({})

MAX_LISTED_FAULTS = 3

MAX_NAMES = 5
"""A sentence counts the nodes if there are more than this."""


DATA_LOSS_BY_DISK_MODE = {
    "wipe": "all data",
    "lose-tail": "the last synced writes",
    "lose-unsynced": "unsynced writes",
}

DISK_FAULT_PHRASES = {"slow": "is slow", "full": "is full", "fsync-error": "fails to sync"}

PARTITION_SHAPES = {
    "star": "leaves {} as the only connection between the other nodes",
    "bridge": "splits the nodes into two halves, and only {} reaches both",
    "chain": "leaves only a chain of connections, with {} at one end",
    "ring": "leaves each node connected to a different majority",
}
"""What a partition of each named shape does. `{}` is the node at its centre."""


def describe_fault(row: FaultRow, all_nodes: Sequence[str]) -> str:
    """Describe a fault as the start of a sentence, without times or a full stop."""
    clause = fault_clause(row, all_nodes, roles=NO_ROLES)
    # A name such as "n2" must not become "N2".
    starts_with_node_name = row.kind in ("crash", "pause", "disconnect")
    return clause if starts_with_node_name else clause[:1].upper() + clause[1:]


def describe_with_times(fault: FaultPeriod, all_nodes: Sequence[str], run_end_ns: int) -> str:
    """Describe a fault as `describe_fault` does, and add when it was active."""
    return describe_fault(fault.row, all_nodes) + _time_phrase(fault, run_end_ns)


def describe_ineffective(row: FaultRow, all_nodes: Sequence[str]) -> str:
    """Describe a fault that had no effect. If it was for one link, name that: two followers may never talk."""
    has_both_ends = "from" in row.details and "to" in row.details
    if not has_both_ends:
        return f'fault "{row.name}" starts, but affects nothing'
    link = f" between {name_nodes(row.targets)}" if row.kind == "partition" else _link_phrase(row, all_nodes, NO_ROLES)
    return f'fault "{row.name}" starts, but hits no message{link}'


def list_active_faults(active: Sequence[FaultPeriod], all_nodes: Sequence[str], run_end_ns: int) -> str:
    """Return the name, nodes and times of the last few of these faults, on one line."""
    if not active:
        return "none active"
    return "; ".join(_list_entry(fault, all_nodes, run_end_ns) for fault in active[-MAX_LISTED_FAULTS:])


def name_and_kind(row: FaultRow) -> str:
    """Return "split (partition)", or only the name if that contains the kind."""
    return row.name if row.kind in row.name else f"{row.name} ({row.kind})"


def affected_nodes(row: FaultRow) -> str:
    """Return the sides of a partition, "n1 | n2,n3", or else the targets."""
    return " | ".join(",".join(group) for group in row.groups) or ",".join(row.targets)


def name_nodes(nodes: Sequence[str], roles: Roles = NO_ROLES) -> str:
    """Return nodes as a sentence names them: "n2 (leader)", "n1 and n2", "n1, n2, n3", "7 nodes"."""
    if len(nodes) > MAX_NAMES:
        return f"{len(nodes)} nodes"
    names = [f"{node} ({roles[node]})" if roles.get(node) else node for node in nodes]
    return printable(" and ".join(names) if len(names) == 2 else ", ".join(names))


def fault_clause(row: FaultRow, all_nodes: Sequence[str], roles: Roles) -> str:
    """Describe a fault as `describe_fault` does, but without a capital letter."""
    targets = row.targets
    details = row.details
    subject = name_nodes(targets, roles)
    is_one = len(targets) == 1
    are = "is" if is_one else "are"
    match row.kind:
        case "partition":
            text = "a " + _describe_partition(row, all_nodes, roles, subject="partition")
        case "crash":
            crash = "crashes" if is_one else "crash"
            verb = f"{are} stopped with SIGTERM" if details.get("signal") == "TERM" else crash
            data_loss = DATA_LOSS_BY_DISK_MODE.get(str(details.get("disk")))
            text = f"{subject} {verb}, losing {data_loss}" if data_loss else f"{subject} {verb}"
        case "pause":
            text = f"{subject} {are} paused"
        case "stall":
            text = f"one task of {subject} is stalled"
        case "operator":
            text = f'an operator sends "{details.get("command", "")}" to {subject}'
        case "command":
            command = " ".join(details.get("start", ()))
            text = f'the command "{command}" runs'
        case "disconnect":
            text = f"{subject} {'loses its' if is_one else 'lose their'} connections"
        case "clock":
            text = f"the {plural(len(targets), 'clock')} of {subject} {_clock_errors(row, are)}"
        case "disk":
            symptom = DISK_FAULT_PHRASES.get(str(details.get("mode")), "fails")
            text = f"the disk of {subject} {symptom}"
        case "delay" | "loss" | "duplicate" | "reorder" | "bandwidth":
            text = _describe_link_fault(row, all_nodes, roles)
        case "reset" | "half-open" | "status":
            text = _describe_connection_fault(row, _link_phrase(row, all_nodes, roles))
        case _:
            text = f'the fault "{row.name or row.kind}" is active'
    return printable(text)


def _describe_connection_fault(row: FaultRow, link: str) -> str:
    details = row.details
    if row.kind == "status":
        for_mail = f" (mails with {details['mail_status']})" if "mail_status" in details else ""
        return f"calls{link} are answered with status {details.get('status')}{for_mail}"
    return f"connections{link} are {'reset at random' if 'probability' in details else row.kind}"


def _clock_errors(row: FaultRow, are: str) -> str:
    """Return "is 2 s ahead and is 10 % slow". `are` is that verb in the right number."""
    errors = []
    if offset_s := row.details.get("offset"):
        direction = "ahead" if offset_s > 0 else "behind"
        errors.append(f"{are} {abs(offset_s):g} s {direction}")
    if drift := row.details.get("drift"):
        pace = "fast" if drift > 0 else "slow"
        errors.append(f"{are} {abs(drift) * 100:g} % {pace}")
    return " and ".join(errors) or f"{are} wrong"


def _list_entry(fault: FaultPeriod, all_nodes: Sequence[str], run_end_ns: int) -> str:
    """Describe a fault, beginning with its kind and its name in the experiment file."""
    row = fault.row
    if row.kind == "crash":
        by_whom = " by chaosctl" if fault.is_cut_short else ""
        restarted = f", restarted{by_whom} at {time_text(fault.end_ns)}" if fault.end_ns < run_end_ns else ""
        return f"crash of {name_nodes(row.targets)} at {time_text(fault.start_ns)}{restarted}"

    label = row.kind if row.name in ("", row.kind) else row.kind + printable(f' "{row.name}"')
    if row.kind == "partition":
        clause = printable(_describe_partition(row, all_nodes, roles=NO_ROLES, subject=label))
    else:
        clause = f"{label}: {fault_clause(row, all_nodes, roles=NO_ROLES)}"
    return clause + _time_phrase(fault, run_end_ns)


def _time_phrase(fault: FaultPeriod, run_end_ns: int) -> str:
    """Return " at 1.000 s" or " from 1.000 s to 2.000 s"."""
    if message_limit(fault.row):
        return ""  # The fault was active while it waited for its messages. That does not say when it hit them.

    start = time_text(fault.start_ns)
    end_ns = min(fault.end_ns, fault.row.resume_ns)
    end = time_text(end_ns)
    if fault.row.kind in ("crash", "command") or start == end:
        return f" at {start}"
    if end_ns >= run_end_ns:
        return f" from {start} to the end of the run"
    return f" from {start} to {end}"


# Faults on links: delay, loss, duplication, reordering, limit and reset.


def _describe_link_fault(row: FaultRow, all_nodes: Sequence[str], roles: Roles) -> str:
    """Return a clause that says which messages a fault affects, and how.

    It has three parts:

        30 % of the "vote" messages    from n1 to the leader    are delayed by 50 ms
        _messages_phrase               _link_phrase             _effect_phrase
    """
    are = "is" if message_limit(row) == 1 else "are"
    return f"{_messages_phrase(row)}{_link_phrase(row, all_nodes, roles)} {are} {_effect_phrase(row)}"


def message_limit(row: FaultRow) -> int | None:
    """Return how many messages a fault is to hit, or None if it has no such limit."""
    return _match_table(row).get("count")


def _link_phrase(row: FaultRow, all_nodes: Sequence[str], roles: Roles) -> str:
    """Return who sends and receives the messages of a fault: " from n1 to the leader", " between nodes"."""
    source = _setting(row, "from")
    dest = _setting(row, "to")
    if isinstance(source, list) and isinstance(dest, list) and set(source) == set(dest):
        return " between nodes" if set(source) == set(all_nodes) else f" between {name_nodes(source)}"
    if source or dest:
        from_phrase = f" from {_name_endpoint(source, all_nodes)}" if source else ""
        to_phrase = f" to {_name_endpoint(dest, all_nodes)}" if dest else ""
        return from_phrase + to_phrase
    ends = [*row.details.get("regions", ()), *row.targets]
    return f" from and to {name_nodes(ends, roles)}" if ends else ""


def _setting(row: FaultRow, key: str) -> Any:
    """Return a setting that may be written on the fault itself or in its `match` table."""
    return row.details.get(key) or _match_table(row).get(key)


def _match_table(row: FaultRow) -> dict[str, Any]:
    return row.details.get("match") or {}


def _messages_phrase(row: FaultRow) -> str:
    """Return "messages", "one message" or '30 % of the "vote" messages'."""
    message_type = _setting(row, "message")
    noun = f'"{printable(message_type)}" message' if message_type else "message"

    count = message_limit(row)
    if count == 1:
        messages = f"one {noun}"
    elif count:
        messages = f"{count} {noun}s"
    else:
        messages = f"{noun}s"

    share = row.details.get("probability")
    if isinstance(share, float) and share < 1:
        return f"{share * 100:g} % of the {messages}"
    return messages


def _effect_phrase(row: FaultRow) -> str:
    if row.kind == "delay":
        delay = _delay_text(row.details)
        return f"delayed by {space_units(delay)}" if delay else "held back"
    if row.kind == "bandwidth":
        return f"limited to {row.details.get('bytes_per_second')} bytes per second and link"
    return {"loss": "lost", "duplicate": "delivered twice", "reorder": "reordered"}[row.kind]


def _delay_text(details: dict[str, Any]) -> str | None:
    """Return a delay's amount, range or distribution, or None if messages wait for the end of the fault."""
    match details.get("amount") or details.get("latency"):
        case {"random": [low, high]} | {"min": low, "max": high}:
            return f"{low} to {high}"
        case str(fixed) | {"distribution": "constant", "mean": fixed}:
            return str(fixed)
        case {"mean": mean}:
            return f"{mean} on average"
        case {"median": median}:
            return f"a median of {median}"
        case other:
            return "varying times" if other else None


def _name_endpoint(endpoint: object, all_nodes: Sequence[str]) -> str:
    """Name a sender or receiver, which the experiment gives as a list of nodes, one node, or a role such as "leader".

    A role is not replaced by a node's name, because the node that has it can change during the fault.
    """
    if isinstance(endpoint, list):
        return name_nodes([str(node) for node in endpoint])
    if endpoint == "leader":
        return "the leader"
    return printable(str(endpoint) if endpoint in all_nodes else f"{endpoint} nodes")


# Partitions.


def _describe_partition(row: FaultRow, all_nodes: Sequence[str], roles: Roles, *, subject: str) -> str:
    """Return a clause such as "partition isolates n2". `subject` is what the clause calls the partition.

    The row of a partition may have a named shape, groups of nodes, or only the blocked links (`cuts`). We describe the
    first of these that it has. If the links are exactly those between two groups, we describe those groups.
    """
    shape = str(row.details.get("shape", ""))
    if shape in PARTITION_SHAPES:
        centre = name_nodes(row.targets[:1])
        return f"{subject} {PARTITION_SHAPES[shape].format(centre)}"

    if shape == "link":
        left, right = (name_nodes(row.details[end], roles) for end in ("from", "to"))
        if len(row.targets) == 2:
            return f"{subject} blocks the link between {left} and {right}"
        return f"{subject} blocks the links of {left} with {right}"

    groups = row.groups or sides_of({(source, dest) for source, dest in row.cuts}, all_nodes)
    regions = row.details.get("regions")
    if regions or row.groups or len(groups) == 2:
        phrase = _isolation_phrase(regions, row.targets, roles) if regions else _split_phrase(groups, roles)
        return f"{subject} {phrase}"

    if shape == "one-way" and row.cuts:
        senders = _in_node_order({source for source, _ in row.cuts}, all_nodes)
        receivers = _in_node_order({dest for _, dest in row.cuts}, all_nodes)
        return f"one-way {subject} blocks all messages{_direction_phrase(senders, receivers, all_nodes, roles)}"

    undirected_links = {frozenset(link) for link in row.cuts}
    return f"{subject} blocks {len(undirected_links)} links"


def _isolation_phrase(regions: Sequence[str], nodes: Sequence[str], roles: Roles) -> str:
    """Return "isolates the region eu: n3 and n4"."""
    members = f": {name_nodes(nodes, roles)}" if nodes else ""
    return f"isolates the {plural(len(regions), 'region')} {name_nodes(regions)}{members}"


def _split_phrase(groups: Sequence[Sequence[str]], roles: Roles) -> str:
    """Return "isolates n1", "separates n1 from n2" or "splits the nodes into n1 | n2 | n3"."""
    smallest_first = sorted(groups, key=len)
    sides = [", ".join(name_nodes([node], roles) for node in group) for group in smallest_first]
    if len(groups) != 2:
        return f"splits the nodes into {' | '.join(sides)}"

    smaller, larger = smallest_first
    if len(smaller) == 1 and len(larger) > 1:
        return f"isolates {sides[0]}"
    return f"separates {sides[0]} from {sides[1]}"


def sides_of(blocked: Collection[tuple[str, str]], all_nodes: Sequence[str]) -> list[list[str]]:
    """Return groups of nodes if the blocked links are exactly those between them, or else an empty list.

    The links n1-n2 and n1-n3, each in both directions, give [n1] and [n2, n3]. A node in no group may reach all.
    """
    sides: dict[frozenset[str], list[str]] = {}  # By the nodes that they cannot reach.
    for node in _in_node_order({node for link in blocked for node in link}, all_nodes):
        sides.setdefault(frozenset(dest for source, dest in blocked if source == node), []).append(node)
    crossing = {link for left, right in permutations(sides.values(), 2) for link in product(left, right)}
    return list(sides.values()) if set(blocked) == crossing else []


def _direction_phrase(senders: Sequence[str], receivers: Sequence[str], all_nodes: Sequence[str], roles: Roles) -> str:
    """Return " from n1 to n2". An end is omitted if it has several nodes, and these are all the others."""
    involves_all = set(all_nodes) <= {*senders, *receivers}
    is_from_all_others = involves_all and len(receivers) == 1 < len(senders)
    is_to_all_others = involves_all and len(senders) == 1 < len(receivers)
    source = "" if is_from_all_others else f" from {name_nodes(senders, roles)}"
    dest = "" if is_to_all_others else f" to {name_nodes(receivers, roles)}"
    return source + dest


def _in_node_order(unsorted: Iterable[str], all_nodes: Sequence[str]) -> list[str]:
    """Sort names in the order of `all_nodes`, with other names last."""
    positions = {node: position for position, node in enumerate(all_nodes)}
    return sorted(unsorted, key=lambda name: (positions.get(name, len(positions)), name))
