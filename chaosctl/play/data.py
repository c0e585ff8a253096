"""Records the data and the timeouts of each simulated node over time, so that the page can draw them.

A role lists what to draw in `Role.variables`. A variable is a plain value, or a *shape* (node/shapes.py), such as a
table of the keys with some prefix. We read these keys from both memory and disk, to mark what is not synced yet. A
snapshot of one node is called a *holding*:

    Holding        n1 from 1.2 s on, with its running timeouts
      Item         the variable "balances", which is a table
        Cell       its row "a0", with the text "95"

The nodes emit no events for this, because the recording of a game would then differ from a run of its saved file.
Instead, a `NodeObserver` looks into its node after each step. It skips the steps before the time that the page shows.
"""

from bisect import bisect_right
from collections.abc import Callable, Container, Iterator, Mapping
from copy import copy
from operator import attrgetter
from types import CodeType
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.node.challenge import TablesByName
from chaosctl.node.database import EmbeddedDatabase, PreparedTransaction, rows_of
from chaosctl.node.node import Node
from chaosctl.node.shapes import Countdown, Log, StoredShape, Table
from chaosctl.node.stepper import Timer
from chaosctl.node.wire import value_decoder
from chaosctl.runner.plan import Plan
from chaosctl.runner.runtimes.simulated_node import SimulatedHost
from chaosctl.runner.subjects.pattern import PatternSubject
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import ChaosctlError
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_MS, to_ns

# How much the page shows: of a text, of a table, of a log, and of a node's variables.
MAX_CHARS = 40
MAX_ROWS = 6
MAX_LOG_ENTRIES = 14
MAX_ITEMS = 12

SPARE_TIMERS = 12
"""How many ended timers an observer may always keep, so that a node with few timers does not clean up at each one."""


class Cell(msgspec.Struct, frozen=True, omit_defaults=True):
    """A single value, a row of a table, or an entry of a log. `key` is the row's name or the entry's index."""

    key: str | int
    text: str
    is_unsynced: bool = False
    is_committed: bool = False
    term: int = 0
    is_locked: bool = False
    note: str = ""
    """A detail of a row, or the name of an entry's term."""


class Item(msgspec.Struct, frozen=True):
    """One variable. For a table or a log, `cells` has only the newest rows, and `count` is the number of all rows."""

    name: str
    shape: Literal["value", "table", "log"]
    cells: list[Cell]
    count: int = 0
    all_rows: dict[str, str] = {}
    """The text of each row of a table, by its key."""


class RunningTimeout(NamedTuple):
    """A timeout that runs."""

    name: str
    start_ns: int
    end_ns: int


class Holding(NamedTuple):
    """What a node holds from `time_ns` until its next holding. All texts have passed through `printable`."""

    time_ns: int
    items: list[Item]
    timeouts: list[RunningTimeout]


class Holdings:
    """What each node of one simulation holds over time, from `begin` on. Another thread may call `at` meanwhile."""

    def __init__(self) -> None:
        self.is_watching = False
        self._by_node: dict[str, list[Holding]] = {}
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

    def at(self, time_ns: int) -> dict[str, Holding]:
        """Return what each node holds at this time. A node that was not observed by then is left out."""
        latest = {}
        for node, holdings in list(self._by_node.items()):
            position = bisect_right(holdings, time_ns, key=attrgetter("time_ns"))
            if position > 0:
                latest[node] = holdings[position - 1]
        return latest


def observed(plan: Plan, holdings: Holdings) -> Plan:
    """Let the simulation of a plan fill these holdings."""
    assert isinstance(plan.subject, PatternSubject), "only a pattern is simulated"
    plan.subject.observe = holdings.observe
    return plan


class _KeptItem(NamedTuple):
    """A cached item, with the locked rows and the committed log indexes from which it was built."""

    item: Item
    locked: set[str]
    committed: Container[int]


class _PatternWait(NamedTuple):
    """A timer on which the pattern's code waits, with the `methods` on the stack of its task, from the outermost."""

    methods: list[CodeType]
    start_ns: int
    seconds: float

    def as_timeout(self, name: str) -> RunningTimeout:
        return RunningTimeout(name, self.start_ns, self.start_ns + to_ns(self.seconds))


class NodeObserver:
    """Records the holdings of one node. After a restart, the node gets a new observer."""

    def __init__(self, owner: Holdings, holdings: list[Holding], node: Node, host: SimulatedHost) -> None:
        self._owner = owner
        self._holdings = holdings
        self._node = node
        self._host = host
        self._has_failed = False
        # Most steps write nothing, so `_kept_items` caches the item of each shape, by role and variable. An item is
        # built again when memory or disk differ from the copies in `_contents`, or when the locked rows or the
        # committed indexes have changed.
        self._contents: tuple[Mapping[str, bytes], Mapping[str, bytes]] = {}, {}
        self._kept_items: dict[tuple[str, str], _KeptItem] = {}
        self._timer_starts_ns: dict[Timer, int] = {}
        self._deadlines: dict[str, RunningTimeout] = {}  # The countdowns that name a deadline, as last seen.

    def saw_timer(self, timer: Timer) -> None:
        """Note when a timer starts, and from time to time forget the timers that have ended."""
        if len(self._timer_starts_ns) > 2 * len(self._host.scheduler.timers) + SPARE_TIMERS:  # Most have ended.
            self._timer_starts_ns = {each: self._timer_starts_ns[each] for each in self._host.scheduler.timers}
        self._timer_starts_ns[timer] = self._host.now_ns()

    def look(self) -> None:
        """Record what the node holds now, if that has changed."""
        if self._has_failed or not (self._owner.is_watching and self._node.has_started):
            return
        try:
            with converting_errors():
                items, timeouts = self._read()
        except ChaosctlError as bug:  # A bug in a role's `variables` must not change the game.
            items = [plain_item("cannot be shown", str(bug), max_chars=200)]
            timeouts = []
            self._has_failed = True
        last = self._holdings[-1] if self._holdings else None
        if last is None or last.items != items or last.timeouts != timeouts:
            self._holdings.append(Holding(self._host.now_ns(), items, timeouts))

    def _read(self) -> tuple[list[Item], list[RunningTimeout]]:
        """Return the variables of all roles as items, and the running timeouts.

        A node that is down has lost its memory. So it shows only what is on its disk, and has no timeouts.
        """
        items: list[Item] = []
        countdowns: dict[str, Countdown] = {}
        is_down = self._host.has_exited
        disk = self._host.disk.durable
        memory = disk if is_down else self._node.incarnation.store.memory
        if (memory, disk) != self._contents:
            self._contents = (dict(memory), dict(disk))
            self._kept_items = {}

        for role_name, role in self._node.roles.items():
            assert isinstance(role.database, EmbeddedDatabase), "no server is simulated"
            locked = _locked_on(rows_of(role_name, disk)) if is_down else set(role.database.locks.locked())
            for name, value in role.variables().items():
                if isinstance(value, StoredShape):
                    committed = value.committed if isinstance(value, Log) else ()
                    kept = self._kept_items.get((role_name, name))
                    if kept is None or kept.locked != locked or kept.committed != committed:
                        label = printable(name, MAX_CHARS)
                        item = _stored_item(label, value, rows_of(role_name, memory), rows_of(role_name, disk), locked)
                        kept = _KeptItem(item, locked, copy(committed))
                        self._kept_items[role_name, name] = kept
                    items.append(kept.item)
                elif isinstance(value, Countdown):
                    countdowns[printable(name, MAX_CHARS)] = value
                elif value is not None and not is_down:
                    items.append(plain_item(name, value))
        timeouts = [] if is_down else list(self._timeouts(countdowns))
        return items[:MAX_ITEMS], timeouts[:MAX_ITEMS]

    def _timeouts(self, countdowns: Mapping[str, Countdown]) -> Iterator[RunningTimeout]:
        """Yield a timeout for each countdown that is running.

        A countdown names either a deadline, or a method in which a task may be waiting for a timer. If the node
        declares no countdown at all, yield its longest wait instead, named after the method that waits.
        """
        now_ns = self._host.now_ns()
        waits = []
        for timer in self._host.scheduler.timers:
            if methods := _methods_of(timer):
                waits.append(_PatternWait(methods, self._timer_starts_ns[timer], timer.seconds))

        for name, countdown in countdowns.items():
            if isinstance(countdown.until, int | float):
                end_ns = now_ns + to_ns(countdown.until - self._node.incarnation.clock.now())
                # A deadline does not tell when it was set. So its countdown starts when we see that it has moved.
                # `end_ns` comes from floating-point seconds, so a tiny difference is not a move.
                if name not in self._deadlines or abs(self._deadlines[name].end_ns - end_ns) > NS_PER_MS:
                    self._deadlines[name] = RunningTimeout(name, now_ns, end_ns)
                yield self._deadlines[name]
            elif countdown.until:
                found = [wait for wait in waits if countdown.until.__code__ in wait.methods]
                if found:
                    yield found[-1].as_timeout(name)

        if waits and not countdowns:
            longest = max(waits, key=attrgetter("seconds"))
            yield longest.as_timeout(longest.methods[-1].co_name.replace("_", " "))


def plain_item(name: str, value: Any, max_chars: int = MAX_CHARS) -> Item:
    """Return a variable without a shape: a dict as a table, and all else as a value."""
    name = printable(name, MAX_CHARS)
    if not isinstance(value, dict):
        return Item(name, "value", [Cell("", _text(value, max_chars))])
    return _table_item(name, [Cell(printable(str(key), MAX_CHARS), _text(row)) for key, row in value.items()], MAX_ROWS)


def tables_in(holdings: Mapping[str, Holding]) -> TablesByName:
    """Return the text of all rows of all tables, as `tables[variable][node][row]`."""
    tables: dict[str, dict[str, dict[str, str]]] = {}
    for node, holding in holdings.items():
        for item in holding.items:
            tables.setdefault(item.name, {})[node] = item.all_rows
    return tables


def _table_item(name: str, cells: list[Cell], row_count: int) -> Item:
    return Item(name, "table", cells[-row_count:], len(cells), {str(cell.key): cell.text for cell in cells})


class _StoredRow(NamedTuple):
    """A key of a shape, without the prefix, and its encoded value."""

    key: str
    data: bytes
    is_unsynced: bool
    is_locked: bool


def _stored_item(
    name: str, shape: StoredShape, memory: Mapping[str, bytes], disk: Mapping[str, bytes], locked: set[str]
) -> Item:
    is_prefix = shape.key.endswith("/")
    rows = []
    for key, data in memory.items():
        if key == shape.key or (is_prefix and key.startswith(shape.key)):
            rows.append(_StoredRow(key.removeprefix(shape.key), data, disk.get(key) != data, key in locked))
    if isinstance(shape, Log):
        return Item(name, "log", list(_log_cells(shape, rows)), len(rows))
    if isinstance(shape, Table):
        return _table_item(name, list(_table_cells(shape, rows)), min(shape.rows, MAX_ROWS))

    values = [value_decoder(shape.kind)(row.data) for row in rows]
    shown = None
    if is_prefix:
        shown = shape.text(values)
    elif values:
        shown = shape.text(values[0])
    if shown is None:
        return Item(name, "value", [])
    return Item(name, "value", [Cell("", _text(shown), any(row.is_unsynced for row in rows))])


def _log_cells(log: Log, rows: list[_StoredRow]) -> Iterator[Cell]:
    for row in sorted(rows, key=lambda row: int(row.key))[-MAX_LOG_ENTRIES:]:
        index = int(row.key)
        entry = value_decoder(log.kind)(row.data)
        term = log.term(entry)
        term_name = log.term_name(entry) if log.term_name else f"term {term}"
        place = index - log.first_index + 1
        yield Cell(place, _text(log.text(entry)), row.is_unsynced, index in log.committed, term, note=_text(term_name))


def _table_cells(table: Table, rows: list[_StoredRow]) -> Iterator[Cell]:
    for row in rows:
        value = value_decoder(table.kind)(row.data)
        shown = table.text(value)
        if shown is not None:
            key = _text(f"{table.label} {row.key}".strip())
            yield Cell(key, _text(shown), row.is_unsynced, is_locked=row.is_locked, note=_text(table.note(value)))


def _locked_on(disk: Mapping[str, bytes]) -> set[str]:
    """Return the rows of the prepared transactions, whose locks survive a crash."""
    decode: Callable[[bytes], PreparedTransaction] = value_decoder(PreparedTransaction)
    locked: set[str] = set()
    for key, value in disk.items():
        if key.startswith("prepared/"):
            locked.update(decode(value).locked)
    return locked


def _methods_of(timer: Timer) -> list[CodeType]:
    """Return the functions of the pattern in which the task of a timer waits, from the outermost."""
    methods = []
    coroutine: Any = timer.task.coroutine
    while frame := getattr(coroutine, "cr_frame", None):
        if frame.f_globals.get("__package__") != "chaosctl.node":
            methods.append(frame.f_code)
        coroutine = coroutine.cr_await
    return methods


def _text(value: object, max_chars: int = MAX_CHARS) -> str:
    """Return a short text for a value. A long list is cut down to its last elements."""
    if isinstance(value, list | tuple | set | frozenset):
        texts = [_text(each) for each in list(value)[-MAX_ROWS:]]
        if len(value) > MAX_ROWS:
            texts.insert(0, "…")
        return printable(", ".join(texts) or "none", max_chars)
    return printable(str(value), max_chars)
