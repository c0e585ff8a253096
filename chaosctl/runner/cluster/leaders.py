"""Tracks which nodes claim to be leader during a run, so that faults can target them.

Checks do not use this. They derive the terms from the recording, in `history/leadership.py`.
"""

from collections.abc import Iterable
from typing import NamedTuple

from chaosctl.analysis.history.records import EventRow


class Leaders:
    """The current claims to leadership. During a partition, there may be several."""

    def __init__(self) -> None:
        self._claims: dict[str, _Claim] = {}

    def add(self, elected: EventRow) -> None:
        """Note that a node announced its election. Protocols without terms or epochs always use term 0."""
        term = elected.fields.get("term", elected.fields.get("epoch", 0))
        self._claims[elected.node] = _Claim(int(term), elected.time)

    def discard(self, node: str) -> None:
        """Drop a node's claim, if it has one."""
        self._claims.pop(node, None)

    def among(self, nodes: Iterable[str]) -> list[str]:
        """Return those nodes that lead: highest term first, then most recent first."""
        leading = [node for node in nodes if node in self._claims]
        return sorted(leading, key=lambda node: self._claims[node], reverse=True)


class _Claim(NamedTuple):
    term: int
    since_ns: int
