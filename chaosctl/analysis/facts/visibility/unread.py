"""Tells the updates that may be only on a node without a final read from those that are lost.

    add 1 at n2, ok     final read at n1: []     n2 answers no final read      n2 may still have 1

The run cannot tell whether such an update of a single set or counter is lost, so it does not count as lost.
"""

from collections.abc import Iterable

from chaosctl.analysis.facts.data.undeclared import declaration_of
from chaosctl.analysis.facts.visibility.accesses import Write, incompletely_read_nodes
from chaosctl.recording.recording import Recording


def held_by_unread_nodes(recording: Recording, writes: Iterable[Write]) -> set[Write]:
    """Return those of these updates of a single object that one of the `incompletely_read_nodes` has acknowledged."""
    if declaration_of(recording).is_keyed:
        return set()
    nodes = incompletely_read_nodes(recording)
    return {write for write in writes if write.call.outcome == "ok" and write.call.node in nodes}
