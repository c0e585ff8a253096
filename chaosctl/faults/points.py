"""Triggers at named points, the steps of a protocol at which a node can crash or stall by itself.

With `when = { point = "n1/voter.vote:pre#2" }`, a crash should hit n1 exactly before its second vote. A kill from the
runner would come too late, so the runner *arms* the point in advance and the node does the rest (`node/points.py`).
That works only if the node is known in advance. Otherwise the node reports the point, and the fault starts then.
"""

from typing import NamedTuple

from chaosctl.experiment.model import When
from chaosctl.experiment.validation.faults import POINT_SYNTAX
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault
from chaosctl.faults.targets import LEADER_KEYWORDS, resolve_target, sort_nodes, target_names
from chaosctl.node.points import EVERY_POINT


class TriggerPoint:
    """A parsed `when.point`. In `n1/voter.vote:pre#2`, `node` is "n1", `name` is "voter.vote:pre", and `nth` is 2.

    `node` may also be a role or "leader". None means any node that hosts the point's role.
    """

    def __init__(self, when: When) -> None:
        parts = POINT_SYNTAX.fullmatch(when.point or "")
        assert parts is not None, f"validation accepted the invalid point {when.point!r}"
        self.name = parts["name"]
        self.node: str | None = parts["node"] or when.node
        self.nth = int(parts["nth"]) if parts["nth"] else when.nth

    def nodes(self, control: Control) -> list[str]:
        """Return the nodes to arm the point on: the named ones, or else all hosts of its role."""
        if self.node is not None and self.node not in LEADER_KEYWORDS:
            return resolve_target(self.node, control)
        role = self.name.partition(".")[0]
        return sort_nodes(control.placement.get(role, control.nodes), control)


class PointPass(NamedTuple):
    """The `nth` time that a node reaches a named point."""

    node: str
    point: str
    nth: int


def self_acting_nodes(fault: Fault, point: TriggerPoint, control: Control) -> list[str]:
    """Return the nodes that can crash or stall by themselves at the point. Empty if they can only report it.

    The fault's target must be known now, and must be the node that reaches the point.
    """
    if fault.at_point == "report":
        return []

    # `EVERY_POINT` ("*") matches whichever points a node passes next, so almost no time goes by. A target such as
    # "leader" can therefore be resolved now.
    if point.name == EVERY_POINT and fault.target is not None:
        return resolve_target(fault.target, control)
    if point.node in LEADER_KEYWORDS or not LEADER_KEYWORDS.isdisjoint(target_names(fault.target)):
        return []  # Another node may lead by the time the point is reached.

    nodes_at_point = point.nodes(control)
    if fault.target is None:
        # The fault is meant for the first node that reaches the point. If we armed several, each of them would act.
        return nodes_at_point if len(nodes_at_point) == 1 else []
    targets = resolve_target(fault.target, control)
    if point.node is None or targets == nodes_at_point:
        return targets
    return []  # One node reaches the point, and the fault hits another.
