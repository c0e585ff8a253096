"""Infers dependencies between transactions that read lists and append unique elements to them.

A list shows all of its earlier versions as prefixes. So the longest read of a key gives the order of its appends, and a
committed append that no read shows must come after those. K. Kingsbury and P. Alvaro, "Elle" (VLDB 2020), sections 4.2
and 6.

    T1: append 1
    T2: append 2        T1 --ww--> T2, because T4 shows 1 before 2
    T3: read [1]        T1 --wr--> T3 --rw--> T2
    T4: read [1, 2]     T2 --wr--> T4

An edge from a to b is ww if b appended after a, wr if b read up to an element of a, and rw if a missed an append of b.
The module also reports the anomalies that need no cycle, such as a read of an element that nobody appended.

An indeterminate transaction counts as committed if a read shows an element of it. Explanations are format strings: the
report later replaces {T7}, {a} and {b} with short names for the transactions.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator
from typing import Any

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.isolation.anomalies import Anomaly
from chaosctl.analysis.checks.isolation.graph import MAX_EDGES_PER_KEY, Edge, EdgeKind, Graph
from chaosctl.analysis.checks.isolation.inference import Updaters, escape_braces, lost_updates, quote
from chaosctl.analysis.checks.isolation.levels import Level
from chaosctl.analysis.checks.isolation.txns import InvalidHistory, Key, Txn, TxnNumber
from chaosctl.analysis.checks.values import SELF_HASHING_TYPES, hashable

Element = Hashable

Version = list[Element]
"""The content of a list at one moment."""

Read = tuple[TxnNumber, Version]
"""The number of the reading transaction, and the version that it read."""


class ListAppend:
    """The `Inference` for lists. Raises InvalidHistory if an element is not unique or a read is not a list."""

    def __init__(self, txns: list[Txn], initial_value_of: Callable[[Key], Any], level: Level) -> None:
        self._initial_value_of = initial_value_of
        self._forbids_lost_updates = "lost-update" in level.forbids

        self.txns = txns
        self.graph = Graph(txns)
        self.anomalies: list[Anomaly] = []
        self.has_dropped_edges = False
        self.is_too_large_to_saturate = False  # Lists show their order, and need no saturation.
        self.read_count = 0

        self._writers: dict[Key, dict[Element, TxnNumber]] = defaultdict(dict)
        """By key and element, the transaction that appended it."""
        self._longest_reads: dict[Key, Version] = {}
        """By key, the longest list that was read. It gives the order of the appends."""
        self._reads: dict[Key, list[Read]] = defaultdict(list)
        """By key, all reads in order of invocation."""
        self._intermediate: dict[Key, set[Element]] = defaultdict(set)
        """By key, the elements after which the same transaction appended another."""
        self._incompatible_keys: set[Key] = set()
        """Keys with a read that is not a prefix of the longest one."""
        self._observed_txns: set[TxnNumber] = set()
        """Transactions of which a read shows an element. If indeterminate, they count as committed."""
        self._next_writers: dict[Key, list[list[TxnNumber]]] = {}
        """By key and list length, the transactions that may have appended next."""

        for txn in txns:
            self._index_txn(txn)
        for key, reads in self._reads.items():
            self._infer_order(key, reads)
        for key in self._writers:
            self._link_key(key)
            self._check_dirty_updates(key)
        self.anomalies += lost_updates(self._find_updaters())

    def explain_dependency(self, edge: Edge) -> str:
        """Return the first reason for an edge, with {a} and {b} for its transactions."""
        explainers = {EdgeKind.WR: self._explain_wr, EdgeKind.RW: self._explain_rw, EdgeKind.WW: self._explain_ww}
        return next(explainers[edge.kind](self.txns[edge.before], self.txns[edge.after]))

    # Indexing, and anomalies within one transaction.

    def _report(self, name: str, explanation: str, *txns: TxnNumber) -> None:
        self.anomalies.append(Anomaly(name, txns, (explanation,)))

    def _index_txn(self, txn: Txn) -> None:
        """Index a transaction's reads and appends by key, and check them against each other."""
        own_appends: dict[Key, Version] = {}
        expected_lists: dict[Key, Version] = {}  # What the transaction must see, once it has read the list.
        for f, key, value in txn.micro_ops:
            if f == "append":
                self._record_writer(key, value, txn.number)
                if key in own_appends:
                    self._intermediate[key].add(own_appends[key][-1])
                own_appends.setdefault(key, []).append(value)
                if key in expected_lists:
                    expected_lists[key] = [*expected_lists[key], value]
            else:
                elements = self._parse_read(txn, value)
                appended = own_appends.get(key, [])
                self._check_internal(txn, key, elements, expected_lists.get(key), appended)
                expected_lists[key] = elements
                self._reads[key].append((txn.number, self._external_version(elements, appended)))
        if not own_appends.keys().isdisjoint(expected_lists):
            self._check_future_reads(txn)

    def _record_writer(self, key: Key, element: Element, number: TxnNumber) -> None:
        if element in self._writers[key]:
            duplicate = f"{value_text(element)} was appended to key {value_text(key)} more than once"
            raise InvalidHistory(f"{duplicate}, but each value must be unique")
        self._writers[key][element] = number

    def _parse_read(self, txn: Txn, value: object) -> Version:
        """Return the result of a read with hashable elements. Null is the empty list."""
        if value is None:
            return []
        if not isinstance(value, list):
            raise InvalidHistory(f"operation {txn.begin_row} read {value_text(value)}, which is not a list")
        if set(map(type, value)) <= SELF_HASHING_TYPES:  # The usual case needs no call per element.
            return value
        return [hashable(element) for element in value]

    def _external_version(self, elements: Version, own_appends: Version) -> Version:
        """Return the version of the shared list that a read observed. The reader had appended `own_appends` before.

        Suppose that a transaction appends 3 to [1] and reads [1, 3]. If the level allows lost updates, another one may
        append 2 and commit first, so the list becomes [1, 2, 3]. The shared list never was [1, 3], and the read would
        look like a wrong order. For such levels we therefore remove the reader's own elements, and return [1].
        """
        is_own_view = own_appends and not self._forbids_lost_updates and _ends_with(elements, own_appends)
        return elements[: -len(own_appends)] if is_own_view else elements

    def _check_internal(
        self, txn: Txn, key: Key, elements: Version, expected_list: Version | None, own_appends: Version
    ) -> None:
        """Check that a read agrees with the same transaction's earlier reads and appends."""
        is_consistent = _ends_with(elements, own_appends) if expected_list is None else elements == expected_list
        if is_consistent:
            return

        if expected_list is None:
            expected = f"a list that ends with {value_text(own_appends)}"
        else:
            expected = value_text(expected_list)
        reading = f"{{T{txn.number}}} read key {quote(key)} as {quote(elements)}"
        requirement = f"but its own earlier operations require {escape_braces(expected)}"
        self._report("internal", f"{reading}, {requirement}", txn.number)

    def _check_future_reads(self, txn: Txn) -> None:
        """Check that a transaction reads no element that it appends only later."""
        elements_read: dict[Key, Version] = {}
        for f, key, value in txn.micro_ops:
            if f == "r":
                elements_read[key] = elements_read.get(key, []) + self._parse_read(txn, value)
            elif value in elements_read.get(key, ()):
                line = f"{{T{txn.number}}} read {quote(value)} from key {quote(key)} before it appended it"
                self._report("future-read", line, txn.number)

    # The version order of each key.

    def _infer_order(self, key: Key, reads: list[Read]) -> None:
        """Take the longest read as the key's version order, and check that all other reads are prefixes of it."""
        longest_reader, longest = max(reads, key=lambda read: len(read[1]))
        self._check_initial_prefix(key, reads)
        self._longest_reads[key] = longest
        self.read_count += len(reads)
        self._trace_elements_to_writers(key, longest_reader, longest)

        for reader, elements in reads:
            if longest[: len(elements)] != elements:
                self._incompatible_keys.add(key)
                reading = f"{{T{reader}}} read key {quote(key)} as {quote(elements)}"
                line = f"{reading}, and {{T{longest_reader}}} as {quote(longest)}"
                self._report("incompatible-order", line, reader, longest_reader)
                self._trace_elements_to_writers(key, reader, elements)

    def _check_initial_prefix(self, key: Key, reads: list[Read]) -> None:
        """Check that every read starts with the key's initial elements."""
        initial = self._initial_list(key)
        if not initial:
            return
        for reader, elements in reads:
            if elements[: len(initial)] != initial:
                line = f"{{T{reader}}} read key {quote(key)} as {quote(elements)}, but it began as {quote(initial)}"
                self._report("incompatible-order", line, reader)

    def _initial_list(self, key: Key) -> Version:
        return [hashable(element) for element in self._initial_value_of(key) or ()]

    def _trace_elements_to_writers(self, key: Key, reader: TxnNumber, elements: Version) -> None:
        """Report duplicate, unknown and failed elements of a read, and add its writers to `_observed_txns`."""
        writers = self._writers.get(key, {})
        reading = f"{{T{reader}}} read key {quote(key)}"
        if len(set(elements)) < len(elements):
            duplicates = [element for element, count in Counter(elements).items() if count > 1]
            line = f"{reading} as {quote(elements)}, which contains {quote(duplicates[0])} more than once"
            self._report("duplicate-elements", line, reader)

        initial = self._initial_list(key)
        for element in dict.fromkeys(elements):
            writer = writers.get(element)
            if writer is None and element in initial:
                continue
            if writer is None:
                line = f"{reading} as {quote(elements)}, but no transaction appended {quote(element)}."
                self._report("garbage-read", line, reader)
                continue
            self._observed_txns.add(writer)
            if self.txns[writer].outcome == "fail":
                line = f"{reading} with {quote(element)}, which the failed {{T{writer}}} had appended"
                self._report("G1a", line, reader, writer)

    # From the version order to edges.

    def _link_key(self, key: Key) -> None:
        """Add the ww, wr and rw edges of one key."""
        next_writers = self._link_appends(key)
        self._next_writers[key] = next_writers
        reads = self._reads.get(key, [])
        # The last entry has every committed writer that no read shows. Each reader of the longest list missed them
        # all, which can take too many edges.
        if len(next_writers[-1]) * len(reads) > MAX_EDGES_PER_KEY:
            self.has_dropped_edges = True
            next_writers[-1] = next_writers[-1][:1]

        for reader, elements in reads:
            if elements:
                self._link_last_writer(key, elements[-1], reader)
            is_prefix = key not in self._incompatible_keys or self._longest_reads[key][: len(elements)] == elements
            if is_prefix:
                for writer in next_writers[len(elements)]:
                    self.graph.link(reader, writer, EdgeKind.RW)

    def _link_appends(self, key: Key) -> list[list[TxnNumber]]:
        """Add the ww edges. Return, for each length of the list, the transactions that may have appended next.

        Suppose that the longest read is [1, 2], and no read shows 3 or 4. If Tn appended n, the result is
        [[T1], [T2], [T3, T4]]. The loop goes backwards, so that it can skip the elements of failed transactions.
        """
        successors = self._unread_writers(key)
        next_writers = [successors]
        for element in reversed(self._longest_reads.get(key, [])):
            writer = self._committed_writer(key, element)
            if writer is not None:
                for successor in successors:
                    self.graph.link(writer, successor, EdgeKind.WW)
                successors = [writer]
            next_writers.append(successors)
        return next_writers[::-1]

    def _link_last_writer(self, key: Key, last_element: Element, reader: TxnNumber) -> None:
        """Add the wr edge for a read that ends with `last_element`, and check for an intermediate read."""
        writer = self._committed_writer(key, last_element)
        if writer is None:
            return
        self.graph.link(writer, reader, EdgeKind.WR)
        if last_element in self._intermediate.get(key, ()) and writer != reader:
            reading = f"{{T{reader}}} read key {quote(key)} up to {quote(last_element)}"
            self._report("G1b", f"{reading}, but {{T{writer}}} then appended more", reader, writer)

    def _unread_writers(self, key: Key) -> list[TxnNumber]:
        """Return the committed transactions with an element that the longest read lacks."""
        observed = set(self._longest_reads.get(key, []))
        unread = dict.fromkeys(number for element, number in self._writers[key].items() if element not in observed)
        return [number for number in unread if self.txns[number].outcome == "ok" or number in self._observed_txns]

    def _committed_writer(self, key: Key, element: Element) -> TxnNumber | None:
        """Return the writer of an element that was read, or None if it is unknown or failed."""
        writer = self._writers[key].get(element)
        return None if writer is None or self.txns[writer].outcome == "fail" else writer

    def _check_dirty_updates(self, key: Key) -> None:
        """Check that no committed append follows an append of a failed transaction."""
        failed_writer: TxnNumber | None = None
        for element in self._longest_reads.get(key, []):
            writer = self._writers[key].get(element)
            if writer is None:
                continue
            if self.txns[writer].outcome == "fail":
                failed_writer = writer
            elif failed_writer is not None and self.txns[writer].outcome == "ok":
                line = f"{{T{writer}}} appended to key {quote(key)} after the failed {{T{failed_writer}}}"
                self._report("dirty-update", line, failed_writer, writer)
                failed_writer = None

    def _find_updaters(self) -> Updaters:
        """Return, by key and version, the committed transactions that read this version and then appended."""
        updaters: Updaters = defaultdict(list)
        for txn in self.txns:
            if txn.outcome != "ok" or len(txn.micro_ops) < 2:  # An update takes a read and an append.
                continue
            first_reads: dict[Key, Version] = {}
            appended_to: set[Key] = set()
            for f, key, value in txn.micro_ops:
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
            if elements and self._writers[key].get(elements[-1]) == writer.number:
                yield f"{{b}} read key {quote(key)} as {quote(elements)}, and {{a}} had appended the last element"

    def _explain_rw(self, reader: Txn, writer: Txn) -> Iterator[str]:
        for key, elements in self._reads_of(reader):
            if key in self._next_writers and writer.number in self._next_writers[key][len(elements)]:
                missed = quote(self._first_append_from(writer, key, len(elements)))
                yield f"{{a}} read key {quote(key)} as {quote(elements)}, without the {missed} that {{b}} appended"

    def _explain_ww(self, earlier: Txn, later: Txn) -> Iterator[str]:
        for key, order in self._longest_reads.items():
            for length, element in enumerate(order, start=1):
                is_from_earlier = self._writers[key].get(element) == earlier.number
                if is_from_earlier and later.number in self._next_writers[key][length]:
                    following = quote(self._first_append_from(later, key, length))
                    yield f"{{b}} appended {following} to key {quote(key)} after {{a}} had appended {quote(element)}"

    def _first_append_from(self, txn: Txn, key: Key, position: int) -> Element:
        """Return the transaction's first element at or after `position`, or its last one if no read shows any."""
        appended: Version = [value for f, part_key, value in txn.micro_ops if f == "append" and part_key == key]
        for element in self._longest_reads.get(key, [])[position:]:
            if element in appended:
                return element
        return appended[-1]

    def _reads_of(self, txn: Txn) -> Iterator[tuple[Key, Version]]:
        """Yield the key and the observed version of each read of a transaction."""
        own_appends: dict[Key, Version] = defaultdict(list)
        for f, key, value in txn.micro_ops:
            if f == "append":
                own_appends[key].append(value)
            else:
                yield key, self._external_version(self._parse_read(txn, value), own_appends[key])


def _ends_with(elements: Version, suffix: Version) -> bool:
    return not suffix or elements[-len(suffix) :] == suffix
