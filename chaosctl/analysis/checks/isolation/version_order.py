"""What is known about one register: who wrote and read each version, and which versions precede which.

A register is a key that holds one value. Each value is written only once, so we call it a *version*. None stands for
the initial version. `rw_register` fills a `Register` for each key, and turns its version order into edges between
transactions.

A read of a register does not show the earlier versions, so the order is only partial. There are three ways to learn
that 1 precedes 2. Each entry records the order in time that it relies on, because not every isolation level promises
to respect that order. A *session* is the sequence of transactions of one client process.

    Order.NONE        a transaction read 1 and then wrote 2
    Order.PROCESS     a session saw 1, and 2 in its next transaction
    Order.REALTIME    a transaction that saw 1 ended before one began that saw 2
"""

from collections import defaultdict
from dataclasses import dataclass, field
from operator import itemgetter
from typing import NamedTuple

from chaosctl.analysis.checks.isolation.levels import Order
from chaosctl.analysis.checks.isolation.saturation import Version
from chaosctl.analysis.checks.isolation.txns import Txn, TxnNumber
from chaosctl.analysis.history.records import END_OF_TIME

ABSENT = object()
"""Marks that a transaction did not read, or did not write, a key."""


class Access(NamedTuple):
    """A transaction's first read and last write of one key. Either may be ABSENT."""

    txn: TxnNumber
    read: Version
    written: Version


class VersionSpan(NamedTuple):
    """The first and the last version of one key that a committed transaction accessed."""

    txn: Txn
    first: Version
    last: Version


@dataclass(slots=True)
class Register:
    """The versions of one key, with the numbers of their writers and readers."""

    writers: dict[Version, TxnNumber] = field(default_factory=dict)
    intermediate: set[Version] = field(default_factory=set)
    """Versions that their own transaction overwrote."""
    readers: dict[Version, list[TxnNumber]] = field(default_factory=lambda: defaultdict(list))
    """The transactions that read each version."""
    accesses: list[Access] = field(default_factory=list)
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

    def order_by_session(self, spans: list[VersionSpan]) -> None:
        """Order the versions that one process accessed in consecutive transactions."""
        last_by_process: dict[int, Version] = {}
        for txn, first, last in spans:
            self._add_order(last_by_process.get(txn.process), first, Order.PROCESS)
            # A transaction without an answer may commit at any later time, even after the next one of its process.
            if txn.end_row < END_OF_TIME:
                last_by_process[txn.process] = last

    def order_by_time(self, spans: list[VersionSpan]) -> None:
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

    def break_cycles(self) -> None:
        """Remove entries until no version precedes itself.

        In a faulty history, one session may see 1 and then 2, and another 2 and then 1. We keep one of the two entries.
        The session that contradicts it then lies on a cycle of transactions, which the check reports.
        """
        finished: set[Version] = set()
        for root in list(self.predecessors):
            if root not in finished:
                self._break_cycles_from(root, finished)

    def _break_cycles_from(self, root: Version, finished: set[Version]) -> None:
        """Search depth first, and delete each edge that leads back into the current path."""
        predecessors = self.predecessors
        path = [(root, iter(list(predecessors[root])))]
        on_path = {root}
        while path:
            version, untried = path[-1]
            for predecessor in untried:
                if predecessor in on_path:
                    del predecessors[version][predecessor]
                elif predecessor not in finished and predecessor in predecessors:
                    path.append((predecessor, iter(list(predecessors[predecessor]))))
                    on_path.add(predecessor)
                    break
            else:  # All predecessors are done: backtrack.
                path.pop()
                on_path.discard(version)
                finished.add(version)

    def _add_order(self, earlier: Version, later: Version, order: Order) -> None:
        """Record that one version precedes another. The initial version is always first and needs no record."""
        if earlier is not None and later is not None and earlier != later:
            self.predecessors[later].setdefault(earlier, order)
