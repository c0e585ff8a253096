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

An indeterminate transaction counts as committed if a read shows an element of it.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass, field
from typing import Any

from chaosctl.analysis.checks.evidence import MAX_EXAMPLES, value_text
from chaosctl.analysis.checks.isolation.graph import Edge, EdgeKind
from chaosctl.analysis.checks.isolation.inference import MAX_EDGES_PER_KEY, Inference, Updaters, read_phrase
from chaosctl.analysis.checks.isolation.levels import Level
from chaosctl.analysis.checks.isolation.txns import InvalidHistory, Key, Txn, TxnNumber
from chaosctl.analysis.facts.data.values import SELF_HASHING_TYPES, hashable

Element = Hashable

Version = list[Element]
"""The content of a list at one moment."""

Read = tuple[TxnNumber, Version]
"""The number of the reading transaction, and the version that it read."""


@dataclass(slots=True)
class _Appends:
    """Who appended to one key, and in which order."""

    writers: dict[Element, TxnNumber] = field(default_factory=dict)
    intermediate: set[Element] = field(default_factory=set)
    """The elements after which the same transaction appended another."""
    longest: Version = field(default_factory=list)
    """The longest version that was read. It gives the order of the appends."""
    has_incompatible_read: bool = False
    """Whether a read is not a prefix of `longest`."""
    next_writers: list[list[TxnNumber]] = field(default_factory=list)
    """For each length of the list, the transactions that may have appended next.

    If Tn appended n, `longest` is [1, 2], and no read shows 3 or 4, this is [[T1], [T2], [T3, T4]].
    """


class ListAppend(Inference):
    """The `Inference` for lists. Raises InvalidHistory if an element is not unique or a read is not a list."""

    def __init__(self, txns: list[Txn], initial_value_of: Callable[[Key], Any], level: Level) -> None:
        super().__init__(txns)
        self._initial_value_of = initial_value_of
        self._forbids_lost_updates = "lost-update" in level.forbids
        self._appends: dict[Key, _Appends] = defaultdict(_Appends)
        self._reads: dict[Key, list[Read]] = defaultdict(list)
        self._observed_txns: set[TxnNumber] = set()
        """Transactions of which a read shows an element. If indeterminate, they count as committed."""

        for txn in txns:
            self._index_txn(txn)
        for key, reads in self._reads.items():
            self._infer_order(key, reads)
        for key, appends in self._appends.items():
            self._link_appends(appends)
            self._link_reads(key, appends)
            self._check_dirty_updates(key, appends)
        self.report_lost_updates(self._find_updaters())

    def explain_dependency(self, edge: Edge, a: str, b: str) -> Iterator[str]:
        explainers = {EdgeKind.WR: self._explain_wr, EdgeKind.RW: self._explain_rw, EdgeKind.WW: self._explain_ww}
        return explainers[edge.kind](edge, a, b)

    # Indexing, and anomalies within one transaction.

    def _index_txn(self, txn: Txn) -> None:
        """Index a transaction's reads and appends by key, and check them against each other."""
        own_appends: dict[Key, Version] = {}
        expected_lists: dict[Key, Version] = {}  # What the transaction must see, once it has read the list.
        for f, key, value in txn.micro_ops:
            if f == "append":
                self._record_writer(key, value, txn.number)
                if key in own_appends:
                    self._appends[key].intermediate.add(own_appends[key][-1])
                own_appends.setdefault(key, []).append(value)
                if key in expected_lists:
                    expected_lists[key] = [*expected_lists[key], value]
            else:
                elements = self._parse_read(txn, value)
                appended = own_appends.get(key, [])
                if expected := _unmet_expectation(elements, expected_lists.get(key), appended):
                    why = f"T1 {read_phrase(key, elements)}, but its own earlier operations require {expected}"
                    self.report("internal", why, txn.number)
                expected_lists[key] = elements
                self._reads[key].append((txn.number, self._external_version(elements, appended)))
        if not own_appends.keys().isdisjoint(expected_lists):
            self._check_future_reads(txn)

    def _record_writer(self, key: Key, element: Element, number: TxnNumber) -> None:
        writers = self._appends[key].writers
        if element in writers:
            duplicate = f"{value_text(element)} was appended to key {value_text(key)} more than once"
            raise InvalidHistory(f"{duplicate}, but each value must be unique")
        writers[element] = number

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

    def _check_future_reads(self, txn: Txn) -> None:
        """Check that a transaction reads no element that it appends only later."""
        elements_read: dict[Key, Version] = {}
        for f, key, value in txn.micro_ops:
            if f == "r":
                elements_read[key] = elements_read.get(key, []) + self._parse_read(txn, value)
            elif value in elements_read.get(key, ()):
                why = f"T1 read {value_text(value)} from key {value_text(key)} before it appended it"
                self.report("future-read", why, txn.number)

    # The version order of each key.

    def _infer_order(self, key: Key, reads: list[Read]) -> None:
        """Take the longest read as the key's version order, and check that all other reads are prefixes of it."""
        self.read_count += len(reads)
        if initial := self._initial_list(key):
            for reader, elements in reads:
                if elements[: len(initial)] != initial:
                    why = f"T1 {read_phrase(key, elements)}, but it began as {value_text(initial)}"
                    self.report("incompatible-order", why, reader)

        longest_reader, longest = max(reads, key=lambda read: len(read[1]))
        self._appends[key].longest = longest
        self._trace_elements_to_writers(key, longest_reader, longest)
        for reader, elements in reads:
            if longest[: len(elements)] != elements:
                self._appends[key].has_incompatible_read = True
                other = "T1" if longest_reader == reader else "T2"
                why = f"T1 {read_phrase(key, elements)}, and {other} as {value_text(longest)}"
                self.report("incompatible-order", why, reader, longest_reader)
                self._trace_elements_to_writers(key, reader, elements)

    def _initial_list(self, key: Key) -> Version:
        return [hashable(element) for element in self._initial_value_of(key) or ()]

    def _trace_elements_to_writers(self, key: Key, reader: TxnNumber, elements: Version) -> None:
        """Report duplicate, unknown and failed elements of a read, and add its writers to `_observed_txns`."""
        writers = self._appends[key].writers
        reading = f"T1 read key {value_text(key)}"
        if len(set(elements)) < len(elements):
            duplicates = [element for element, count in Counter(elements).items() if count > 1]
            why = f"{reading} as {value_text(elements)}, which contains {value_text(duplicates[0])} more than once"
            self.report("duplicate-elements", why, reader)

        initial = self._initial_list(key)
        for element in dict.fromkeys(elements):
            writer = writers.get(element)
            if writer is None and element in initial:
                continue
            if writer is None:
                why = f"{reading} as {value_text(elements)}, but no transaction appended {value_text(element)}."
                self.report("garbage-read", why, reader)
                continue
            self._observed_txns.add(writer)
            if self.txns[writer].outcome == "fail":
                why = f"{reading} with {value_text(element)}, which the aborted T2 had appended"
                self.report("G1a", why, reader, writer)

    # From the version order to edges.

    def _link_appends(self, appends: _Appends) -> None:
        """Add the ww edges of one key, and fill in its `next_writers`."""
        successors = self._unread_writers(appends)
        appends.next_writers = [successors]
        for element in reversed(appends.longest):  # Backwards, so that we can skip the elements of failed transactions.
            writer = self._committed_writer(appends, element)
            if writer is not None:
                for successor in successors:
                    self.graph.link(writer, successor, EdgeKind.WW)
                successors = [writer]
            appends.next_writers.append(successors)
        appends.next_writers.reverse()

    def _link_reads(self, key: Key, appends: _Appends) -> None:
        """Add the wr and rw edges of one key, and check for intermediate reads."""
        reads = self._reads.get(key, [])
        # The last entry has every committed writer that no read shows. Each reader of the longest list missed them
        # all, which can take too many edges.
        if len(appends.next_writers[-1]) * len(reads) > MAX_EDGES_PER_KEY:
            self.has_dropped_edges = True
            appends.next_writers[-1] = appends.next_writers[-1][:1]

        for reader, elements in reads:
            writer = self._committed_writer(appends, elements[-1]) if elements else None
            if writer is not None:
                self.graph.link(writer, reader, EdgeKind.WR)
                if elements[-1] in appends.intermediate and writer != reader:
                    reading = f"T1 read key {value_text(key)} up to {value_text(elements[-1])}"
                    self.report("G1b", f"{reading}, but T2 then appended more", reader, writer)
            is_prefix = not appends.has_incompatible_read or appends.longest[: len(elements)] == elements
            if is_prefix:
                for next_writer in appends.next_writers[len(elements)]:
                    self.graph.link(reader, next_writer, EdgeKind.RW)

    def _unread_writers(self, appends: _Appends) -> list[TxnNumber]:
        """Return the committed transactions with an element that the longest read lacks."""
        observed = set(appends.longest)
        unread = dict.fromkeys(number for element, number in appends.writers.items() if element not in observed)
        return [number for number in unread if self.txns[number].outcome == "ok" or number in self._observed_txns]

    def _committed_writer(self, appends: _Appends, element: Element) -> TxnNumber | None:
        """Return the writer of an element that was read, or None if it is unknown or failed."""
        writer = appends.writers.get(element)
        return None if writer is None or self.txns[writer].outcome == "fail" else writer

    def _check_dirty_updates(self, key: Key, appends: _Appends) -> None:
        """Check that no committed append follows an append of a failed transaction."""
        failed_writer: TxnNumber | None = None
        for writer in (appends.writers[element] for element in appends.longest if element in appends.writers):
            if self.txns[writer].outcome == "fail":
                failed_writer = writer
            elif failed_writer is not None and self.txns[writer].outcome == "ok":
                why = f"T2 appended to key {value_text(key)} after the aborted T1"
                self.report("dirty-update", why, failed_writer, writer)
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

    # Explanations of edges from a to b.

    def _explain_wr(self, edge: Edge, a: str, b: str) -> Iterator[str]:
        for key, elements in self._reads_of(self.txns[edge.after]):
            if elements and self._appends[key].writers.get(elements[-1]) == edge.before:
                yield f"{b} {_short_read_phrase(key, elements)}, and {a} had appended the last element"

    def _explain_rw(self, edge: Edge, a: str, b: str) -> Iterator[str]:
        for key, elements in self._reads_of(self.txns[edge.before]):
            if edge.after in self._appends[key].next_writers[len(elements)]:
                missed = value_text(self._first_append_from(edge.after, key, len(elements)))
                yield f"{a} {_short_read_phrase(key, elements)}, without the {missed} that {b} appended"

    def _explain_ww(self, edge: Edge, a: str, b: str) -> Iterator[str]:
        for key in self._reads:
            appends = self._appends[key]
            for length, element in enumerate(appends.longest, start=1):
                if appends.writers.get(element) == edge.before and edge.after in appends.next_writers[length]:
                    later = value_text(self._first_append_from(edge.after, key, length))
                    yield f"{b} appended {later} to key {value_text(key)} after {a} had appended {value_text(element)}"

    def _first_append_from(self, writer: TxnNumber, key: Key, position: int) -> Element:
        """Return the writer's first element at or after `position`, or its last one if no read shows any."""
        appends = self._appends[key]
        appended = [element for element, number in appends.writers.items() if number == writer]
        return next((element for element in appends.longest[position:] if element in appended), appended[-1])

    def _reads_of(self, txn: Txn) -> Iterator[tuple[Key, Version]]:
        """Yield the key and the observed version of each read of a transaction."""
        own_appends: dict[Key, Version] = defaultdict(list)
        for f, key, value in txn.micro_ops:
            if f == "append":
                own_appends[key].append(value)
            else:
                yield key, self._external_version(self._parse_read(txn, value), own_appends[key])


def _unmet_expectation(elements: Version, expected_list: Version | None, own_appends: Version) -> str | None:
    """Describe what a read should have returned after its transaction's earlier operations, or None if it did."""
    if expected_list is not None:
        return None if elements == expected_list else value_text(expected_list)
    return None if _ends_with(elements, own_appends) else f"a list that ends with {value_text(own_appends)}"


def _ends_with(elements: Version, suffix: Version) -> bool:
    return not suffix or elements[-len(suffix) :] == suffix


def _short_read_phrase(key: Key, elements: Version) -> str:
    """Only count the elements of a long list, for a sentence that is about one of them."""
    if len(elements) > MAX_EXAMPLES:
        return f"read {len(elements)} elements of key {value_text(key)}"
    return read_phrase(key, elements)
