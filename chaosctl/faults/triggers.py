"""Triggers start or end a fault when a message is sent, an event is emitted, or a named point is reached.

For example, `when = { message = "vote", from = "n1", nth = 3 }` fires at the third vote that n1 sends, and at every
later one. The schedule decides how often the fault may repeat.

With `probability = 0.5`, the trigger ignores a random half of the matches. What it counts towards `nth` depends on
the kind of trigger:

- Messages of nodes share one count. But if both `from` and `to` are given, each link has its own.
- The messages of an application are named by labels such as "COMMIT". All links share one
  count, because chance decides which replica gets a request. With `with_id`, each client request has its own count.
- Events share one count.
- The node itself counts how often it passes a point.

With `when = { point = "n1/voter.vote:pre#2" }`, a crash should hit n1 exactly before its second vote. A kill from the
runner would come too late, so the runner *arms* the point in advance and the node does the rest (`node/points.py`).
That works only if the node is known in advance. Otherwise the node reports the point, and the fault starts then.
"""

from collections import Counter
from typing import NamedTuple

from chaosctl.experiment.fault_table import When
from chaosctl.experiment.validation.faults import POINT_SYNTAX
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.labelled import LabelledMessage, SeenLabels, has_label
from chaosctl.faults.network.link import LinkEnds
from chaosctl.faults.row import MissedStart
from chaosctl.faults.targets import asks_for_leader, name_matcher, resolve_target, sort_nodes
from chaosctl.node.host import ArmedPoint
from chaosctl.node.points import EVERY_POINT


class Trigger:
    """Watches for the condition of a `when` or `until`, from the moment when it is created."""

    def __init__(self, when: When, control: Control) -> None:
        self.when = when
        self.point = TriggerPoint(when, control) if when.point is not None else None
        self._random = control.random
        self._armed_ns = control.now_ns()

        self._is_source = name_matcher(when.source, control)
        self._is_dest = name_matcher(when.dest, control)
        self._is_node = self.point.is_node if self.point else name_matcher(when.node, control)
        self._is_per_link = when.source is not None and when.dest is not None

        # How many matches there were. The key is a link, or the time at which a client's request was sent if each
        # request has its own count. The key None holds the shared count.
        self._match_counts: Counter[LinkEnds | int | None] = Counter()
        self._seen_labels = SeenLabels()  # The labels of all messages between `from` and `to`.

    def saw_message(self, source: str, dest: str, message_type: str) -> bool:
        """Count a sent message if it matches, and return whether the trigger fires."""
        if message_type != self.when.message or not self._is_source(source) or not self._is_dest(dest):
            return False
        return self._count((source, dest) if self._is_per_link else None)

    def saw_labelled(self, message: LabelledMessage) -> bool:
        """Count a message of an application if it matches, and return whether the trigger fires."""
        if not self._is_source(message.source) or not self._is_dest(message.dest):
            return False
        self._seen_labels.add(message.label)
        if not has_label(message.label, self.when.message or ""):
            return False
        # Late messages of an earlier request carry an ID too. Only requests sent since the trigger's creation count.
        is_of_new_request = message.request_ns is not None and message.request_ns >= self._armed_ns
        if self.when.with_id and not is_of_new_request:
            return False
        return self._count(message.request_ns if self.when.with_id else None)

    def saw_event(self, node: str, event: str) -> bool:
        """Count an event if it matches, and return whether the trigger fires."""
        return event == self.when.event and self._is_node(node) and self._count(None)

    def saw_point(self, node: str, name: str, nth: int) -> bool:
        """Return whether the trigger fires. For points, the node does the counting and supplies `nth`."""
        if self.point is None or self.point.name != name or self.point.nth != nth:
            return False
        if not self._is_node(node) or self._skips_by_chance():
            return False

        self._match_counts[None] += 1
        return True

    def why_not_fired(self) -> MissedStart:
        """Explain why the trigger has not fired, for the report."""
        # If each link or request has its own count, report the one that came closest to `nth`.
        best_count = max(self._match_counts.values(), default=0)
        if best_count:
            why = f"it waits for {self._describe_wanted()}, but only {best_count} matched"
            advice = "Lower when.nth, or raise duration"
        else:
            why = f"it waits for {self._describe_wanted()}, but none matched"
            advice = "Change its `when`"
        if hint := self._seen_labels.hint(self.when.message):
            why += f". {hint}"
        return MissedStart(why, advice)

    def _describe_wanted(self) -> str:
        """Return a phrase such as `"vote" message number 3 from n1`."""
        when = self.when
        if when.message:
            wanted = f'"{when.message}" message'
        elif when.event:
            wanted = f'event "{when.event}"'
        else:
            wanted = "point"
        if when.point:
            wanted += f' "{when.point}"'
        if when.nth > 1:
            wanted += f" number {when.nth}"
        for preposition, place in (("from", when.source), ("to", when.dest), ("on", when.node)):
            if place:
                wanted += f" {preposition} {place}"
        if when.with_id:
            wanted += " with the ID of a request"
        return wanted

    def _count(self, key: LinkEnds | int | None) -> bool:
        """Count a match unless chance skips it, and return whether the trigger fires."""
        if self._skips_by_chance():
            return False
        self._match_counts[key] += 1
        return self._match_counts[key] >= self.when.nth

    def _skips_by_chance(self) -> bool:
        """Draw whether to ignore a match."""
        return self.when.probability < 1 and self._random.random() >= self.when.probability


class TriggerPoint:
    """A parsed `when.point`. In `n1/voter.vote:pre#2`, `node` is "n1", `name` is "voter.vote:pre", and `nth` is 2.

    `node` may also be a role or a keyword such as "leader". None means any node that hosts the point's role.
    """

    def __init__(self, when: When, control: Control) -> None:
        parts = POINT_SYNTAX.fullmatch(when.point or "")
        assert parts is not None, f"validation accepted the invalid point {when.point!r}"
        self.name = parts["name"]
        self.node: str | None = parts["node"] or when.node
        self.is_node = name_matcher(self.node, control)
        self.nth = int(parts["nth"]) if parts["nth"] else when.nth

    def nodes(self, control: Control) -> list[str]:
        """Return the nodes to arm the point on: the named ones, or else all hosts of its role."""
        if self.node is not None and not asks_for_leader(self.node, control):
            return [node for node in control.nodes if self.is_node(node)]
        role = self.name.partition(".")[0]
        return sort_nodes(control.placement.get(role, control.nodes), control)

    def arm_to_report(self, control: Control) -> None:
        """Make the nodes report when they reach this point, which they do only for an armed point."""
        for node in self.nodes(control):
            control.arm(node, ArmedPoint(self.name, self.nth, "report"))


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
    # We also resolve it now for a point in the file calls of a real program, because the program's adapter could not
    # report such a point in time.
    resolves_now = point.name == EVERY_POINT or (fault.file_point and point.node is None)
    if resolves_now and fault.target is not None:
        return resolve_target(fault.target, control)
    if asks_for_leader(point.node, control) or asks_for_leader(fault.target, control):
        return []  # Another node may lead by the time the point is reached.

    nodes_at_point = point.nodes(control)
    if fault.target is None:
        # The fault is meant for the first node that reaches the point. If we armed several, each of them would act.
        return nodes_at_point if len(nodes_at_point) == 1 else []
    targets = resolve_target(fault.target, control)
    if point.node is None or targets == nodes_at_point:
        return targets
    return []  # One node reaches the point, and the fault hits another.
