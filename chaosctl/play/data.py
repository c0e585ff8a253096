"""Records the data and the timeouts of each simulated node over time, so that the page can draw them.

A role lists what to draw in `Role.variables`. Whenever that changes, its node gets a new snapshot:

    NodeSnapshot   n1 from 1.2 s on, with its running timeouts
      Item         the variable "balances", which is a table
        Cell       its row "a0", with the text "95"

The nodes emit no events for this, because the recording of a game would then differ from a run of its saved file.
Instead, a `NodeObserver` looks into its node after each step. It skips the steps that are too long before the time
that the page shows to leave a mark there (changes.py).
"""

from bisect import bisect_right
from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import NamedTuple

from chaosctl.node.challenge import TablesByName
from chaosctl.node.database import EmbeddedDatabase, PreparedTransaction, rows_of
from chaosctl.node.node import Node
from chaosctl.node.shapes import Countdown, StoredShape
from chaosctl.node.stepper import Timer
from chaosctl.node.wire import value_decoder
from chaosctl.play.changes import with_marks
from chaosctl.play.items import MAX_CHARS, Item, StoredItems, plain_item
from chaosctl.play.timeouts import RunningTimeout, TimeoutTracker
from chaosctl.runner.plan import Plan
from chaosctl.runner.runtimes.simulated_node import SimulatedHost
from chaosctl.runner.subjects.pattern import PatternSubject
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import ChaosctlError
from chaosctl.support.text import printable

MAX_ITEMS = 12
"""How many variables of a node the page shows, and how many timeouts."""


class NodeSnapshot(NamedTuple):
    """What a node holds from `time_ns` until its next snapshot. All texts have passed through `printable`."""

    time_ns: int
    items: list[Item]
    timeouts: list[RunningTimeout]


class SnapshotLog:
    """What each node of one simulation holds over time, from `begin` on. Another thread may call `at` meanwhile."""

    def __init__(self) -> None:
        self.is_watching = False
        self._by_node: dict[str, list[NodeSnapshot]] = {}
        self._observers: dict[str, NodeObserver] = {}

    def observe(self, name: str, node: Node, host: SimulatedHost) -> "NodeObserver":
        """Return the observer of a node that starts."""
        self._observers[name] = NodeObserver(self, self._by_node.setdefault(name, []), node, host)
        return self._observers[name]

    def begin(self) -> None:
        """Start to record, beginning with what each node holds now."""
        self.is_watching = True
        for observer in self._observers.values():
            observer.look()

    def stop(self) -> None:
        """Record no further snapshots, because the page will not show a later time."""
        self.is_watching = False

    def finish(self) -> None:
        """Record the final data of each node, even if nothing was recorded so far, and then stop."""
        self.begin()
        self.stop()

    def at(self, time_ns: int) -> dict[str, NodeSnapshot]:
        """Return what each node holds at this time. A node that was not observed by then is left out."""
        latest = {}
        for node, snapshots in list(self._by_node.items()):
            position = bisect_right(snapshots, time_ns, key=attrgetter("time_ns"))
            if position > 0:
                latest[node] = snapshots[position - 1]
        return latest


def observed(plan: Plan, log: SnapshotLog) -> Plan:
    """Let the simulation of a plan fill this log."""
    assert isinstance(plan.subject, PatternSubject), "only a pattern is simulated"
    plan.subject.observe = log.observe
    return plan


class NodeObserver:
    """Records the snapshots of one node. After a restart, the node gets a new observer."""

    def __init__(self, log: SnapshotLog, snapshots: list[NodeSnapshot], node: Node, host: SimulatedHost) -> None:
        self._log = log
        self._snapshots = snapshots
        self._node = node
        self._host = host
        self._has_failed = False
        self._last_read: tuple[list[Item], list[RunningTimeout]] | None = None
        self._stored_items = StoredItems()
        self._timeouts = TimeoutTracker(node, host)

    def saw_timer(self, timer: Timer) -> None:
        self._timeouts.saw_timer(timer)

    def look(self) -> None:
        """Record what the node holds now, if that has changed."""
        if self._has_failed or not (self._log.is_watching and self._node.has_started):
            return
        try:
            with converting_errors():
                items, timeouts = self._read()
        except ChaosctlError as bug:  # A bug in a role's `variables` must not change the game.
            items = [plain_item("cannot be shown", str(bug), max_chars=200)]
            timeouts = []
            self._has_failed = True
        if (items, timeouts) != self._last_read:
            self._snapshots.append(NodeSnapshot(self._host.now_ns(), self._marked(items), timeouts))
            self._last_read = items, timeouts

    def _marked(self, items: list[Item]) -> list[Item]:
        """Return the items with what has changed since the last snapshot, which may be from before a restart."""
        if not self._snapshots:
            return items
        marked = self._snapshots[-1].items
        if self._last_read and self._last_read[0] == items:
            return marked
        before = {(item.name, item.shape): item for item in marked}
        return [with_marks(item, before.get((item.name, item.shape)), self._host.now_ns()) for item in items]

    def _read(self) -> tuple[list[Item], list[RunningTimeout]]:
        """Return the variables of all roles as items, and the running timeouts.

        A node that is down has lost its memory. So it shows only what is on its disk, and has no timeouts.
        """
        items: list[Item] = []
        countdowns: dict[str, Countdown] = {}
        is_down = self._host.has_exited
        disk = self._host.disk.durable
        memory = disk if is_down else self._node.incarnation.store.memory
        self._stored_items.update(memory, disk)

        for role_name, role in self._node.roles.items():
            assert isinstance(role.database, EmbeddedDatabase), "no server is simulated"
            locked = _locked_on(rows_of(role_name, disk)) if is_down else set(role.database.locks.locked())
            for name, value in role.variables().items():
                if isinstance(value, StoredShape):
                    items.append(self._stored_items.item(role_name, name, value, locked))
                elif isinstance(value, Countdown):
                    countdowns[printable(name, MAX_CHARS)] = value
                elif value is not None and not is_down:
                    items.append(plain_item(name, value))
        timeouts = [] if is_down else list(self._timeouts.running(countdowns))
        return items[:MAX_ITEMS], timeouts[:MAX_ITEMS]


def tables_in(snapshots: Mapping[str, NodeSnapshot]) -> TablesByName:
    """Return the text of all rows of all tables, as `tables[variable][node][row]`."""
    tables: dict[str, dict[str, dict[str, str]]] = {}
    for node, snapshot in snapshots.items():
        for item in snapshot.items:
            tables.setdefault(item.name, {})[node] = item.all_rows
    return tables


def _locked_on(disk: Mapping[str, bytes]) -> set[str]:
    """Return the rows of the prepared transactions, whose locks survive a crash."""
    decode: Callable[[bytes], PreparedTransaction] = value_decoder(PreparedTransaction)
    locked: set[str] = set()
    for key, value in disk.items():
        if key.startswith("prepared/"):
            locked.update(decode(value).locked)
    return locked
