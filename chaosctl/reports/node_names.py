"""Name nodes in a sentence. A long list is only counted, and a single node that leads is called the leader."""

from collections.abc import Sequence

from chaosctl.text import printable

MAX_NAMES = 5
"""A sentence counts the nodes if there are more than this."""


def name_nodes(nodes: Sequence[str], leader: str | None = None) -> str:
    """Return nodes as a sentence names them: "n2, the leader,", "n1 and n2", "n1, n2, n3", "7 nodes"."""
    if len(nodes) > MAX_NAMES:
        return f"{len(nodes)} nodes"
    if len(nodes) == 1 and nodes[0] == leader:
        return printable(f"{nodes[0]}, the leader,")
    return printable(" and ".join(nodes) if len(nodes) == 2 else ", ".join(nodes))
