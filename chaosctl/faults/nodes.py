"""Combines overlapping faults on the same node or server.

- A node stays down or paused until the last fault that holds it ends. A crash also ends a pause.
- A second crash or pause counts as having affected the node only if it outlasts the first.
- Clock and disk faults belong to the machine. A node receives them again when it restarts or resumes.
"""

from __future__ import annotations

from collections import defaultdict
from math import prod
from typing import Any, NamedTuple

import msgspec

from chaosctl.faults.control import Control
from chaosctl.faults.occurrence import Occurrence

_DISK_SEVERITY = ("keep", "lose-unsynced", "lose-tail", "wipe")
"""The values of `Crash.disk`, from least to most data lost."""


class Nodes:
    """Tracks the active faults of each node, and calls `control` when their combined effect changes."""

    def __init__(self, control: Control) -> None:
        self.control = control
        self._down: dict[str, list[Occurrence]] = defaultdict(list)
        self._paused: dict[str, list[Occurrence]] = defaultdict(list)
        self._orders: dict[tuple[str, str], list[_Order]] = defaultdict(list)  # By node and message type.
        self._clocks: dict[str, MachineClock] = defaultdict(MachineClock)
        self._disks: dict[str, tuple[str, int]] = {}  # `disk` and `lost` for each node's restart.
        self._full: dict[str, list[Occurrence]] = defaultdict(list)

    def crash(self, node: str, occurrence: Occurrence, disk: str = "keep", lost: int = 0, grace_s: float = 0.0) -> None:
        """Kill a node and keep it down until `restart`. With `grace_s`, it first gets SIGTERM and time to exit.

        If crashes overlap, the most destructive `disk` and `lost` apply.
        """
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
        self._disks[node] = (max(before, disk, key=_DISK_SEVERITY.index), max(lost_before, lost))

    def restart(self, node: str, occurrence: Occurrence) -> None:
        """Start a node again, unless another crash keeps it down."""
        if not self._release(node, occurrence, self._down):
            self.control.restart(node, *self._disks.pop(node))

    def revive(self, node: str) -> None:
        """Start a node again that another fault has killed, unless a crash keeps it down."""
        if node not in self.control.live() and not self._down[node]:
            self.control.restart(node, "keep", 0)

    def started(self, node: str) -> None:
        """Send the active clock and disk faults to a node that has just started."""
        self._paused.pop(node, None)  # A pause does not carry over to a new incarnation.
        self._resend_orders(node, is_new=True)

    def pause(self, node: str, occurrence: Occurrence) -> None:
        """Pause a node until `resume`. Does nothing if it is down."""
        if node not in self.control.live():
            return
        if not self._paused[node]:
            occurrence.affected.add(node)
            self.control.pause(node)
        self._paused[node].append(occurrence)

    def resume(self, node: str, occurrence: Occurrence) -> None:
        """Resume a node, unless another fault pauses it or it has restarted meanwhile."""
        if occurrence in self._paused[node] and not self._release(node, occurrence, self._paused):
            self.control.resume(node)
            self._resend_orders(node)

    def fill(self, server: str, occurrence: Occurrence) -> None:
        """Fill a server's disk until `free`."""
        self.control.fill(server)
        self._full[server].append(occurrence)
        occurrence.affected.add(server)

    def free(self, server: str, occurrence: Occurrence) -> None:
        """Free a server's disk, unless another fault keeps it full."""
        if not self._release(server, occurrence, self._full):
            self.control.free(server)

    def add_order(self, node: str, occurrence: Occurrence, body: dict[str, Any]) -> None:
        """Send a node an order that holds until `remove_order`. Clock orders combine; otherwise the latest wins."""
        orders = self._orders[node, body["type"]]
        orders.append(_Order(occurrence, body))
        if body["type"] == "clock":
            body = self._set_clock(node)
        if node in self.control.live() and not self._paused[node]:
            occurrence.affected.add(node)
            self.control.tell(node, body)

    def remove_order(self, node: str, occurrence: Occurrence, normal: dict[str, Any]) -> None:
        """Withdraw an order: send `normal`, then the latest remaining order of the same type."""
        orders = self._orders[node, normal["type"]]
        orders[:] = [order for order in orders if order.occurrence is not occurrence]
        if normal["type"] == "clock":  # One message: a reset in between would make the clock jump twice.
            self.control.tell(node, self._set_clock(node))
            return
        self.control.tell(node, normal)
        if orders:
            self.control.tell(node, orders[-1].body)

    def _release(self, node: str, occurrence: Occurrence, holders: dict[str, list[Occurrence]]) -> bool:
        """Remove an occurrence's hold on a node, and return whether others remain. Those now count as affecting it."""
        holders[node].remove(occurrence)
        for other in holders[node]:
            other.affected.add(node)
        return bool(holders[node])

    def _set_clock(self, node: str) -> dict[str, Any]:
        clock = self._clocks[node]
        clock.set([body for _, body in self._orders[node, "clock"]], self.control.now_ns())
        return clock.body()

    def _resend_orders(self, node: str, *, is_new: bool = False) -> None:
        if is_new and (drifted := self._clocks[node].drifted_at(self.control.now_ns())):
            self.control.tell(node, self._clocks[node].body() | {"drifted": drifted})
        for (name, kind), orders in self._orders.items():
            if name == node and orders and node in self.control.live():
                occurrence, body = orders[-1]
                occurrence.affected.add(node)
                self.control.tell(node, self._clocks[node].body() if kind == "clock" else body)


class _Order(NamedTuple):
    """A message to a node that stays in force while its occurrence is active."""

    occurrence: Occurrence
    body: dict[str, Any]


class MachineClock(msgspec.Struct):
    """The combined clock faults of one machine. Offsets add up, and rates multiply.

    A running node accumulates its drift by itself. It is tracked here too, so that it survives a restart.
    """

    offset: float = 0.0
    rate: float = 1.0
    drifted: float = 0.0
    """Seconds that the clock had gained at `since_ns`, without the offset."""
    since_ns: int = 0

    def set(self, orders: list[dict[str, Any]], now_ns: int) -> None:
        """Replace the active clock orders."""
        self.drifted = self.drifted_at(now_ns)
        self.since_ns = now_ns
        self.offset = sum(body["offset"] for body in orders)
        self.rate = prod(body["rate"] for body in orders)

    def drifted_at(self, now_ns: int) -> float:
        """Return the seconds gained by `now_ns`; negative if the clock is behind."""
        return self.drifted + (now_ns - self.since_ns) / 1e9 * (self.rate - 1.0)

    def body(self) -> dict[str, Any]:
        """Return the `clock` message for the node."""
        return {"type": "clock", "offset": self.offset, "rate": self.rate}
