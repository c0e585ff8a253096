"""A fault of nodes. Use it with `kind = "freeze.py"`."""

from chaosctl import NodeFault, Nodes, Occurrence


class Freeze(NodeFault):
    """Pauses its targets. `crash` and `restart` take the same arguments."""

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for node in occurrence.targets:
            nodes.pause(node, occurrence)

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for node in occurrence.targets:
            nodes.resume(node, occurrence)
