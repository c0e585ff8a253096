"""Infers dependencies between transactions that read registers and write unique values to them.

A read identifies its writer, but not the earlier versions. So the version order is only partly known (K. Kingsbury and
P. Alvaro, "Elle", VLDB 2020, section 5):

- The initial version, represented by None, precedes all others.
- A version that a transaction read precedes the one that it then wrote.
- If the level respects session order or real time, the versions of each key follow that order.

For small histories, `saturation` derives more.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from chaosctl.checkers.check import value_text
from chaosctl.checkers.isolation.anomalies import Anomaly, Edge, Level
from chaosctl.checkers.isolation.graph import Graph, Kind, Order
from chaosctl.checkers.isolation.inference import MAX_EDGES_PER_KEY, lost_updates, quote
from chaosctl.checkers.isolation.saturation import (
    COMMIT_ORDER,
    MAX_SATURATED_TXNS,
    MISSED_BY_READER,
    WW_RW_KINDS,
    Reason,
    saturate,
)
from chaosctl.checkers.isolation.txns import NEVER, InvalidHistory, Txn
from chaosctl.checkers.values import Typed, hashable

WHY_LATER = {
    Order.NONE: "",
    Order.PROCESS: ", which a session saw or wrote later",
    Order.REALTIME: ", which clients saw or wrote later",
}

ABSENT = object()
"""Marks that a transaction did not read, or did not write, a key."""

NULL = Typed(None)
"""A null that was read from a key whose initial value is not null. No transaction can have written it."""


class _Access(NamedTuple):
    """A transaction's first read and last write of one key. Either may be ABSENT."""

    txn: int
    read: Any
    written: Any


@dataclass(slots=True)
class _Register:
    """The versions of one key, with the numbers of their writers and readers."""

    writers: dict[Any, int] = field(default_factory=dict)
    intermediate: set[Any] = field(default_factory=set)
    """Versions that their own transaction overwrote."""
    readers: dict[Any, list[int]] = field(default_factory=lambda: defaultdict(list))
    accesses: list[_Access] = field(default_factory=list)
    before: dict[Any, dict[Any, Order]] = field(default_factory=lambda: defaultdict(dict))
    """The known predecessors of each version, with the order from which each was inferred."""


class RwRegister:
    """The `Inference` for registers. Raises InvalidHistory if a written value is not unique."""

    def __init__(self, txns: list[Txn], initial: Callable[[Any], Any], level: Level) -> None:
        self.txns = txns
        self._initial = initial
        self.graph = Graph(txns)
        self.anomalies: list[Anomaly] = []
        self.is_complete, self.reads = True, 0
        self._keys: dict[Any, _Register] = defaultdict(_Register)
        self._updates: dict[tuple[Any, Any], list[int]] = defaultdict(list)
        for txn in txns:
            self._index(txn)
        self._observed_txns = {
            register.writers[value]
            for register in self._keys.values()
            for value in register.readers
            if value in register.writers
        }
        writes_only = "G-single" not in level.forbids  # Reads may be stale, so their order says nothing.
        for key, register in self._keys.items():
            self._check_reads(key, register)
            if level.order >= Order.PROCESS:
                self._order_by_session(register, writes_only=writes_only)
            if level.order is Order.REALTIME:
                self._order_by_time(register, writes_only=writes_only)
            _break_cycles(register.before)
            self._link(register)
        self.anomalies += lost_updates(self._updates)
        self._derived: dict[tuple[int, int, Kind], Reason] = {}
        needs_saturation = "G-nonadjacent" in level.forbids
        self.is_saturated = not needs_saturation or len(txns) <= MAX_SATURATED_TXNS
        if needs_saturation and self.is_saturated:
            keys = [(key, *self._committed_versions(register)) for key, register in self._keys.items()]
            for order in Order:
                if order <= level.order:
                    self._derived |= saturate(self.graph, keys, order, is_serial="G2-item" in level.forbids)

    def explain(self, edge: Edge) -> str:
        return next(self._explanations(edge))

    def _index(self, txn: Txn) -> None:
        """Index a transaction's reads and writes by key, and check them against each other."""
        number = txn.number
        known: dict[Any, Any] = {}
        read: dict[Any, Any] = {}
        written: dict[Any, Any] = {}
        for f, key, raw in txn.parts:
            register = self._keys[key]
            if f == "w":
                if raw is None or raw in register.writers:
                    what = "null, the initial value of a register," if raw is None else value_text(raw)
                    raise InvalidHistory(
                        f"{what} was written to key {value_text(key)} more than once, but each value must be unique"
                    )
                register.writers[raw] = number
                if key in written:
                    register.intermediate.add(written[key])
                known[key] = written[key] = raw
                continue
            value = self._version(key, raw)
            if key in known and known[key] != value:
                line = f"{{T{number}}} read key {quote(key)} as {quote(value)}, after {quote(known[key])}"
                self.anomalies.append(Anomaly("internal", (number,), (line,)))
            if key not in written and key not in read:
                read[key] = value
            if key not in known or known[key] != value:
                register.readers[value].append(number)
                self.reads += 1
            known[key] = value
        if txn.outcome == "fail":
            return
        for key in dict.fromkeys([*read, *written]):
            register = self._keys[key]
            register.accesses.append(_Access(number, read.get(key, ABSENT), written.get(key, ABSENT)))
            if key in read and key in written:
                self._updates[key, read[key]].append(number)
                if read[key] is not None:
                    register.before[written[key]][read[key]] = Order.NONE

    def _version(self, key: Any, raw: Any) -> Any:
        """Return the version that a read observed: None for the key's initial value."""
        value, first = hashable(raw), self._initial(key)
        if first is None:
            return value
        return None if value == hashable(first) else NULL if value is None else value

    def _is_committed(self, number: int) -> bool:
        outcome = self.txns[number].outcome
        return outcome == "ok" or (outcome == "info" and number in self._observed_txns)

    def _check_reads(self, key: Any, register: _Register) -> None:
        """Check for reads of unknown, future, aborted (G1a) and intermediate (G1b) values."""
        for value, readers in register.readers.items():
            if value is None:
                continue
            writer = register.writers.get(value)
            others = [number for number in readers if number != writer]
            number = others[0] if others else readers[0]
            reading = f"{{T{number}}} read key {quote(key)} as {quote(value)}"
            if writer is None:
                self.anomalies.append(
                    Anomaly("garbage-read", (number,), (f"{reading}, but no transaction wrote that.",))
                )
            elif writer in readers:
                line = f"{{T{writer}}} read key {quote(key)} as {quote(value)} before it wrote {quote(value)}"
                if self._reads_ahead(writer, key, value):
                    self.anomalies.append(Anomaly("future-read", (writer,), (line,)))
            if writer is None or not others:
                continue
            if self.txns[writer].outcome == "fail":
                line = f"{reading}, which the failed {{T{writer}}} had written"
                self.anomalies.append(Anomaly("G1a", (number, writer), (line,)))
            elif value in register.intermediate:
                line = f"{reading}, which {{T{writer}}} wrote and then overwrote"
                self.anomalies.append(Anomaly("G1b", (number, writer), (line,)))

    def _reads_ahead(self, number: int, key: Any, value: Any) -> bool:
        parts = [(f, hashable(part_value)) for f, part_key, part_value in self.txns[number].parts if part_key == key]
        return ("r", value) in parts[: parts.index(("w", value))]

    def _order_by_session(self, register: _Register, *, writes_only: bool) -> None:
        """Order the versions that one process accessed in consecutive transactions."""
        last: dict[int, Any] = {}
        for number, read, written in register.accesses:
            txn = self.txns[number]
            first, final = _first_and_last(read, written, writes_only=writes_only)
            if first is ABSENT or not self._is_committed(number):
                continue
            _add_order(register, last.get(txn.process), first, Order.PROCESS)
            if txn.ended < NEVER:
                last[txn.process] = final

    def _order_by_time(self, register: _Register, *, writes_only: bool) -> None:
        """Order each version after the latest ones of transactions that had ended before it was accessed."""
        moments = []
        for number, read, written in register.accesses:
            first, final = _first_and_last(read, written, writes_only=writes_only)
            if first is not ABSENT and self._is_committed(number):
                txn = self.txns[number]
                moments.append((txn.begun, False, txn.begun, first))
                if txn.ended < NEVER:
                    moments.append((txn.ended, True, txn.begun, final))
        moments.sort(key=lambda moment: moment[:2])
        latest: dict[Any, int] = {}
        for index, is_end, begun, version in moments:
            if not is_end:
                for earlier in latest:
                    _add_order(register, earlier, version, Order.REALTIME)
                continue
            for earlier in [earlier for earlier, ended in latest.items() if ended < begun]:
                del latest[earlier]
            latest[version] = index

    def _link(self, register: _Register) -> None:
        """Add the wr, rw and ww edges of one key."""
        link, readers = self.graph.link, register.readers
        committed = {value: number for value, number in register.writers.items() if self._is_committed(number)}
        for value, numbers in readers.items():
            writer = committed.get(value)
            if writer is not None:
                for number in numbers:
                    link(writer, number, Kind.WR)
        first = [
            value
            for value in committed
            if not any(earlier in committed for earlier in self._read_predecessors(register, value))
        ]
        initial_readers = readers.get(None, [])
        if len(first) * len(initial_readers) > MAX_EDGES_PER_KEY:
            self.is_complete, first = False, first[:1]
        for value in first:
            if value not in register.intermediate:
                for number in initial_readers:
                    link(number, committed[value], Kind.RW)
        for value, before in register.before.items():
            after = committed.get(value)
            if after is None:
                continue
            for earlier, order in before.items():
                ww, rw = WW_RW_KINDS[order]
                if earlier in committed:
                    link(committed[earlier], after, ww)
                for number in readers.get(earlier, ()):
                    link(number, after, rw)

    def _committed_versions(self, register: _Register) -> tuple[dict[Any, int], dict[Any, list[int]]]:
        """Return the writers of a key's committed, final versions, and the readers of all versions."""
        writers = {
            value: number
            for value, number in register.writers.items()
            if value not in register.intermediate and self._is_committed(number)
        }
        return writers, register.readers

    def _read_predecessors(self, register: _Register, value: Any) -> list[Any]:
        """Return the versions that precede `value` because its writer read them."""
        return [earlier for earlier, order in register.before.get(value, {}).items() if order is Order.NONE]

    def _explanations(self, edge: Edge) -> Iterator[str]:
        before, after = self.txns[edge.before], self.txns[edge.after]
        if (reason := self._derived.get((edge.before, edge.after, edge.kind))) is not None:
            yield self._explain_derived(*reason)
        for key, register in self._keys.items():
            name = quote(key)
            if edge.kind is Kind.WR:
                for value, writer in register.writers.items():
                    if writer == before.number and after.number in register.readers.get(value, ()):
                        yield f"{{b}} read key {name} as {quote(value)}, which {{a}} wrote"
                continue
            for value, writer in register.writers.items():
                if writer != after.number:
                    continue
                if edge.kind is Kind.RW and before.number in register.readers.get(None, ()):
                    yield f"{{a}} read key {name} as {quote(self._initial(key))}, and {{b}} wrote {quote(value)}"
                for earlier, order in register.before.get(value, {}).items():
                    ww, rw = WW_RW_KINDS[order]
                    later = f"{{b}} wrote {quote(value)}{WHY_LATER[order] or ' after it had read the same'}"
                    if edge.kind is rw and before.number in register.readers.get(earlier, ()):
                        yield f"{{a}} read key {name} as {quote(earlier)}, and {later}"
                    if edge.kind is ww and register.writers.get(earlier) == before.number:
                        yield f"{{a}} wrote {quote(earlier)} to key {name}, and {later}"

    def _explain_derived(self, key: Any, version: Any, other: Any, reader: int) -> str:
        name = quote(key)
        if reader == COMMIT_ORDER:
            return f"{{a}} wrote {quote(other)} to key {name}, and committed before {{b}}, which wrote {quote(version)}"
        if reader == MISSED_BY_READER:
            return f"{{a}} read key {name} as {quote(version)}, and {{b}} later wrote {quote(other)}"
        reading = f"operation {self.txns[reader].begun}"
        return f"{{a}} wrote {quote(other)} to key {name} before {reading} read {quote(version)}, which {{b}} wrote"


def _first_and_last(read: Any, written: Any, *, writes_only: bool) -> tuple[Any, Any]:
    """Return the first and the last version of a key that a transaction accessed."""
    first = written if writes_only or read is ABSENT else read
    return first, read if written is ABSENT else written


def _add_order(register: _Register, earlier: Any, later: Any, order: Order) -> None:
    """Record that one version precedes another. The initial version is always first and needs no record."""
    if earlier is not None and later is not None and earlier != later:
        register.before[later].setdefault(earlier, order)


def _break_cycles(before: dict[Any, dict[Any, Order]]) -> None:
    """Remove the back edges of the version order. The contradiction still shows as a cycle of transactions."""
    done: set[Any] = set()
    for root in list(before):
        if root in done:
            continue
        path = [(root, iter(list(before[root])))]
        on_path = {root}
        while path:
            version, predecessors = path[-1]
            for predecessor in predecessors:
                if predecessor in on_path:
                    del before[version][predecessor]
                elif predecessor not in done and predecessor in before:
                    path.append((predecessor, iter(list(before[predecessor]))))
                    on_path.add(predecessor)
                    break
            else:
                path.pop()
                on_path.discard(version)
                done.add(version)
