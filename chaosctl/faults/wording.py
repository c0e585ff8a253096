"""The words with which each kind of fault describes itself in reports."""

from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Literal, NamedTuple

from chaosctl.support.text import printable

Roles = Mapping[str, str]
"""The words that stand in brackets after the name of a node, such as "leader"."""

NO_ROLES: Roles = MappingProxyType({})

MAX_NAMES = 5
"""A sentence counts the nodes if there are more than this."""


class Names(NamedTuple):
    """The nodes of a run, for a sentence about some of them, and the tense of that sentence."""

    all_nodes: Sequence[str]
    roles: Roles = NO_ROLES
    is_past: bool = False

    def verb(self, present: str, past: str) -> str:
        return past if self.is_past else present

    def be(self, count: int | None) -> str:
        """Return "is", "are", "was" or "were"."""
        return self.verb("is", "was") if count == 1 else self.verb("are", "were")

    def of(self, nodes: Sequence[str]) -> str:
        return name_nodes(nodes, self.roles)

    def in_order(self, unsorted: Iterable[str]) -> list[str]:
        """Sort names in the order of `all_nodes`, with other names last."""
        positions = {node: position for position, node in enumerate(self.all_nodes)}
        return sorted(unsorted, key=lambda name: (positions.get(name, len(positions)), name))


class LifelineNotes(NamedTuple):
    """How a sequence diagram draws a fault on the lifelines of its targets."""

    sign: Literal["fault", "pause"]
    start_words: str
    end_words: str


def name_nodes(nodes: Sequence[str], roles: Roles = NO_ROLES) -> str:
    """Return nodes as a sentence names them: "n2 (leader)", "n1 and n2", "n1, n2, n3", "7 nodes"."""
    if len(nodes) > MAX_NAMES:
        return f"{len(nodes)} nodes"
    names = [f"{node} ({roles[node]})" if roles.get(node) else node for node in nodes]
    return printable(" and ".join(names) if len(names) == 2 else ", ".join(names))
