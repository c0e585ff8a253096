"""Say in English what a fault does to the traffic on links: a delay, loss, duplication, reordering, limit or reset.

    30 % of the "vote" messages    from n1 to the leader    are delayed by 50 ms
    _messages_phrase               link_phrase              _effect_phrase

The words come from the settings of the fault in the experiment file, which `FaultRow.details` records.
"""

from collections.abc import Sequence
from typing import Any

from chaosctl.analysis.history.records import FaultRow
from chaosctl.reports.formatting import space_units
from chaosctl.reports.node_names import name_nodes
from chaosctl.support.text import printable


def describe_link_fault(row: FaultRow, all_nodes: Sequence[str], leader: str | None) -> str:
    """Return a clause that says which messages a fault affects, and how."""
    are = "is" if message_limit(row) == 1 else "are"
    return f"{_messages_phrase(row)}{link_phrase(row, all_nodes, leader)} {are} {_effect_phrase(row)}"


def message_limit(row: FaultRow) -> int | None:
    """Return how many messages a fault is to hit, or None if it has no such limit."""
    return _match_table(row).get("count")


def link_phrase(row: FaultRow, all_nodes: Sequence[str], leader: str | None) -> str:
    """Return who sends and receives the messages of a fault: " from n1 to the leader", " between nodes"."""
    source = _setting(row, "from")
    dest = _setting(row, "to")
    if isinstance(source, list) and isinstance(dest, list) and set(source) == set(dest):
        return " between nodes" if set(source) == set(all_nodes) else f" between {name_nodes(source)}"
    if source or dest:
        from_phrase = f" from {_name_endpoint(source, all_nodes)}" if source else ""
        to_phrase = f" to {_name_endpoint(dest, all_nodes)}" if dest else ""
        return from_phrase + to_phrase
    return f" from and to {name_nodes(row.targets, leader)}" if row.targets else ""


def _setting(row: FaultRow, key: str) -> Any:
    """Return a setting that may be written on the fault itself or in its `match` table."""
    return row.details.get(key) or _match_table(row).get(key)


def _match_table(row: FaultRow) -> dict[str, Any]:
    return row.details.get("match") or {}


def _messages_phrase(row: FaultRow) -> str:
    """Return "messages", "one message" or '30 % of the "vote" messages'."""
    message_type = _setting(row, "message")
    noun = f"{printable(message_type)!r} message".replace("'", '"') if message_type else "message"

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
        case {"min": low}:
            return f"at least {low}"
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
