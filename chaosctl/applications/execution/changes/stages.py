"""Reads a server between two commits, to see the states through which a row passes, such as "trying".

A commit waits in the proxy while its server is read. That shows what the commit before it has left, and no other
program can move the row on in the meantime.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count

import trio

from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.records.changes import Change, Moment
from chaosctl.applications.reference.cells import Flattener, Row
from chaosctl.faults.network.labelled import LabelledMessage

MAX_READINGS = 100
MAX_VERSIONS = 32

MAX_PAUSE_S = 1
"""The transaction that waits may have locked a whole table, and its program has timeouts."""

RowName = tuple[str, str, str]
"""The service, the table and the primary key. Without one, all rows of a table have the same name."""


class Stages:
    """The versions of the rows that have changed. `read` reads one server, and returns its error."""

    def __init__(self, client: TrialClient, read: Callable[[str], Awaitable[str]]) -> None:
        self.is_complete = False
        """Whether the last `watching` has missed no commit."""
        self._client = client
        self._read = read
        self._servers: Collection[str] = ()
        self._readings_left = 0
        self._written: set[str] = set()
        self._numbers = count(1)
        self._versions: defaultdict[RowName, list[tuple[int, Row]]] = defaultdict(list)
        self._latest: dict[RowName, list[Row]] = {}

    @contextmanager
    def watching(self, servers: Collection[str]) -> Iterator[None]:
        self._servers, self._readings_left = servers, MAX_READINGS
        self.is_complete = True
        try:
            yield
        finally:
            self._servers = ()

    def saw_message(self, message: LabelledMessage) -> None:
        service = self._client.service_of(message.dest)
        if message.commits and not message.is_answer and service in self._servers:
            if service in self._written:
                message.pause = partial(self._read_before, message)
            self._written.add(service)

    async def _read_before(self, commit: LabelledMessage) -> None:
        is_read = False
        self._readings_left -= 1
        if self.is_complete and self._readings_left >= 0:
            with self._client.pausing(commit), trio.move_on_after(MAX_PAUSE_S):
                is_read = not await self._read(self._client.service_of(commit.dest))
        self.is_complete &= is_read

    def clear(self) -> None:
        self._written.clear()
        self._versions.clear()
        self._latest.clear()

    def add(self, rows: Iterable[tuple[RowName, Row]]) -> None:
        """Note the changed rows in one reading of a server."""
        stage, latest = next(self._numbers), defaultdict(list)
        for name, row in rows:
            versions = self._versions[name]
            if len(versions) < MAX_VERSIONS and all(row != known for _stage, known in versions):
                versions.append((stage, row))
            latest[name].append(row)
        self._latest |= latest

    def describe(self, change: Change, name: RowName, row: Row, flattener: Flattener) -> None:
        """Add to the change of a row when it began, and the values that it has had since."""
        # Rows without a primary key share a name. One that still exists is another row, and no version of this one.
        latest = self._latest.get(name, [])
        versions = [(stage, each) for stage, each in self._versions[name] if each == row or each not in latest]
        if versions:
            change.stage, change.last_stage = versions[0][0], versions[-1][0]
        for cells in (flattener.cells(each) for _stage, each in versions if each != row):
            final = flattener.cells(row)
            for path, (old, _new) in change.cells.items():
                value = cells.get(path)
                is_untouched = change.verb == "changed" and value == old
                is_known = value in (final.get(path), *change.passed.get(path, ()))
                if not (is_untouched or is_known or isinstance(value, Moment)):
                    change.passed.setdefault(path, []).append(value)
