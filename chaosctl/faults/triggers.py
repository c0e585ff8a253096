"""Triggers start or end a fault when a message is sent, an event is emitted, or a named point is reached.

Each match counts with the trigger's `probability`. If both `from` and `to` are given, each link has its own count. A
message or event trigger fires at the `nth` match and at every later one; the schedule limits the repetitions.

In an application, all replicas and connections share one count: which of them gets a request is a matter of chance.
"""

import difflib
from collections import Counter

from chaosctl.experiment.fault_validation import POINT
from chaosctl.experiment.model import When
from chaosctl.faults.control import Control
from chaosctl.faults.targets import LEADER_WORDS, in_order, matcher, resolve
from chaosctl.history.records import Event
from chaosctl.network.labelled import LabelledMessage

MAX_REMEMBERED_LABELS = 1000
MAX_SUGGESTED_LABELS = 3


class Trigger:
    """An armed `when` or `until`. `seen` counts its matches since it was created."""

    def __init__(self, when: When, control: Control) -> None:
        self.when = when
        self.message = when.message
        self.point = Point(when) if when.point is not None else None
        self.seen = 0
        self._random = control.random
        self._is_source = matcher(when.source, control)
        self._is_dest = matcher(when.dest, control)
        self._is_node = matcher(self.point.node if self.point else when.node, control)
        self._is_per_link = when.source is not None and when.dest is not None
        self._seen_per_link: Counter[tuple[str, str]] = Counter()
        self._armed_ns = control.now_ns()
        self._seen_per_request: Counter[int | None] = Counter()
        self._labels = SeenLabels()  # Of all messages between `from` and `to`.

    def saw_message(self, process: str, dest: str, message_type: str) -> bool:
        """Count a sent message if it matches, and return whether the trigger fires."""
        if message_type != self.message or not self._is_source(process) or not self._is_dest(dest):
            return False
        if not self._count_match():
            return False
        if not self._is_per_link:
            return self.seen >= self.when.nth
        self._seen_per_link[process, dest] += 1
        return self._seen_per_link[process, dest] >= self.when.nth

    def saw_labelled(self, message: LabelledMessage) -> bool:
        """Count a message of an application if it matches, and return whether the trigger fires."""
        if not self._is_source(message.source) or not self._is_dest(message.dest):
            return False
        self._labels.add(message.label)
        if message.label != self.message:
            return False
        is_of_new_request = message.request_ns is not None and message.request_ns >= self._armed_ns
        if self.when.with_id and not is_of_new_request:
            return False
        if not self._count_match():
            return False

        request = message.request_ns if self.when.with_id else None
        self._seen_per_request[request] += 1
        return self._seen_per_request[request] >= self.when.nth

    def saw_event(self, event: Event) -> bool:
        """Count an event if it matches, and return whether the trigger fires."""
        if event.event != self.when.event or not self._is_node(event.node):
            return False
        return self._count_match() and self.seen >= self.when.nth

    def saw_point(self, node: str, name: str, nth: int) -> bool:
        """Return whether the trigger fires. For points, the node does the counting and supplies `nth`."""
        if self.point is None or (self.point.name, self.point.nth) != (name, nth) or not self._is_node(node):
            return False
        return self._count_match()

    def __str__(self) -> str:
        """Explain why the trigger has not fired, for the report."""
        seen = max(self._seen_per_request.values(), default=self.seen)
        matches = f"only {seen}" if seen else "none"
        reason = f"it waits for {self._describe_wanted()}, but {matches} matched"
        hint = self._labels.hint(self.when.message)
        return f"{reason}. {hint}" if hint else reason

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
        places = (("from", when.source), ("to", when.dest), ("on", when.node))
        wanted += "".join(f" {word} {place}" for word, place in places if place)
        if when.with_id:
            wanted += " with the ID of a request"
        return wanted

    def _count_match(self) -> bool:
        """Count a match with the trigger's probability, and return whether it was counted."""
        if self.when.probability < 1 and self._random.random() >= self.when.probability:
            return False
        self.seen += 1
        return True


class SeenLabels:
    """The labels of an application's messages. No file declares them, so only a run shows that one is misspelt."""

    def __init__(self) -> None:
        self._labels: set[str] = set()

    def add(self, label: str) -> None:
        if len(self._labels) < MAX_REMEMBERED_LABELS:
            self._labels.add(label)

    def hint(self, wanted: str | None) -> str:
        """Return a sentence, without a full stop, with the labels nearest to one that was never seen. Otherwise ""."""
        if not wanted or not self._labels or wanted in self._labels:
            return ""
        nearest = difflib.get_close_matches(wanted, self._labels, MAX_SUGGESTED_LABELS, cutoff=0)
        return "The nearest labels were " + ", ".join(f'"{label}"' for label in nearest)


class Point:
    """A parsed `when.point`, such as `voter.vote:pre` or, with node and pass, `n1/voter.vote:pre#2`.

    `node` may also be a role or "leader". None means any node that hosts the point's role.
    """

    def __init__(self, when: When) -> None:
        parts = POINT.fullmatch(when.point or "")
        assert parts is not None, f"validation accepted the invalid point {when.point!r}"
        self.name = parts["name"]
        self.node: str | None = parts["node"] or when.node
        self.nth = int(parts["nth"]) if parts["nth"] else when.nth

    def nodes(self, control: Control) -> list[str]:
        """Return the nodes to arm the point on: the named ones, or else all hosts of its role."""
        if self.node is not None and self.node not in LEADER_WORDS:
            return resolve(self.node, control)
        role = self.name.partition(".")[0]
        return in_order(control.placement.get(role, control.nodes), control)
