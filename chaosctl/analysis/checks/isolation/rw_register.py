"""Infers dependencies between transactions that read registers and write unique values to them.

A read identifies its writer, but not the earlier versions. So the version order is only partly known (K. Kingsbury and
P. Alvaro, "Elle", VLDB 2020, section 5):

- The initial version precedes all others.
- A version that a transaction read precedes the one that it then wrote.
- If the level respects session order or real time, the versions of each key follow that order.

If T1 writes 1, T2 reads 1 and writes 2, and T3 reads 1, the order is null, 1, 2. So T2 overwrote the write of T1 (ww)
and the version that T3 read (rw). If T2 had written without reading, neither edge would follow from the values.

For small histories, `saturation` derives more edges from combinations of reads. The module also reports the anomalies
that need no cycle, such as a read of a value that nobody wrote.

An indeterminate transaction counts as committed if a read shows a value of it.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from operator import itemgetter
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.isolation.digraph import break_cycles
from chaosctl.analysis.checks.isolation.graph import RW_BY_ORDER, WW_BY_ORDER, Edge, EdgeKind
from chaosctl.analysis.checks.isolation.inference import MAX_EDGES_PER_KEY, Inference, Updaters, read_phrase
from chaosctl.analysis.checks.isolation.levels import Level, Order
from chaosctl.analysis.checks.isolation.saturation import (
    MAX_SATURATED_TXNS,
    Derivation,
    KeyAccesses,
    Version,
    Writers,
    saturate,
)
from chaosctl.analysis.checks.isolation.txns import InvalidHistory, Key, Txn, TxnNumber
from chaosctl.analysis.facts.data.values import StrictValue, hashable
from chaosctl.support.units import END_OF_TIME

ORDER_CLAUSES = {
    Order.NONE: " after it had read the same",
    Order.PROCESS: ", which a session saw or wrote later",
    Order.REALTIME: ", which clients saw or wrote later",
}
"""Ends the explanation of an edge, by the order from which it was inferred."""


INITIAL = None
"""The version of a key before its first write, whatever value the key then has."""

UNWRITTEN_NULL = StrictValue(None)
"""A null that was read from a key whose initial value is not null. No write has this value, so the read is reported."""

ABSENT = object()
"""Marks that a transaction did not read, or did not write, a key."""


class _Access(NamedTuple):
    """A transaction's first read and last write of one key. Either may be ABSENT."""

    txn: TxnNumber
    read: Version
    written: Version


class _VersionSpan(NamedTuple):
    """The first and the last version of one key that a committed transaction accessed."""

    txn: Txn
    first: Version
    last: Version


@dataclass(slots=True)
class _Register:
    """The versions of one key, with the numbers of their writers and readers.

    Each value is written only once, so we call it a *version*.

    A read of a register does not show the earlier versions, so the order is only partial. There are three ways to learn
    that 1 precedes 2. Each entry records the order in time that it relies on, because not every isolation level
    promises to respect that order. A *session* is the sequence of transactions of one client process.

        Order.NONE        a transaction read 1 and then wrote 2
        Order.PROCESS     a session saw 1, and 2 in its next transaction
        Order.REALTIME    a transaction that saw 1 ended before one began that saw 2
    """

    writers: dict[Version, TxnNumber] = field(default_factory=dict)
    intermediate: set[Version] = field(default_factory=set)
    """Versions that their own transaction overwrote."""
    readers: dict[Version, list[TxnNumber]] = field(default_factory=lambda: defaultdict(list))
    """The transactions that read each version."""
    accesses: list[_Access] = field(default_factory=list)
    """One per transaction that used the key and did not fail, in order of invocation."""
    predecessors: dict[Version, dict[Version, Order]] = field(default_factory=lambda: defaultdict(dict))
    """The known predecessors of each version, with the order from which each was inferred."""

    def written_by(self, number: TxnNumber) -> list[Version]:
        """Return the versions that a transaction wrote."""
        return [version for version, writer in self.writers.items() if writer == number]

    def read_before(self, version: Version) -> list[Version]:
        """Return the versions that precede this one because its writer read them."""
        return [earlier for earlier, order in self.predecessors.get(version, {}).items() if order is Order.NONE]

    def observed_writers(self) -> list[TxnNumber]:
        """Return the writers of the versions that were read."""
        return [self.writers[version] for version in self.readers if version in self.writers]

    def order_by_session(self, spans: list[_VersionSpan]) -> None:
        """Order the versions that one process accessed in consecutive transactions."""
        last_by_process: dict[int, Version] = {}
        for txn, first, last in spans:
            self._add_order(last_by_process.get(txn.process, INITIAL), first, Order.PROCESS)
            # A transaction without an answer may commit at any later time, even after the next one of its process.
            if txn.end_row < END_OF_TIME:
                last_by_process[txn.process] = last

    def order_by_time(self, spans: list[_VersionSpan]) -> None:
        """Order the versions by real time: what a transaction saw last precedes what any later one sees first.

        Only direct predecessors are recorded. If transactions write 1, 2 and 3 one after the other, we record that 1
        precedes 2 and that 2 precedes 3. That 1 precedes 3 follows, and all such pairs would take O(n²) entries.
        """
        starts = [(span.txn.begin_row, False, span) for span in spans]
        ends = [(span.txn.end_row, True, span) for span in spans if span.txn.end_row < END_OF_TIME]

        latest: dict[Version, int] = {}  # Versions without a known successor, and the row at which each was last seen.
        for row, is_end, span in sorted(starts + ends, key=itemgetter(0)):
            if is_end:
                # This version succeeds those whose transactions had ended before this one began.
                latest = {version: end for version, end in latest.items() if end >= span.txn.begin_row}
                latest[span.last] = row
            else:
                for earlier in latest:
                    self._add_order(earlier, span.first, Order.REALTIME)

    def _add_order(self, earlier: Version, later: Version, order: Order) -> None:
        """Record that one version precedes another. The initial version is always first and needs no record."""
        if earlier is not INITIAL and later is not INITIAL and earlier != later:
            self.predecessors[later].setdefault(earlier, order)


class RwRegister(Inference):
    """The `Inference` for registers. Raises InvalidHistory if a written value is not unique."""

    def __init__(self, txns: list[Txn], initial_value_of: Callable[[Key], object], level: Level) -> None:
        super().__init__(txns)
        self._initial_value_of = initial_value_of
        self._registers: dict[Key, _Register] = defaultdict(_Register)
        self._updaters: Updaters = defaultdict(list)
        self._reasons_of_derived_edges: dict[Edge, Derivation] = {}

        for txn in txns:
            self._index_txn(txn)
        self._observed_txns = {
            writer for register in self._registers.values() for writer in register.observed_writers()
        }
        """Transactions of which a read shows a value. If indeterminate, they count as committed."""
        for key, register in self._registers.items():
            self._check_reads(key, register)
            self._order_versions(register, level)
            self._link_key(register)
        self.report_lost_updates(self._updaters)

        # Saturation assumes that each transaction reads one snapshot. Only levels that forbid this cycle promise that.
        needs_saturation = "G-nonadjacent" in level.forbids
        self.is_too_large_to_saturate = needs_saturation and len(txns) > MAX_SATURATED_TXNS
        if needs_saturation and not self.is_too_large_to_saturate:
            self._saturate(level)

    def explain_dependency(self, edge: Edge, a: str, b: str) -> Iterator[str]:
        if reason := self._reasons_of_derived_edges.get(edge):
            yield reason.text(a, b, self.txns)
        for key, register in self._registers.items():
            if edge.kind is EdgeKind.WR:
                for version in register.written_by(edge.before):
                    if edge.after in register.readers.get(version, ()):
                        yield f"{b} {read_phrase(key, version)}, which {a} wrote"
            else:
                yield from self._explain_overwrite(edge, a, b, key)

    # Indexing, and anomalies that need no graph.

    def _index_txn(self, txn: Txn) -> None:
        """Index a transaction's reads and writes by key, and check them against each other."""
        latest_versions: dict[Key, Version] = {}  # What the transaction last read or wrote, and so must read next.
        first_reads: dict[Key, Version] = {}  # Only reads before its own writes, which show the state that it found.
        last_writes: dict[Key, Version] = {}
        for f, key, value in txn.micro_ops:
            if f == "w":
                self._record_write(txn.number, key, value)
                if key in last_writes:
                    self._registers[key].intermediate.add(last_writes[key])
                last_writes[key] = value
                latest_versions[key] = value
            else:
                version = self._observed_version(key, value)
                self._record_read(txn.number, key, version, expected=latest_versions.get(key, ABSENT))
                if key not in latest_versions:
                    first_reads[key] = version
                latest_versions[key] = version

        if txn.outcome != "fail":
            for key in first_reads | last_writes:
                access = _Access(txn.number, first_reads.get(key, ABSENT), last_writes.get(key, ABSENT))
                self._record_access(key, access)

    def _record_write(self, number: TxnNumber, key: Key, version: Version) -> None:
        writers = self._registers[key].writers
        if version is INITIAL or version in writers:
            value = "null, the initial value of a register," if version is INITIAL else value_text(version)
            why = f"{value} was written to key {value_text(key)} more than once, but each value must be unique"
            raise InvalidHistory(why)
        writers[version] = number

    def _record_read(self, number: TxnNumber, key: Key, version: Version, expected: Version) -> None:
        """Record a read. `expected` is the transaction's own last read or write of the key, or ABSENT.

        A read that repeats `expected` shows nothing new. One that differs from it is the anomaly "internal".
        """
        if version == expected:
            return
        if expected is not ABSENT:
            self.report("internal", f"T1 {read_phrase(key, version)}, after {value_text(expected)}", number)
        self._registers[key].readers[version].append(number)
        self.read_count += 1

    def _record_access(self, key: Key, access: _Access) -> None:
        """Record how a transaction used a key. If it read one version and wrote another, they have this order."""
        register = self._registers[key]
        register.accesses.append(access)
        if access.read is not ABSENT and access.written is not ABSENT:
            self._updaters[key, access.read].append(access.txn)
            if access.read is not INITIAL:
                register.predecessors[access.written][access.read] = Order.NONE

    def _observed_version(self, key: Key, raw: object) -> Version:
        """Return the version that a read observed."""
        version: Version = hashable(raw)
        initial = self._initial_value_of(key)
        if initial is None:
            return version
        if version == hashable(initial):
            return INITIAL
        return UNWRITTEN_NULL if version is None else version

    def _is_committed(self, number: TxnNumber) -> bool:
        """Return whether a transaction succeeded, or is indeterminate and one of its writes was read."""
        outcome = self.txns[number].outcome
        return outcome == "ok" or (outcome == "info" and number in self._observed_txns)

    def _check_reads(self, key: Key, register: _Register) -> None:
        """Check for reads of unknown, future, aborted (G1a) and intermediate (G1b) values."""
        for version, readers in register.readers.items():
            if version is INITIAL:
                continue
            writer = register.writers.get(version)
            other_readers = [reader for reader in readers if reader != writer]
            shown_reader = other_readers[0] if other_readers else readers[0]
            reading = f"T1 {read_phrase(key, version)}"
            if writer is None:
                self.report("garbage-read", f"{reading}, but no transaction wrote that.", shown_reader)
                continue

            if writer in readers and self._reads_before_writing(writer, key, version):
                line = f"T1 {read_phrase(key, version)} before it wrote {value_text(version)}"
                self.report("future-read", line, writer)
            if not other_readers:
                continue
            if self.txns[writer].outcome == "fail":
                self.report("G1a", f"{reading}, which the aborted T2 had written", shown_reader, writer)
            elif version in register.intermediate:
                self.report("G1b", f"{reading}, which T2 wrote and then overwrote", shown_reader, writer)

    def _reads_before_writing(self, number: TxnNumber, key: Key, version: Version) -> bool:
        """Return whether a transaction read a version before it wrote that version itself."""
        ops_on_key = [(f, hashable(value)) for f, op_key, value in self.txns[number].micro_ops if op_key == key]
        write_position = ops_on_key.index(("w", version))
        return ("r", version) in ops_on_key[:write_position]

    # From the version order to edges.

    def _order_versions(self, register: _Register, level: Level) -> None:
        """Extend a register's version order by the order in time that the level respects."""
        if level.order >= Order.PROCESS:
            # A level that allows G-single allows stale reads. A later read may then return an older version, so only
            # the order of the writes says something about the versions.
            writes_only = "G-single" not in level.forbids
            spans = list(self._version_spans(register, writes_only=writes_only))
            register.order_by_session(spans)
            if level.order is Order.REALTIME:
                register.order_by_time(spans)
        # In a faulty history, one session may see 1 and then 2, and another 2 and then 1. We keep one of the two
        # orders. The session that contradicts it then lies on a cycle of transactions, which the check reports.
        break_cycles(register.predecessors)

    def _version_spans(self, register: _Register, *, writes_only: bool) -> Iterator[_VersionSpan]:
        """Yield the first and the last version of this register that each committed transaction accessed."""
        for number, read, written in register.accesses:
            first = written if writes_only or read is ABSENT else read
            last = read if written is ABSENT else written
            if first is not ABSENT and self._is_committed(number):
                yield _VersionSpan(self.txns[number], first, last)

    def _link_key(self, register: _Register) -> None:
        """Add the wr, rw and ww edges of one key."""
        link = self.graph.link
        committed_writers = {
            version: writer for version, writer in register.writers.items() if self._is_committed(writer)
        }
        for version, readers in register.readers.items():
            writer = committed_writers.get(version)
            if writer is not None:
                for reader in readers:
                    link(writer, reader, EdgeKind.WR)

        self._link_initial_readers(register, committed_writers)

        for version, predecessors in register.predecessors.items():
            overwriter = committed_writers.get(version)
            if overwriter is None:
                continue
            for earlier, order in predecessors.items():
                ww, rw = WW_BY_ORDER[order], RW_BY_ORDER[order]
                if earlier in committed_writers:
                    link(committed_writers[earlier], overwriter, ww)
                for reader in register.readers.get(earlier, ()):
                    link(reader, overwriter, rw)

    def _link_initial_readers(self, register: _Register, committed: Writers) -> None:
        """Add rw edges from the readers of the initial version to each writer that may have replaced it.

        These readers missed every write. But a writer that read a committed version first needs no edge of its own:
        the readers reach it through the writer of that version.
        """
        readers = register.readers.get(INITIAL, [])
        candidates = [version for version in committed if committed.keys().isdisjoint(register.read_before(version))]
        if len(candidates) * len(readers) > MAX_EDGES_PER_KEY:
            self.has_dropped_edges = True
            candidates = candidates[:1]
        for version in candidates:
            if version not in register.intermediate:
                for reader in readers:
                    self.graph.link(reader, committed[version], EdgeKind.RW)

    def _saturate(self, level: Level) -> None:
        """Add the edges that follow from several reads.

        It saturates without an order in time first, then with session order, and then with real time, as far as the
        level respects these. So each edge gets the weakest order that it needs.
        """
        keys = [
            KeyAccesses(key, self._final_writers(register), register.readers)
            for key, register in self._registers.items()
        ]
        is_serial = "G2-item" in level.forbids  # Write skew is what snapshot isolation allows and serializability not.
        for order in level.orders:
            self._reasons_of_derived_edges |= saturate(self.graph, keys, order, is_serial=is_serial)

    def _final_writers(self, register: _Register) -> Writers:
        """Return the writers of the versions that are committed and not intermediate."""
        return {
            version: number
            for version, number in register.writers.items()
            if version not in register.intermediate and self._is_committed(number)
        }

    def _explain_overwrite(self, edge: Edge, a: str, b: str, key: Key) -> Iterator[str]:
        """Yield the reasons for a ww or rw edge that lie in one key."""
        register = self._registers[key]
        for version in register.written_by(edge.after):
            write = f"{b} wrote {value_text(version)}"
            if edge.kind is EdgeKind.RW and edge.before in register.readers.get(INITIAL, ()):
                yield f"{a} {read_phrase(key, self._initial_value_of(key))}, and {write}"
            for earlier, order in register.predecessors.get(version, {}).items():
                ww, rw = WW_BY_ORDER[order], RW_BY_ORDER[order]
                if edge.kind is rw and edge.before in register.readers.get(earlier, ()):
                    yield f"{a} {read_phrase(key, earlier)}, and {write}{ORDER_CLAUSES[order]}"
                if edge.kind is ww and register.writers.get(earlier) == edge.before:
                    yield f"{a} wrote {value_text(earlier)} to key {value_text(key)}, and {write}{ORDER_CLAUSES[order]}"
