"""Finds the events of a run by name, in little memory. `events.py` builds one index per run, and all checks share it.

An hour of Raft has 3.6 million events, which take a gigabyte as objects. So the index compresses the rows of each name
in blocks, and a reader unpacks one block at a time. A short run fills no block, and pays nothing for this.
"""

import heapq
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec

from chaosctl.analysis.history.files.seen_events import SeenEvents
from chaosctl.analysis.history.records import EventRow
from chaosctl.node.messages import RUNNER

ROWS_PER_BLOCK = 4096

_NumberedRow = tuple[int, EventRow]
"""The position of a row in the log, and the row. The position restores the order across names."""


class EventName(NamedTuple):
    """The name of an event, and who recorded it. The runner, which conducts the run, and a node may use one name."""

    name: str
    from_runner: bool = False


class EventIndex:
    """The events of a run, without those that a node sent a second time."""

    def __init__(self, rows: Iterable[EventRow]) -> None:
        # A key equals an `EventName`. A plain tuple is faster to build for millions of rows.
        self._by_name: defaultdict[tuple[str, bool], _CompressedRows] = defaultdict(_CompressedRows)
        seen_events = SeenEvents()
        for position, row in enumerate(rows):
            if row.id:  # Without an ID, a repeat cannot be recognised.
                is_first_copy = seen_events.mark_seen(row.id)
                if not is_first_copy:
                    continue
            from_runner = row.role == RUNNER
            self._by_name[row.event, from_runner].append((position, row))

    def rows(self, names: Iterable[EventName]) -> Iterator[EventRow]:
        """Yield the rows that have one of these names, in the order of the log."""
        selected = [self._by_name[name] for name in set(names) if name in self._by_name]
        for _position, row in heapq.merge(*selected):
            yield row


class _CompressedRows:
    """A list of rows that only grows. All but the newest are compressed."""

    def __init__(self) -> None:
        self._compressed: list[bytes] = []
        self._newest: list[_NumberedRow] = []

    def append(self, row: _NumberedRow) -> None:
        self._newest.append(row)
        if len(self._newest) == ROWS_PER_BLOCK:
            self._compressed.append(zlib.compress(msgspec.json.encode(self._newest), zlib.Z_BEST_SPEED))
            self._newest = []

    def __iter__(self) -> Iterator[_NumberedRow]:
        for block in self._compressed:
            yield from msgspec.json.decode(zlib.decompress(block), type=list[_NumberedRow])
        yield from self._newest
