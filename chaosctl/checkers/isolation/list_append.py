"""Infers dependencies between transactions that read lists and append unique elements to them.

A list shows all of its earlier versions as prefixes. So the longest read of a key gives the order of its appends, and a
committed append that no read shows must come after those. K. Kingsbury and P. Alvaro, "Elle" (VLDB 2020), sections 4.2
and 6.

    T1: append 1
    T2: append 2        T1 --ww--> T2, because T4 shows 1 before 2
    T3: read [1]        T1 --wr--> T3 --rw--> T2
    T4: read [1, 2]     T2 --wr--> T4
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator
from typing import Any

from chaosctl.checkers.check import value_text
from chaosctl.checkers.isolation.anomalies import Anomaly, Edge, Level
from chaosctl.checkers.isolation.graph import Graph, Kind
from chaosctl.checkers.isolation.inference import MAX_EDGES_PER_KEY, Updaters, escape_braces, lost_updates, quote
from chaosctl.checkers.isolation.txns import InvalidHistory, Key, Txn
from chaosctl.checkers.values import PLAIN, hashable

Element = Hashable
Version = list[Element]

Read = tuple[int, Version]
"""The number of the reading transaction, and the version that it read."""


class ListAppend:
    """The `Inference` for lists. Raises InvalidHistory if an element is not unique or a read is not a list."""

    def __init__(self, txns: list[Txn], initial: Callable[[Key], Any], level: Level) -> None:
        self._initial = initial
        self._forbids_lost_updates = "lost-update" in level.forbids
        self.txns = txns
        self.graph = Graph(txns)
        self.anomalies: list[Anomaly] = []
        self.is_complete = True
        self.is_saturated = True
        self.reads = 0
        self.writers: dict[Key, dict[Element, int]] = defaultdict(dict)
        """By key and element, the transaction that appended it."""
        self.orders: dict[Key, Version] = {}
        """By key, the longest list that was read."""
        self._reads: dict[Key, list[Read]] = defaultdict(list)
        self._intermediate: dict[Key, set[Element]] = defaultdict(set)
        """By key, the elements after which the same transaction appended another."""
        self._incompatible_keys: set[Key] = set()
        self._observed_txns: set[int] = set()
        """Transactions of which a read shows an element. If indeterminate, they count as committed."""
        self._next_writers: dict[Key, list[list[int]]] = {}
        """By key and list length, the transactions that may have appended next."""

        for txn in txns:
            self._index(txn)
        for key, reads in self._reads.items():
            self._infer_order(key, reads)
        for key in self.writers:
            self._link(key)
        self.anomalies += lost_updates(self._updaters())

    def explain(self, edge: Edge) -> str:
        explainers = {Kind.WR: self._explain_wr, Kind.RW: self._explain_rw, Kind.WW: self._explain_ww}
        return next(explainers[edge.kind](self.txns[edge.before], self.txns[edge.after]))

    # Indexing, and anomalies within one transaction.

    def _report(self, name: str, explanation: str, *txns: int) -> None:
        self.anomalies.append(Anomaly(name, txns, (explanation,)))

    def _index(self, txn: Txn) -> None:
        """Index a transaction's reads and appends by key, and check them against each other."""
        own: dict[Key, Version] = {}  # Its appends so far.
        known: dict[Key, Version] = {}  # The whole list, once it has read it.
        for f, key, value in txn.parts:
            if f == "append":
                self._record_writer(key, value, txn.number)
                if key in own:
                    self._intermediate[key].add(own[key][-1])
                own.setdefault(key, []).append(value)
                if key in known:
                    known[key] = [*known[key], value]
            else:
                elements = self._elements(txn, value)
                appended = own.get(key, [])
                self._check_internal(txn, key, elements, known.get(key), appended)
                known[key] = elements
                self._reads[key].append((txn.number, self._external_version(elements, appended)))
        if not own.keys().isdisjoint(known):
            self._check_future_reads(txn)

    def _record_writer(self, key: Key, element: Element, number: int) -> None:
        if element in self.writers[key]:
            what = f"{value_text(element)} was appended to key {value_text(key)} more than once"
            raise InvalidHistory(f"{what}, but each value must be unique")
        self.writers[key][element] = number

    def _elements(self, txn: Txn, value: object) -> Version:
        """Return the result of a read with hashable elements. Null is the empty list."""
        if value is None:
            return []
        if not isinstance(value, list):
            raise InvalidHistory(f"operation {txn.begun} read {value_text(value)}, which is not a list")
        return value if set(map(type, value)) <= PLAIN else list(map(hashable, value))

    def _external_version(self, elements: Version, own: Version) -> Version:
        """Return the version that a read observed, given the transaction's `own` earlier appends.

        If the level allows lost updates, others may append before this transaction commits. Its private view is then no
        version of the list, so its own elements are removed.
        """
        is_own_view = own and not self._forbids_lost_updates and _ends_with(elements, own)
        return elements[: -len(own)] if is_own_view else elements

    def _check_internal(self, txn: Txn, key: Key, elements: Version, known: Version | None, own: Version) -> None:
        """Check that a read agrees with the same transaction's earlier reads (`known`) and appends (`own`)."""
        is_consistent = _ends_with(elements, own) if known is None else elements == known
        if is_consistent:
            return
        expected = f"a list that ends with {value_text(own)}" if known is None else value_text(known)
        line = f"{{T{txn.number}}} read key {quote(key)} as {quote(elements)}"
        what = f"but its own earlier operations require {escape_braces(expected)}"
        self._report("internal", f"{line}, {what}", txn.number)

    def _check_future_reads(self, txn: Txn) -> None:
        """Check that a transaction reads no element that it appends only later."""
        read: dict[Key, Version] = {}
        for f, key, value in txn.parts:
            if f == "r":
                read[key] = read.get(key, []) + self._elements(txn, value)
            elif value in read.get(key, ()):
                line = f"{{T{txn.number}}} read {quote(value)} from key {quote(key)} before it appended it"
                self._report("future-read", line, txn.number)

    # The version order of each key.

    def _infer_order(self, key: Key, reads: list[Read]) -> None:
        """Take the longest read as the key's version order, and check that all other reads are prefixes of it."""
        first, longest = max(reads, key=lambda read: len(read[1]))
        self._check_initial_prefix(key, reads)
        self.orders[key] = longest
        self.reads += len(reads)
        self._check_elements(key, first, self.orders[key])
        for number, elements in reads:
            if longest[: len(elements)] != elements:
                self._incompatible_keys.add(key)
                line = f"{{T{number}}} read key {quote(key)} as {quote(elements)}, and {{T{first}}} as {quote(longest)}"
                self._report("incompatible-order", line, number, first)
                self._check_elements(key, number, elements)

    def _check_initial_prefix(self, key: Key, reads: list[Read]) -> None:
        """Check that every read starts with the key's initial elements."""
        if start := self._initial_list(key):
            for number, elements in reads:
                if elements[: len(start)] != start:
                    line = f"{{T{number}}} read key {quote(key)} as {quote(elements)}, but it began as {quote(start)}"
                    self._report("incompatible-order", line, number)

    def _initial_list(self, key: Key) -> Version:
        return [hashable(element) for element in self._initial(key) or ()]

    def _check_elements(self, key: Key, number: int, elements: Version) -> None:
        """Check a read for duplicate elements, unknown elements, and elements of failed transactions."""
        writers = self.writers.get(key, {})
        reading = f"{{T{number}}} read key {quote(key)}"
        if len(set(elements)) < len(elements):
            twice = [element for element, count in Counter(elements).items() if count > 1]
            line = f"{reading} as {quote(elements)}, which contains {quote(twice[0])} more than once"
            self._report("duplicate-elements", line, number)
        start = self._initial_list(key)
        for element in dict.fromkeys(elements):
            writer = writers.get(element)
            if writer is None and element in start:
                continue
            if writer is None:
                line = f"{reading} as {quote(elements)}, but no transaction appended {quote(element)}."
                self._report("garbage-read", line, number)
                continue
            self._observed_txns.add(writer)
            if self.txns[writer].outcome == "fail":
                line = f"{reading} with {quote(element)}, which the failed {{T{writer}}} had appended"
                self._report("G1a", line, number, writer)

    # From the version order to edges.

    def _link(self, key: Key) -> None:
        """Add the ww, wr and rw edges of one key."""
        next_writers = self._next_writers[key] = self._link_appends(key)
        reads = self._reads.get(key, [])
        if len(next_writers[-1]) * len(reads) > MAX_EDGES_PER_KEY:
            self.is_complete = False
            next_writers[-1] = next_writers[-1][:1]
        for reader, elements in reads:
            if elements:
                self._link_last_writer(key, elements[-1], reader)
            if key not in self._incompatible_keys or self.orders[key][: len(elements)] == elements:
                for writer in next_writers[len(elements)]:
                    self.graph.link(reader, writer, Kind.RW)
        self._check_dirty_updates(key)

    def _link_appends(self, key: Key) -> list[list[int]]:
        """Add the ww edges. Return, for each length of the list, the transactions that may have appended next."""
        following = self._unread_writers(key)
        next_writers = [following]
        for element in reversed(self.orders.get(key, [])):
            if (writer := self._committed_writer(key, element)) is not None:
                for after in following:
                    self.graph.link(writer, after, Kind.WW)
                following = [writer]
            next_writers.append(following)
        return next_writers[::-1]

    def _link_last_writer(self, key: Key, last: Element, reader: int) -> None:
        """Add the wr edge for a read that ends with `last`, and check for an intermediate read."""
        if (writer := self._committed_writer(key, last)) is None:
            return
        self.graph.link(writer, reader, Kind.WR)
        if last in self._intermediate.get(key, ()) and writer != reader:
            line = f"{{T{reader}}} read key {quote(key)} up to {quote(last)}, but {{T{writer}}} then appended more"
            self._report("G1b", line, reader, writer)

    def _unread_writers(self, key: Key) -> list[int]:
        """Return the committed transactions with an element that the longest read lacks."""
        observed = set(self.orders.get(key, []))
        unread = dict.fromkeys(number for element, number in self.writers[key].items() if element not in observed)
        return [number for number in unread if self.txns[number].outcome == "ok" or number in self._observed_txns]

    def _committed_writer(self, key: Key, element: Element) -> int | None:
        """Return the writer of an element that was read, or None if it is unknown or failed."""
        writer = self.writers[key].get(element)
        return None if writer is None or self.txns[writer].outcome == "fail" else writer

    def _check_dirty_updates(self, key: Key) -> None:
        """Check that no committed append follows an append of a failed transaction."""
        failed: int | None = None
        for element in self.orders.get(key, []):
            if (writer := self.writers[key].get(element)) is None:
                continue
            if self.txns[writer].outcome == "fail":
                failed = writer
            elif failed is not None and self.txns[writer].outcome == "ok":
                line = f"{{T{writer}}} appended to key {quote(key)} after the failed {{T{failed}}}"
                self._report("dirty-update", line, failed, writer)
                failed = None

    def _updaters(self) -> Updaters:
        """Return, by key and version, the committed transactions that read this version and then appended."""
        updaters: Updaters = defaultdict(list)
        for txn in self.txns:
            if txn.outcome != "ok" or len(txn.parts) < 2:
                continue
            first_reads: dict[Key, Version] = {}
            appended_to: set[Key] = set()
            for f, key, value in txn.parts:
                if f == "r":
                    first_reads.setdefault(key, value or [])
                elif key not in appended_to:
                    appended_to.add(key)
                    if key in first_reads:
                        updaters[key, hashable(first_reads[key])].append(txn.number)
        return updaters

    # Explanations. Edges store no reason, so it is looked up for the few that a report shows.

    def _explain_wr(self, writer: Txn, reader: Txn) -> Iterator[str]:
        for key, elements in self._reads_of(reader):
            if elements and self.writers[key].get(elements[-1]) == writer.number:
                yield f"{{b}} read key {quote(key)} as {quote(elements)}, and {{a}} had appended the last element"

    def _explain_rw(self, reader: Txn, writer: Txn) -> Iterator[str]:
        for key, elements in self._reads_of(reader):
            if key in self._next_writers and writer.number in self._next_writers[key][len(elements)]:
                missed = quote(self._first_append_from(writer, key, len(elements)))
                yield f"{{a}} read key {quote(key)} as {quote(elements)}, without the {missed} that {{b}} appended"

    def _explain_ww(self, earlier: Txn, later: Txn) -> Iterator[str]:
        for key, order in self.orders.items():
            for length, element in enumerate(order, start=1):
                if self.writers[key].get(element) == earlier.number and later.number in self._next_writers[key][length]:
                    following = quote(self._first_append_from(later, key, length))
                    yield f"{{b}} appended {following} to key {quote(key)} after {{a}} had appended {quote(element)}"

    def _first_append_from(self, txn: Txn, key: Key, position: int) -> Element:
        """Return the transaction's first element at or after `position`, or its last one if no read shows any."""
        appended = [value for f, part_key, value in txn.parts if f == "append" and part_key == key]
        return next((element for element in self.orders.get(key, [])[position:] if element in appended), appended[-1])

    def _reads_of(self, txn: Txn) -> Iterator[tuple[Key, Version]]:
        own: dict[Key, Version] = defaultdict(list)
        for f, key, value in txn.parts:
            if f == "append":
                own[key].append(value)
            else:
                yield key, self._external_version(self._elements(txn, value), own[key])


def _ends_with(elements: Version, suffix: Version) -> bool:
    return not suffix or elements[-len(suffix) :] == suffix
