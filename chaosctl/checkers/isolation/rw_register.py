"""Infers dependencies between transactions that read registers and write unique values to them.

A read identifies its writer, but not the earlier versions. So the version order is only partly known (K. Kingsbury and
P. Alvaro, "Elle", VLDB 2020, section 5):

- The initial version, represented by None, precedes all others.
- A version that a transaction read precedes the one that it then wrote.
- If the level respects session order or real time, the versions of each key follow that order.

If T1 writes 1, T2 reads 1 and writes 2, and T3 reads 1, the order is None, 1, 2. So T2 overwrote the write of T1 (ww)
and the version that T3 read (rw). If T2 had written without reading, neither edge would follow from the values.

For small histories, `saturation` derives more.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from operator import itemgetter
from typing import NamedTuple

from chaosctl.checkers.check import value_text
from chaosctl.checkers.isolation.anomalies import Anomaly, Edge, Level
from chaosctl.checkers.isolation.graph import Graph, Kind, Order
from chaosctl.checkers.isolation.inference import MAX_EDGES_PER_KEY, Updaters, lost_updates, quote
from chaosctl.checkers.isolation.saturation import (
    MAX_SATURATED_TXNS,
    WW_RW_KINDS,
    DerivedEdge,
    KeyAccesses,
    Reason,
    Rule,
    Version,
    Writers,
    saturate,
)
from chaosctl.checkers.isolation.txns import NEVER, InvalidHistory, Key, Txn
from chaosctl.checkers.values import Typed, hashable

WHY_LATER = {
    Order.NONE: " after it had read the same",
    Order.PROCESS: ", which a session saw or wrote later",
    Order.REALTIME: ", which clients saw or wrote later",
}
"""Ends the explanation of an edge, by the order from which it was inferred."""

ABSENT = object()
"""Marks that a transaction did not read, or did not write, a key."""

NULL = Typed(None)
"""A null that was read from a key whose initial value is not null. No transaction can have written it."""


class RwRegister:
    """The `Inference` for registers. Raises InvalidHistory if a written value is not unique."""

    def __init__(self, txns: list[Txn], initial: Callable[[Key], object], level: Level) -> None:
        self.txns = txns
        self._initial = initial
        self.graph = Graph(txns)
        self.anomalies: list[Anomaly] = []
        self.is_complete = True
        self.reads = 0
        self._registers: dict[Key, _Register] = defaultdict(_Register)
        self._updates: Updaters = defaultdict(list)
        self._derived: dict[DerivedEdge, Reason] = {}

        for txn in txns:
            self._index(txn)
        self._observed_txns = {
            writer for register in self._registers.values() for writer in register.observed_writers()
        }
        for key, register in self._registers.items():
            self._check_reads(key, register)
            self._order_versions(register, level)
            self._link(register)
        self.anomalies += lost_updates(self._updates)

        needs_saturation = "G-nonadjacent" in level.forbids
        self.is_saturated = not needs_saturation or len(txns) <= MAX_SATURATED_TXNS
        if needs_saturation and self.is_saturated:
            self._saturate(level)

    def explain(self, edge: Edge) -> str:
        if reason := self._derived.get((edge.before, edge.after, edge.kind)):
            return self._explain_derived(reason)
        explanations = self._explain_read if edge.kind is Kind.WR else self._explain_overwrite
        return next(text for key, register in self._registers.items() for text in explanations(edge, key, register))

    # Indexing, and anomalies that need no graph.

    def _report(self, name: str, explanation: str, *txns: int) -> None:
        self.anomalies.append(Anomaly(name, txns, (explanation,)))

    def _index(self, txn: Txn) -> None:
        """Index a transaction's reads and writes by key, and check them against each other."""
        current: dict[Key, Version] = {}
        first_reads: dict[Key, Version] = {}
        last_writes: dict[Key, Version] = {}
        for f, key, value in txn.parts:
            if f == "w":
                self._record_write(txn.number, key, value)
                if key in last_writes:
                    self._registers[key].intermediate.add(last_writes[key])
                current[key] = last_writes[key] = value
            else:
                version = self._version(key, value)
                self._record_read(txn.number, key, version, expected=current.get(key, ABSENT))
                if key not in current:
                    first_reads[key] = version
                current[key] = version
        if txn.outcome != "fail":
            for key in first_reads | last_writes:
                access = _Access(txn.number, first_reads.get(key, ABSENT), last_writes.get(key, ABSENT))
                self._record_access(key, access)

    def _record_write(self, number: int, key: Key, version: Version) -> None:
        writers = self._registers[key].writers
        if version is None or version in writers:
            what = "null, the initial value of a register," if version is None else value_text(version)
            why = f"{what} was written to key {value_text(key)} more than once, but each value must be unique"
            raise InvalidHistory(why)
        writers[version] = number

    def _record_read(self, number: int, key: Key, version: Version, expected: Version) -> None:
        """Record a read, unless it only repeats `expected`, the transaction's own last read or write."""
        if version == expected:
            return
        if expected is not ABSENT:
            line = f"{{T{number}}} read key {quote(key)} as {quote(version)}, after {quote(expected)}"
            self._report("internal", line, number)
        self._registers[key].readers[version].append(number)
        self.reads += 1

    def _record_access(self, key: Key, access: _Access) -> None:
        register = self._registers[key]
        register.accesses.append(access)
        if access.read is not ABSENT and access.written is not ABSENT:
            self._updates[key, access.read].append(access.txn)
            if access.read is not None:
                register.before[access.written][access.read] = Order.NONE

    def _version(self, key: Key, raw: object) -> Version:
        """Return the version that a read observed: None for the key's initial value."""
        version: Version = hashable(raw)
        if (initial := self._initial(key)) is None:
            return version
        if version == hashable(initial):
            return None
        return NULL if version is None else version

    def _is_committed(self, number: int) -> bool:
        outcome = self.txns[number].outcome
        return outcome == "ok" or (outcome == "info" and number in self._observed_txns)

    def _check_reads(self, key: Key, register: _Register) -> None:
        """Check for reads of unknown, future, aborted (G1a) and intermediate (G1b) values."""
        for value, readers in register.readers.items():
            if value is None:
                continue
            writer = register.writers.get(value)
            others = [number for number in readers if number != writer]
            number = others[0] if others else readers[0]
            reading = f"{{T{number}}} read key {quote(key)} as {quote(value)}"
            if writer is None:
                self._report("garbage-read", f"{reading}, but no transaction wrote that.", number)
                continue
            if writer in readers and self._reads_before_writing(writer, key, value):
                line = f"{{T{writer}}} read key {quote(key)} as {quote(value)} before it wrote {quote(value)}"
                self._report("future-read", line, writer)
            if not others:
                continue
            if self.txns[writer].outcome == "fail":
                line = f"{reading}, which the failed {{T{writer}}} had written"
                self._report("G1a", line, number, writer)
            elif value in register.intermediate:
                line = f"{reading}, which {{T{writer}}} wrote and then overwrote"
                self._report("G1b", line, number, writer)

    def _reads_before_writing(self, number: int, key: Key, value: Version) -> bool:
        parts = [(f, hashable(part_value)) for f, part_key, part_value in self.txns[number].parts if part_key == key]
        return ("r", value) in parts[: parts.index(("w", value))]

    # From the version order to edges.

    def _order_versions(self, register: _Register, level: Level) -> None:
        if level.order >= Order.PROCESS:
            writes_only = "G-single" not in level.forbids  # Reads may be stale, so their order says nothing.
            spans = list(self._version_spans(register, writes_only=writes_only))
            register.order_by_session(spans)
            if level.order is Order.REALTIME:
                register.order_by_time(spans)
        _break_cycles(register.before)

    def _version_spans(self, register: _Register, *, writes_only: bool) -> Iterator[_VersionSpan]:
        for number, read, written in register.accesses:
            first = written if writes_only or read is ABSENT else read
            last = read if written is ABSENT else written
            if first is not ABSENT and self._is_committed(number):
                yield _VersionSpan(self.txns[number], first, last)

    def _link(self, register: _Register) -> None:
        """Add the wr, rw and ww edges of one key."""
        link = self.graph.link
        readers = register.readers
        committed = {value: number for value, number in register.writers.items() if self._is_committed(number)}
        for value, numbers in readers.items():
            writer = committed.get(value)
            if writer is not None:
                for number in numbers:
                    link(writer, number, Kind.WR)
        self._link_initial_readers(register, committed)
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

    def _link_initial_readers(self, register: _Register, committed: Writers) -> None:
        """Add rw edges from the readers of the initial version to each writer that may have replaced it."""
        readers = register.readers.get(None, [])
        candidates = [version for version in committed if committed.keys().isdisjoint(register.read_before(version))]
        if len(candidates) * len(readers) > MAX_EDGES_PER_KEY:
            self.is_complete = False
            candidates = candidates[:1]
        for version in candidates:
            if version not in register.intermediate:
                for reader in readers:
                    self.graph.link(reader, committed[version], Kind.RW)

    def _saturate(self, level: Level) -> None:
        keys = [
            KeyAccesses(key, self._final_writers(register), register.readers)
            for key, register in self._registers.items()
        ]
        for order in Order:
            if order <= level.order:
                self._derived |= saturate(self.graph, keys, order, is_serial="G2-item" in level.forbids)

    def _final_writers(self, register: _Register) -> Writers:
        """Return the writers of the versions that are committed and not intermediate."""
        return {
            version: number
            for version, number in register.writers.items()
            if version not in register.intermediate and self._is_committed(number)
        }

    # Explanations. Edges store no reason, so it is looked up for the few that a report shows.

    def _explain_read(self, edge: Edge, key: Key, register: _Register) -> Iterator[str]:
        for version in register.written_by(edge.before):
            if edge.after in register.readers.get(version, ()):
                yield f"{{b}} read key {quote(key)} as {quote(version)}, which {{a}} wrote"

    def _explain_overwrite(self, edge: Edge, key: Key, register: _Register) -> Iterator[str]:
        for version in register.written_by(edge.after):
            write = f"{{b}} wrote {quote(version)}"
            if edge.kind is Kind.RW and edge.before in register.readers.get(None, ()):
                yield f"{{a}} read key {quote(key)} as {quote(self._initial(key))}, and {write}"
            for earlier, order in register.before.get(version, {}).items():
                ww, rw = WW_RW_KINDS[order]
                if edge.kind is rw and edge.before in register.readers.get(earlier, ()):
                    yield f"{{a}} read key {quote(key)} as {quote(earlier)}, and {write}{WHY_LATER[order]}"
                if edge.kind is ww and register.writers.get(earlier) == edge.before:
                    yield f"{{a}} wrote {quote(earlier)} to key {quote(key)}, and {write}{WHY_LATER[order]}"

    def _explain_derived(self, reason: Reason) -> str:
        key = quote(reason.key)
        earlier = quote(reason.earlier)
        later = quote(reason.later)
        match reason.rule:
            case Rule.COMMIT_ORDER:
                return f"{{a}} wrote {earlier} to key {key}, and committed before {{b}}, which wrote {later}"
            case Rule.MISSED_BY_READER:
                return f"{{a}} read key {key} as {earlier}, and {{b}} later wrote {later}"
            case Rule.SEEN_BY_READER:
                assert reason.reader is not None, "this rule names its reader"
                reading = f"operation {self.txns[reason.reader].begun}"
                return f"{{a}} wrote {earlier} to key {key} before {reading} read {later}, which {{b}} wrote"


class _Access(NamedTuple):
    """A transaction's first read and last write of one key. Either may be ABSENT."""

    txn: int
    read: Version
    written: Version


class _VersionSpan(NamedTuple):
    """The first and the last version of one key that a committed transaction accessed."""

    txn: Txn
    first: Version
    last: Version


@dataclass(slots=True)
class _Register:
    """The versions of one key, with the numbers of their writers and readers."""

    writers: dict[Version, int] = field(default_factory=dict)
    intermediate: set[Version] = field(default_factory=set)
    """Versions that their own transaction overwrote."""
    readers: dict[Version, list[int]] = field(default_factory=lambda: defaultdict(list))
    accesses: list[_Access] = field(default_factory=list)
    before: dict[Version, dict[Version, Order]] = field(default_factory=lambda: defaultdict(dict))
    """The known predecessors of each version, with the order from which each was inferred."""

    def written_by(self, number: int) -> list[Version]:
        return [version for version, writer in self.writers.items() if writer == number]

    def read_before(self, version: Version) -> list[Version]:
        """Return the versions that precede this one because its writer read them."""
        return [earlier for earlier, order in self.before.get(version, {}).items() if order is Order.NONE]

    def observed_writers(self) -> list[int]:
        """Return the writers of the versions that were read."""
        return [self.writers[version] for version in self.readers if version in self.writers]

    def order_by_session(self, spans: list[_VersionSpan]) -> None:
        """Order the versions that one process accessed in consecutive transactions."""
        last_by_process: dict[int, Version] = {}
        for txn, first, last in spans:
            self._add_order(last_by_process.get(txn.process), first, Order.PROCESS)
            if txn.ended < NEVER:
                last_by_process[txn.process] = last

    def order_by_time(self, spans: list[_VersionSpan]) -> None:
        """Order each version after the latest ones of transactions that had ended before it was accessed."""
        starts = [(span.txn.begun, False, span) for span in spans]
        ends = [(span.txn.ended, True, span) for span in spans if span.txn.ended < NEVER]
        latest: dict[Version, int] = {}  # Versions without a known successor, and the row at which each was last seen.
        for row, is_end, span in sorted(starts + ends, key=itemgetter(0)):
            if is_end:
                latest = {version: ended for version, ended in latest.items() if ended >= span.txn.begun}
                latest[span.last] = row
            else:
                for earlier in latest:
                    self._add_order(earlier, span.first, Order.REALTIME)

    def _add_order(self, earlier: Version, later: Version, order: Order) -> None:
        """Record that one version precedes another. The initial version is always first and needs no record."""
        if earlier is not None and later is not None and earlier != later:
            self.before[later].setdefault(earlier, order)


def _break_cycles(before: dict[Version, dict[Version, Order]]) -> None:
    """Remove the back edges of the version order. The contradiction still shows as a cycle of transactions."""
    done: set[Version] = set()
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
