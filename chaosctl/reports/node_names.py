"""Name nodes in a sentence. A long list is only counted, and the leader is marked."""

from collections.abc import Sequence

from chaosctl.support.text import printable

MAX_NAMES = 5
"""A sentence counts the nodes if there are more than this."""


def name_nodes(nodes: Sequence[str], leader: str | None = None) -> str:
    """Return nodes as a sentence names them: "n2 (leader)", "n1 and n2", "n1, n2, n3", "7 nodes"."""
    if len(nodes) > MAX_NAMES:
        return f"{len(nodes)} nodes"
    names = [f"{node} (leader)" if node == leader else node for node in nodes]
    return printable(" and ".join(names) if len(names) == 2 else ", ".join(names))
