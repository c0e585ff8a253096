"""Say in English what a partition does, such as "isolates n2" or "separates n1, n2 from n3, n4".

The row of a partition may have a named shape, groups of nodes, or only the blocked links (`cuts`). We describe the
first of these that it has. If the links are exactly those between two groups, we describe those groups.
"""

from collections.abc import Iterable, Sequence
from itertools import product

from chaosctl.analysis.history.records import FaultRow
from chaosctl.reports.node_names import name_nodes

PARTITION_SHAPES = {
    "star": "leaves {} as the only connection between the other nodes",
    "bridge": "splits the nodes into two halves, and only {} reaches both",
    "chain": "leaves only a chain of connections, with {} at one end",
    "ring": "leaves each node connected to a different majority",
}
"""What a partition of each named shape does. `{}` is the node at its centre."""


def describe_partition(row: FaultRow, all_nodes: Sequence[str], leader: str | None, *, subject: str) -> str:
    """Return a clause such as "partition isolates n2". `subject` is what the clause calls the partition."""
    shape = str(row.details.get("shape", ""))
    if shape in PARTITION_SHAPES:
        centre = name_nodes(row.targets[:1])
        return f"{subject} {PARTITION_SHAPES[shape].format(centre)}"

    groups = row.groups or _two_sides(row, all_nodes)
    if groups:
        return f"{subject} {_split_phrase(groups, leader)}"

    if shape == "one-way" and row.cuts:
        senders = _in_node_order({source for source, _ in row.cuts}, all_nodes)
        receivers = _in_node_order({dest for _, dest in row.cuts}, all_nodes)
        return f"one-way {subject} blocks all messages{_direction_phrase(senders, receivers, all_nodes, leader)}"

    undirected_links = {frozenset(link) for link in row.cuts}
    return f"{subject} blocks {len(undirected_links)} links"


def _split_phrase(groups: Sequence[Sequence[str]], leader: str | None) -> str:
    """Return "isolates n1", "separates n1 from n2" or "splits the nodes into n1 | n2 | n3"."""
    smallest_first = sorted(groups, key=len)
    sides = [", ".join(name_nodes([node], leader) for node in group) for group in smallest_first]
    if len(groups) != 2:
        return f"splits the nodes into {' | '.join(sides)}"

    smaller, larger = smallest_first
    if len(smaller) == 1 and len(larger) > 1:
        return f"isolates {sides[0]}"
    return f"separates {sides[0]} from {sides[1]}"


def _two_sides(row: FaultRow, all_nodes: Sequence[str]) -> list[list[str]]:
    """Return two groups if the blocked links are exactly those between them, or else an empty list.

    The links n1-n2 and n1-n3, each in both directions, give [n1] and [n2, n3]. A node in neither group may reach both.
    """
    blocked = {(source, dest) for source, dest in row.cuts}
    if not blocked:
        return []
    # Guess the groups from one node: `left` cannot reach that node, and `right` is all that `left` cannot reach.
    # Any node would do. `max` only makes the choice repeatable. The last line tests the guess.
    _, any_node = max(blocked)
    left = _in_node_order({source for source, dest in blocked if dest == any_node}, all_nodes)
    right = _in_node_order({dest for source, dest in blocked if source in left}, all_nodes)
    crossing = {*product(left, right), *product(right, left)}
    return [left, right] if blocked == crossing else []


def _direction_phrase(
    senders: Sequence[str], receivers: Sequence[str], all_nodes: Sequence[str], leader: str | None
) -> str:
    """Return " from n1 to n2". An end that consists of all other nodes is omitted."""
    involves_all = set(all_nodes) <= {*senders, *receivers}
    is_from_all_others = involves_all and len(receivers) == 1
    is_to_all_others = involves_all and len(senders) == 1
    source = "" if is_from_all_others else f" from {name_nodes(senders, leader)}"
    dest = "" if is_to_all_others else f" to {name_nodes(receivers, leader)}"
    return source + dest


def _in_node_order(unsorted: Iterable[str], all_nodes: Sequence[str]) -> list[str]:
    """Sort names in the order of `all_nodes`, with other names last."""
    positions = {node: position for position, node in enumerate(all_nodes)}
    return sorted(unsorted, key=lambda name: (positions.get(name, len(positions)), name))
