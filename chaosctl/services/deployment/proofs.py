"""Decides whether the outcome that an adapter presumes is proven. `adapter/premises.py` says why the runner must.

There are two kinds of evidence: which faults have touched a node, and what the preflight has shown.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import msgspec

from chaosctl.faults.link_faults import LinkFault
from chaosctl.faults.node_faults import Clock
from chaosctl.faults.partition import Partition
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import HTTP_STATUS, UNCLEAR
from chaosctl.runner.cluster.members import Members
from chaosctl.runner.journaling.journal import Journal
from chaosctl.services.adapter.premises import PRESUMED, KnownShape, Presumption, WholeBody


class Proofs:
    """The evidence of one run. Times are those of the history."""

    def __init__(self, members: Members, journal: Journal) -> None:
        self._members = members
        self._journal = journal
        self._active_faults: dict[int, FaultRow] = {}  # By occurrence.
        self._last_fault_end_ns = -1
        self._last_touch_ns: dict[str, int] = {}  # By node: when the last fault ended that has touched it.
        self._proven: set[KnownShape] = set()
        self._is_provoking = False
        self.last_unproven: KnownShape | None = None
        """The shape of the latest response that the preflight could prove. The preflight resets it."""

    def resolve(self, reply: dict[str, Any], sent_ns: int) -> dict[str, Any]:
        """Return the reply that a client gets for one with a `Presumption`. Its request has left at `sent_ns`."""
        presumption = msgspec.convert(reply.pop(PRESUMED), Presumption)
        for condition in presumption.conditions:
            premise = condition.premise
            holds = self._is_whole(premise, sent_ns) if isinstance(premise, WholeBody) else self._is_known(premise)
            if holds:
                continue
            if isinstance(premise, KnownShape) and premise.meaning == "field":
                reply[UNCLEAR] = True
            return reply | {"text": condition.why, HTTP_STATUS: condition.status}
        return presumption.reply | {"in_reply_to": reply["in_reply_to"]}

    # Bodies without a length.

    def saw_fault(self, row: FaultRow) -> None:
        if row.phase == "applied":
            self._active_faults[row.occurrence] = row
        elif row.phase == "healed" and (applied := self._active_faults.pop(row.occurrence, None)):
            self._last_fault_end_ns = row.time
            for node in self._members.names:
                if _touches(applied, node):
                    self._last_touch_ns[node] = row.time

    def _is_whole(self, body: WholeBody, sent_ns: int) -> bool:
        """Return whether no fault has touched the node that sent a body, since the request left.

        A handler that fails after its headers sends no body at all, and the crash of its database is enough for that.
        So any fault casts doubt on an empty body.
        """
        if body.is_empty and (self._active_faults or self._last_fault_end_ns >= sent_ns):
            return False
        member = self._members.by_name.get(body.node)
        if member is None:  # A host outside the experiment.
            return True
        if member.state != "up" or member.is_exiting:  # A stop may outlast its fault, and the last stops have none.
            return False
        is_touched = any(_touches(row, body.node) for row in self._active_faults.values())
        return not is_touched and self._last_touch_ns.get(body.node, -1) < sent_ns

    # The shapes of responses.

    def prove(self, shape: KnownShape) -> None:
        self._proven.add(shape)

    @contextmanager
    def provoking_refusals(self) -> Iterator[None]:
        """Accept each presumed refusal in this block, whose requests a correct service cannot carry out."""
        self._is_provoking = True
        try:
            yield
        finally:
            self._is_provoking = False

    def _is_known(self, shape: KnownShape) -> bool:
        if shape.meaning in ("usual", "field") and not self._journal.has_begun:
            self.prove(shape)
        if shape in self._proven:
            return True
        self.last_unproven = shape
        return self._is_provoking and shape.meaning == "refusal"


def _touches(applied: FaultRow, node: str) -> bool:
    """Return whether a fault can end a connection of a node as if its response were complete.

    A wrong clock ends none. Nor does the network: it delays a connection or resets it, which its client sees.
    A fault without targets, such as a command of the user, may do anything.
    """
    if isinstance(applied.fault, LinkFault | Partition | Clock):
        return False
    return node in applied.targets or not applied.targets
