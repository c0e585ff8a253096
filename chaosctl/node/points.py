"""Named points, at which a fault can crash or stall a node at an exact step of its protocol.

Each call of a role that sends or syncs has two points. For example, `store.sync("vote")` in the role `voter` passes
`voter.vote:pre` and `voter.vote:post`.

A fault *arms* a point: it tells the node in advance what to do there, such as "crash at the third pass". The node
reports that pass to the runner and then acts by itself, so the result does not depend on timing.

Passes are counted across restarts. If the node passed the point twice before a crash, its first pass after the restart
is the third. The host keeps these counts, because the node's memory does not survive.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import lru_cache
from typing import Any, NamedTuple

from chaosctl.node.host import ArmedPoint, Host
from chaosctl.node.messages import Message
from chaosctl.node.wire import tag_of

EVERY_POINT = "*"
"""Matches any point. Its passes are counted from the moment it is armed."""

EVERY_PASS = 0
"""The `nth` of a point that acts each time it is passed."""

MAX_REPORTED_KEYS = 10


class Point(NamedTuple):
    """The names of the points before and after one call."""

    pre: str
    post: str

    @staticmethod
    @lru_cache(maxsize=4096)
    def of(role: str, call: str) -> "Point":
        """Return the names of a role's call, such as `voter.vote:pre` and `voter.vote:post`."""
        return Point(f"{role}.{call}:pre", f"{role}.{call}:post")

    @staticmethod
    @lru_cache(maxsize=4096)
    def of_message(role: str, call: str, message_class: type[Message]) -> "Point":
        """Return the names of a role's call for one type of message, such as `voter.send.vote`."""
        return Point.of(role, f"{call}.{tag_of(message_class)}")


class PointTracker:
    """Counts the points that a node passes until its next crash, and acts at the armed ones.

    `report` sends a message to the runner. `crash` kills the node and does not return. `unsynced_keys`
    returns what a crash would lose.
    """

    def __init__(
        self,
        host: Host,
        armed: Iterable[ArmedPoint],
        report: Callable[[dict[str, Any]], None],
        crash: Callable[[str], Awaitable[None]],
        unsynced_keys: Callable[[], list[str]],
    ) -> None:
        self._unsynced_keys = unsynced_keys
        self._host = host
        self._report = report
        self._crash = crash
        self._passes_before_restart = dict(host.recall_points())  # By point.
        self.passes: dict[str, int] = {}
        """By point, since the node has started."""
        self._armed_by_name: dict[str, list[ArmedPoint]] = {}
        self._wildcards: list[_Wildcard] = []
        self._watched_passes = 0  # Of armed points. While a wildcard is armed, that is every point.
        for point in armed:
            self.arm(point)

    def disarm(self) -> None:
        self._armed_by_name.clear()
        self._wildcards.clear()

    def arm(self, armed: ArmedPoint) -> None:
        """Arm a point. Its earlier passes count towards `nth`, except for `EVERY_POINT`."""
        if armed.name == EVERY_POINT:
            due_at = EVERY_PASS if armed.nth == EVERY_PASS else self._watched_passes + armed.nth
            self._wildcards.append(_Wildcard(due_at, armed))
            return
        self._passes_before_restart[armed.name] = max(armed.seen, self._passes_before_restart.get(armed.name, 0))
        self._armed_by_name.setdefault(armed.name, []).append(armed)
        passes = self.passes.get(armed.name, 0)
        if passes:  # `reach` saves a count only while its point is armed, so the host does not know of these yet.
            self._host.record_point(armed.name, self._passes_before_restart[armed.name] + passes)

    async def reach(self, name: str) -> None:
        """Count a pass. Yields to other tasks only if a stall or a crash is due."""
        if self.count(name):
            await self.act(name)

    def count(self, name: str) -> bool:
        """Count a pass, and return whether the caller must `act`. Unlike `reach`, this costs no coroutine."""
        self.passes[name] = self.passes.get(name, 0) + 1
        return name in self._armed_by_name or self._wildcards != []

    async def act(self, name: str) -> None:
        """Do what is due at the pass that was just counted."""
        nth = self._passes_before_restart.get(name, 0) + self.passes[name]
        # Save the count before acting. If a crash lost it, this pass would be the nth again after every restart.
        self._host.record_point(name, nth)
        self._watched_passes += 1

        for armed in self._due_points(name, nth):
            await self._carry_out(armed, name, nth)

    def _due_points(self, name: str, nth: int) -> list[ArmedPoint]:
        """Return the armed points that act at this pass: first those with its name, and then the wildcards."""
        named = [armed for armed in self._armed_by_name.get(name, ()) if armed.nth in (nth, EVERY_PASS)]
        wildcards = [armed for due_at, armed in self._wildcards if due_at in (self._watched_passes, EVERY_PASS)]
        return named + wildcards

    async def _carry_out(self, armed: ArmedPoint, name: str, nth: int) -> None:
        """Report the pass to the runner, and then crash or stall if the armed point says so."""
        report = {"type": "point_reached", "point": name, "nth": nth, "action": armed.action}
        if armed.name == EVERY_POINT and armed.nth != EVERY_PASS:
            report["armed"] = armed.nth  # Tells the runner which of several wildcards was due.
        if armed.action == "crash" and (keys := self._unsynced_keys()):
            report["unsynced"] = keys[:MAX_REPORTED_KEYS]
        self._report(report)
        if armed.action == "crash":
            await self._crash(f"crash at {name}#{nth}")
        elif armed.action == "stall":
            await self._host.scheduler.sleep(armed.stall)


class _Wildcard(NamedTuple):
    """An armed `EVERY_POINT`."""

    due_at: int
    """The value of `_watched_passes` at which it acts, or EVERY_PASS."""
    armed: ArmedPoint
