"""What faults do to nodes and servers, so that overlapping faults compose.

Several occurrences may keep one node down or paused: it goes on when the last of them ends. A crash ends a pause. An
occurrence that finds its work done, such as a crash of a node that is down, has affected nothing, until it is the one
that keeps the node so. Clock and disk belong to the machine: whenever a node starts, it is told what is still wrong
with them. A paused node is told when it goes on.
"""

from collections import defaultdict
from math import prod
from typing import Any

import msgspec

from chaosctl.faults.control import Control
from chaosctl.faults.fault import Occurrence

_DISKS = ("keep", "lose-unsynced", "lose-tail", "wipe")
"""What a crash leaves of the disk, the worst last."""


class Nodes:
    """The nodes and servers of a run, as faults change them."""

    def __init__(self, control: Control) -> None:
        self.control = control
        self._down: dict[str, list[Occurrence]] = defaultdict(list)
        self._paused: dict[str, list[Occurrence]] = defaultdict(list)
        self._told: dict[tuple[str, str], list[tuple[Occurrence, dict[str, Any]]]] = defaultdict(list)
        self._clocks: dict[str, MachineClock] = defaultdict(MachineClock)
        self._disks: dict[str, tuple[str, int]] = {}
        self._full: dict[str, list[Occurrence]] = defaultdict(list)

    def crash(self, node: str, occurrence: Occurrence, disk: str = "keep", lost: int = 0, grace_s: float = 0.0) -> None:
        """Kill a node, after `grace_s` to end by itself, and keep it down. Of several crashes the worst disk counts."""
        if node in self.control.live():
            occurrence.affected.add(node)
            if grace_s:
                self.control.terminate(node, grace_s)
            else:
                self.control.crash(node)
            self._paused.pop(node, None)
        if disk == "lose-unsynced":
            self.control.cut_power(node)
        self._down[node].append(occurrence)
        before, lost_before = self._disks.get(node, ("keep", 0))
        self._disks[node] = (max(before, disk, key=_DISKS.index), max(lost_before, lost))

    def restart(self, node: str, occurrence: Occurrence) -> None:
        """Start a node again, unless another crash keeps it down."""
        if not self._let_go(node, occurrence, self._down):
            self.control.restart(node, *self._disks.pop(node))

    def revive(self, node: str) -> None:
        """Start a node again that another fault has killed, unless a crash keeps it down."""
        if node not in self.control.live() and not self._down[node]:
            self.control.restart(node, "keep", 0)

    def started(self, node: str) -> None:
        """Tell a node that has started what is still wrong with its clock and its disk."""
        self._paused.pop(node, None)  # A node that was killed while it was paused starts as any other.
        self._tell_what_holds(node, is_new=True)

    def pause(self, node: str, occurrence: Occurrence) -> None:
        """Stop a node where it is; one that is down cannot be paused."""
        if node not in self.control.live():
            return
        if not self._paused[node]:
            occurrence.affected.add(node)
            self.control.pause(node)
        self._paused[node].append(occurrence)

    def resume(self, node: str, occurrence: Occurrence) -> None:
        """Let a paused node go on, unless another fault pauses it, or it has started anew."""
        if occurrence in self._paused[node] and not self._let_go(node, occurrence, self._paused):
            self.control.resume(node)
            self._tell_what_holds(node)

    def fill(self, server: str, occurrence: Occurrence) -> None:
        """Leave a server no room on its disk."""
        self.control.fill(server)
        self._full[server].append(occurrence)
        occurrence.affected.add(server)

    def free(self, server: str, occurrence: Occurrence) -> None:
        """Give a server room again, unless another fault keeps its disk full."""
        if not self._let_go(server, occurrence, self._full):
            self.control.free(server)

    def tell(self, node: str, occurrence: Occurrence, body: dict[str, Any]) -> None:
        """Change a node's clock, disk or connections until `untell`; of two bodies of one type the latest counts."""
        told = self._told[node, body["type"]]
        told.append((occurrence, body))
        if body["type"] == "clock":
            body = self._set_clock(node)
        if node in self.control.live() and not self._paused[node]:
            occurrence.affected.add(node)
            self.control.tell(node, body)

    def untell(self, node: str, occurrence: Occurrence, normal: dict[str, Any]) -> None:
        """Take back what was told: the normal state returns, or what other faults want."""
        told = self._told[node, normal["type"]]
        told[:] = [entry for entry in told if entry[0] is not occurrence]
        if normal["type"] == "clock":  # In one step: a clock that was right for an instant would have jumped twice.
            self.control.tell(node, self._set_clock(node))
            return
        self.control.tell(node, normal)
        if told:
            self.control.tell(node, told[-1][1])

    def _let_go(self, node: str, occurrence: Occurrence, keeping: dict[str, list[Occurrence]]) -> bool:
        """Return whether others still keep a node so; from now on it is their doing."""
        keeping[node].remove(occurrence)
        for other in keeping[node]:
            other.affected.add(node)
        return bool(keeping[node])

    def _set_clock(self, node: str) -> dict[str, Any]:
        clock = self._clocks[node]
        clock.set([body for _, body in self._told[node, "clock"]], self.control.now_ns())
        return clock.body()

    def _tell_what_holds(self, node: str, *, is_new: bool = False) -> None:
        if is_new and (drifted := self._clocks[node].drifted_at(self.control.now_ns())):
            self.control.tell(node, self._clocks[node].body() | {"drifted": drifted})
        for (name, kind), told in self._told.items():
            if name == node and told and node in self.control.live():
                occurrence, body = told[-1]
                occurrence.affected.add(node)
                self.control.tell(node, self._clocks[node].body() if kind == "clock" else body)


class MachineClock(msgspec.Struct):
    """What faults make of one machine's clock: offsets add up, rates multiply, and what a drift has gained stays.

    A node counts its drift by itself, so that its clock never jumps when the rate changes. `drifted` is what a new
    incarnation has to begin with, in seconds.
    """

    offset: float = 0.0
    rate: float = 1.0
    drifted: float = 0.0
    since_ns: int = 0

    def set(self, told: list[dict[str, Any]], now_ns: int) -> None:
        """Let it go on from now as all these faults together want it."""
        self.drifted = self.drifted_at(now_ns)
        self.since_ns = now_ns
        self.offset = sum(body["offset"] for body in told)
        self.rate = prod(body["rate"] for body in told)

    def drifted_at(self, now_ns: int) -> float:
        """Return by how much the rates until now have made it wrong."""
        return self.drifted + (now_ns - self.since_ns) / 1e9 * (self.rate - 1.0)

    def body(self) -> dict[str, Any]:
        """Return what a node is told."""
        return {"type": "clock", "offset": self.offset, "rate": self.rate}
