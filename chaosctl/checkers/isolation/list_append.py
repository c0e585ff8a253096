"""Infers dependencies between transactions that read lists and append unique elements to them.

A list shows all of its earlier versions as prefixes. So the longest read of a key gives the order of its appends, and a
committed append that no read shows must come after those. K. Kingsbury and P. Alvaro, "Elle" (VLDB 2020), sections 4.2
and 6.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Any

from chaosctl.checkers.check import value_text
from chaosctl.checkers.isolation.anomalies import Anomaly, Edge, Level
from chaosctl.checkers.isolation.graph import Graph, Kind
from chaosctl.checkers.isolation.inference import MAX_EDGES_PER_KEY, escape_braces, lost_updates, quote
from chaosctl.checkers.isolation.txns import InvalidHistory, Txn
from chaosctl.checkers.values import PLAIN, hashable

Read = tuple[int, list[Any]]
"""The number of the reading transaction, and the version that it read."""


class ListAppend:
    """The `Inference` for lists. Raises InvalidHistory if an element is not unique or a read is not a list."""

    def __init__(self, txns: list[Txn], initial: Callable[[Any], Any], level: Level) -> None:
        self._initial = initial
        self._forbids_lost_updates = "lost-update" in level.forbids
        self.txns = txns
        self.graph = Graph(txns)
        self.anomalies: list[Anomaly] = []
        self.is_complete, self.is_saturated, self.reads = True, True, 0
        self.writers: dict[Any, dict[Any, int]] = defaultdict(dict)
        """By key and element, the transaction that appended it."""
        self.orders: dict[Any, list[Any]] = {}
        """By key, the longest list that was read."""
        self._reads: dict[Any, list[Read]] = defaultdict(list)
        self._intermediate: dict[Any, set[Any]] = defaultdict(set)
        """By key, the elements after which the same transaction appended another."""
        self._longest: dict[Any, list[Any]] = {}
        self._incompatible_keys: set[Any] = set()
        self._observed_txns: set[int] = set()
        """Transactions of which a read shows an element. If indeterminate, they count as committed."""
        self._next_writers: dict[Any, list[list[int]]] = {}
        """By key and list length, the transactions that may have appended next."""
        for txn in txns:
            self._index(txn)
        for key, reads in self._reads.items():
            self._infer_order(key, reads)
        for key in self.writers:
            self._link(key)
        self.anomalies += lost_updates(self._updaters())

    def explain(self, edge: Edge) -> str:
        return next(self._explanations(edge))

    def _index(self, txn: Txn) -> None:
        """Index a transaction's reads and appends by key, and check them against each other."""
        number, has_many = txn.number, len(txn.parts) > 1
        own: dict[Any, list[Any]] = {}
        known: dict[Any, list[Any]] = {}
        for f, key, value in txn.parts:
            if f == "append":
                writers = self.writers[key]
                if value in writers:
                    what = f"{value_text(value)} was appended to key {value_text(key)} more than once"
                    raise InvalidHistory(f"{what}, but each value must be unique")
                writers[value] = number
                if has_many:
                    if key in own:
                        self._intermediate[key].add(own[key][-1])
                        own[key].append(value)
                    else:
                        own[key] = [value]
                    if key in known:
                        known[key] = [*known[key], value]
                continue
            elements = self._elements(txn, value)
            if not has_many:
                self._reads[key].append((number, elements))
                continue
            self._check_internal(txn, key, elements, known.get(key), own.get(key, []))
            known[key] = elements
            self._reads[key].append((number, self._external_version(elements, own.get(key, []))))
        if own and any(key in known for key in own):
            self._check_future_reads(txn)

    def _elements(self, txn: Txn, value: Any) -> list[Any]:
        if value is None:
            return []
        if not isinstance(value, list):
            raise InvalidHistory(f"operation {txn.begun} read {value_text(value)}, which is not a list")
        return value if set(map(type, value)) <= PLAIN else list(map(hashable, value))

    def _check_internal(self, txn: Txn, key: Any, elements: list[Any], known: list[Any] | None, own: list[Any]) -> None:
        """Check that a read agrees with the same transaction's earlier reads (`known`) and appends (`own`)."""
        if known is None and (not own or elements[-len(own) :] == own):
            return
        if known is not None and elements == known:
            return
        expected = f"a list that ends with {value_text(own)}" if known is None else value_text(known)
        line = f"{{T{txn.number}}} read key {quote(key)} as {quote(elements)}"
        what = f"but its own earlier operations require {escape_braces(expected)}"
        self.anomalies.append(Anomaly("internal", (txn.number,), (f"{line}, {what}",)))

    def _check_future_reads(self, txn: Txn) -> None:
        """Check that a transaction reads no element that it appends only later."""
        read: dict[Any, list[Any]] = {}
        for f, key, value in txn.parts:
            if f == "r":
                read[key] = read.get(key, []) + self._elements(txn, value)
            elif value in read.get(key, ()):
                line = f"{{T{txn.number}}} read {quote(value)} from key {quote(key)} before it appended it"
                self.anomalies.append(Anomaly("future-read", (txn.number,), (line,)))

    def _infer_order(self, key: Any, reads: list[Read]) -> None:
        """Take the longest read as the key's version order, and check that all other reads are prefixes of it."""
        first, longest = max(reads, key=lambda read: len(read[1]))
        self._check_initial_prefix(key, reads)
        self._longest[key] = longest
        self.orders[key] = [hashable(element) for element in longest]
        self.reads += len(reads)
        self._check_elements(key, first, self.orders[key])
        for number, elements in reads:
            if longest[: len(elements)] != elements:
                self._incompatible_keys.add(key)
                line = f"{{T{number}}} read key {quote(key)} as {quote(elements)}, and {{T{first}}} as {quote(longest)}"
                self.anomalies.append(Anomaly("incompatible-order", (number, first), (line,)))
                self._check_elements(key, number, [hashable(element) for element in elements])

    def _check_initial_prefix(self, key: Any, reads: list[Read]) -> None:
        """Check that every read starts with the key's initial elements."""
        if start := self._initial_list(key):
            for number, elements in reads:
                if elements[: len(start)] != start:
                    line = f"{{T{number}}} read key {quote(key)} as {quote(elements)}, but it began as {quote(start)}"
                    self.anomalies.append(Anomaly("incompatible-order", (number,), (line,)))

    def _initial_list(self, key: Any) -> list[Any]:
        return [hashable(element) for element in self._initial(key) or ()]

    def _check_elements(self, key: Any, number: int, elements: list[Any]) -> None:
        """Check a read for duplicate elements, unknown elements, and elements of failed transactions."""
        writers = self.writers.get(key, {})
        reading = f"{{T{number}}} read key {quote(key)}"
        if len(set(elements)) < len(elements):
            twice = [element for element, count in Counter(elements).items() if count > 1]
            line = f"{reading} as {quote(elements)}, which contains {quote(twice[0])} more than once"
            self.anomalies.append(Anomaly("duplicate-elements", (number,), (line,)))
        start = self._initial_list(key)
        for element in dict.fromkeys(elements):
            writer = writers.get(element)
            if writer is None and element in start:
                continue
            if writer is None:
                line = f"{reading} as {quote(elements)}, but no transaction appended {quote(element)}."
                self.anomalies.append(Anomaly("garbage-read", (number,), (line,)))
                continue
            self._observed_txns.add(writer)
            if self.txns[writer].outcome == "fail":
                line = f"{reading} with {quote(element)}, which the failed {{T{writer}}} had appended"
                self.anomalies.append(Anomaly("G1a", (number, writer), (line,)))

    def _link(self, key: Any) -> None:
        """Add the edges of one key. In lists of writers, -1 stands for none."""
        writers, order = self.writers[key], self.orders.get(key, [])
        writer_at = [writers.get(element, -1) for element in order]
        committed = [writer if writer >= 0 and self.txns[writer].outcome != "fail" else -1 for writer in writer_at]
        observed = set(order)
        unread = [
            number
            for element, number in writers.items()
            if element not in observed and (self.txns[number].outcome == "ok" or number in self._observed_txns)
        ]
        next_writers: list[list[int]] = [[] for _ in range(len(order) + 1)]
        next_writers[len(order)] = following = list(dict.fromkeys(unread))
        for position in range(len(order) - 1, -1, -1):
            if committed[position] >= 0:
                for after in following:
                    self.graph.link(committed[position], after, Kind.WW)
                following = [committed[position]]
            next_writers[position] = following
        self._next_writers[key] = next_writers
        reads = self._reads.get(key, [])
        if len(next_writers[-1]) * len(reads) > MAX_EDGES_PER_KEY:
            self.is_complete = False
            next_writers[-1] = next_writers[-1][:1]
        self._link_reads(key, reads, next_writers, committed)
        self._check_dirty_updates(key, writer_at)

    def _link_reads(self, key: Any, reads: list[Read], next_writers: list[list[int]], committed: list[int]) -> None:
        """Add a wr edge from the writer of each read's last element, and rw edges to the next writers."""
        has_incompatible, longest = key in self._incompatible_keys, self._longest.get(key, [])
        intermediate = self._intermediate.get(key, ())
        link, writers = self.graph.link, self.writers[key]
        for number, elements in reads:
            length = len(elements)
            is_incompatible = has_incompatible and longest[:length] != elements
            if length:
                last = hashable(elements[-1])
                writer = writers.get(last, -1) if is_incompatible else committed[length - 1]
                if writer >= 0 and self.txns[writer].outcome != "fail":
                    link(writer, number, Kind.WR)
                    if last in intermediate and writer != number:
                        line = f"{{T{number}}} read key {quote(key)} up to {quote(last)}"
                        self.anomalies.append(
                            Anomaly("G1b", (number, writer), (f"{line}, but {{T{writer}}} then appended more",))
                        )
            if not is_incompatible:
                for after in next_writers[length]:
                    link(number, after, Kind.RW)

    def _check_dirty_updates(self, key: Any, writer_at: list[int]) -> None:
        """Check that no committed append follows an append of a failed transaction."""
        failed = -1
        for writer in writer_at:
            if writer < 0:
                continue
            if self.txns[writer].outcome == "fail":
                failed = writer
            elif failed >= 0 and self.txns[writer].outcome == "ok":
                line = f"{{T{writer}}} appended to key {quote(key)} after the failed {{T{failed}}}"
                self.anomalies.append(Anomaly("dirty-update", (failed, writer), (line,)))
                failed = -1

    def _updaters(self) -> dict[tuple[Any, Any], list[int]]:
        """Return, by key and version, the committed transactions that read this version and then appended."""
        updaters: dict[tuple[Any, Any], list[int]] = defaultdict(list)
        for txn in self.txns:
            if txn.outcome != "ok" or len(txn.parts) < 2:
                continue
            first_read: dict[Any, list[Any] | None] = {}
            for f, key, value in txn.parts:
                if f == "r":
                    first_read.setdefault(key, value or [])
                elif (read := first_read.get(key)) is not None:
                    updaters[key, tuple(hashable(element) for element in read)].append(txn.number)
                    first_read[key] = None
                else:
                    first_read[key] = None
        return updaters

    def _explanations(self, edge: Edge) -> Iterator[str]:
        before, after = self.txns[edge.before], self.txns[edge.after]
        if edge.kind is Kind.WR:
            for key, elements in self._reads_of(after):
                if elements and self.writers[key].get(hashable(elements[-1])) == before.number:
                    yield f"{{b}} read key {quote(key)} as {quote(elements)}, and {{a}} had appended the last element"
        elif edge.kind is Kind.RW:
            for key, elements in self._reads_of(before):
                if key in self._next_writers and after.number in self._next_writers[key][len(elements)]:
                    missed = f"the {quote(self._first_append_from(after, key, len(elements)))} that {{b}} appended"
                    yield f"{{a}} read key {quote(key)} as {quote(elements)}, without {missed}"
        else:
            for key, order in self.orders.items():
                for position, element in enumerate(order):
                    is_source = self.writers[key].get(element) == before.number
                    if is_source and after.number in self._next_writers[key][position + 1]:
                        what = f"{quote(self._first_append_from(after, key, position + 1))} to key {quote(key)}"
                        yield f"{{b}} appended {what} after {{a}} had appended {quote(element)}"

    def _first_append_from(self, txn: Txn, key: Any, position: int) -> Any:
        """Return the transaction's first element at or after `position`, or its last one if no read shows any."""
        appended = [value for f, part_key, value in txn.parts if f == "append" and part_key == key]
        return next((element for element in self.orders.get(key, [])[position:] if element in appended), appended[-1])

    def _external_version(self, elements: list[Any], own: list[Any]) -> list[Any]:
        """Return the version that a read observed, given the transaction's `own` earlier appends.

        If the level allows lost updates, others may append before this transaction commits. Its private view is then no
        version of the list, so its own elements are removed.
        """
        is_own_view = own and not self._forbids_lost_updates and elements[-len(own) :] == own
        return elements[: -len(own)] if is_own_view else elements

    def _reads_of(self, txn: Txn) -> Iterator[tuple[Any, list[Any]]]:
        own: dict[Any, list[Any]] = defaultdict(list)
        for f, key, value in txn.parts:
            if f == "append":
                own[key].append(value)
            else:
                yield key, self._external_version(self._elements(txn, value), own[key])
