"""Watches what an application changes: the tables of its databases, the calls to its stubs, and its declared effects.

`history/changes.py` defines changes. This module measures them, from `begin` until each `read`.

It also finds the *backlog*, work that is still pending. The file may count that in `[expect.pending]`. Otherwise it is
any queue or table that has grown, although it normally returns to its old size.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase

import msgspec

from chaosctl.analysis.history.changes import Changes, Measure
from chaosctl.experiment.model import Experiment
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.application.queries import Queries
from chaosctl.services.servers.queries import BacklogQuery, TablesQuery
from chaosctl.services.servers.tables import DIGEST_MARK, TIME, Cell, Row, TablesReading
from chaosctl.services.traffic.labels import UNREAD_REQUEST, AnswerKind
from chaosctl.support.masking import mask
from chaosctl.support.text import plural, shorten

IDENTIFIER_COLUMN = re.compile(r"(?i:(^|_)(p?id|pk)$|position|seq|ordering|offset|cursor)|[a-z]I[dD]$")
"""Its numbers are names or positions, and no amounts: after a rollback, a sequence moves by more than usual."""

TIME_COLUMN = re.compile(r"(?i:(^|_)(at|time|ts|unix|date|duration|elapsed|ms))$|[a-z]At$")

MIN_TIMESTAMP = 1e9
"""A larger number is taken for a time in seconds since 1970, or in a finer unit."""

MAX_READ_ATTEMPTS = 3
"""A reading fails if a table has been dropped, as by a migration in the background. The next one lists them again."""

MAX_VALUES_CHARS = 80

_Parts = dict[tuple[str, int], list[tuple[str, Row]]]
"""The rows with their keys, by table and number of the part."""

_RowKey = tuple[str, str]
"""A table and a primary key."""


@dataclass
class _Database:
    """The last reading of one server, and the rows that have changed since `begin`."""

    token: str = ""
    columns: dict[str, list[str]] = field(default_factory=dict)
    parts: _Parts = field(default_factory=dict)
    parts_before: _Parts = field(default_factory=dict)

    def update(self, reading: TablesReading) -> None:
        self.token = reading.token
        new_parts: _Parts = {place: [] for place in self.parts} if reading.is_whole else {}
        for name, table in reading.tables.items():
            self.columns[name] = table.columns
            new_parts |= {(name, number): rows for number, rows in table.parts.items()}
        for place, rows in new_parts.items():
            old_rows = self.parts.get(place, [])
            if rows != old_rows:
                self.parts_before.setdefault(place, old_rows)
                self.parts[place] = rows

    def changed_rows(self) -> Iterator[tuple[str, Row | None, Row | None]]:
        """Yield the table, the old row and the new one. An update may move a row into another part."""
        old: defaultdict[_RowKey, list[Row]] = defaultdict(list)  # Lists, because equal rows may lack a primary key.
        new: defaultdict[_RowKey, list[Row]] = defaultdict(list)
        for (table, number), old_rows in self.parts_before.items():
            for versions, rows in ((old, old_rows), (new, self.parts[table, number])):
                for key, row in rows:
                    versions[table, key].append(row)
        for place in old.keys() | new.keys():
            before, after = old[place], new[place]
            for position in range(max(len(before), len(after)) if before != after else 0):
                old_row = before[position] if position < len(before) else None
                new_row = after[position] if position < len(after) else None
                yield place[0], old_row, new_row


class ChangeWatcher:
    """Measures the changes and the backlog. It must see every labelled message."""

    def __init__(self, experiment: Experiment, queries: Queries) -> None:
        self.error = ""
        """Why the last reading failed, if it did."""
        self.too_large: set[str] = set()
        """The tables that are not read."""
        self._expect = experiment.expect
        self._queries = queries
        self._databases = {service: _Database() for service in queries.services_that_answer("tables")}
        services = experiment.system.services
        self._stub_of_node = {
            node: name for name, nodes in experiment.system.replicas().items() if services[name].stub for node in nodes
        }
        self._stub_messages: list[LabelledMessage] = []
        self._effects_before: dict[str, int] = {}
        self._effects: dict[str, int] = {}
        self._usual_backlog: dict[str, int] = {}
        self._has_learned_backlog = False
        self._growing_queues: set[str] = set()

    def saw_message(self, message: LabelledMessage) -> None:
        if (message.source if message.is_answer else message.dest) in self._stub_of_node:
            self._stub_messages.append(message)

    # Changes.

    async def begin(self) -> None:
        """Measure from now on."""
        await self._read_servers()
        for database in self._databases.values():
            database.parts_before.clear()
        self._stub_messages.clear()
        self._effects_before = self._effects

    async def read(self) -> Changes:
        """Return the changes since `begin`, without those that the file ignores. Check `error` afterwards."""
        await self._read_servers()
        changes: dict[Measure, float | str] = dict(self._calls())
        for name, count in self._effects.items():
            changes[Measure("effect", name)] = count - self._effects_before.get(name, 0)
        for service, database in self._databases.items():
            changes |= _changes_of(database, prefix=f"{service}/" if len(self._databases) > 1 else "")
        return {measure: value for measure, value in changes.items() if value and not self._is_ignored(measure)}

    def has_repeated_call(self) -> bool:
        """Return whether a stub has got a call again with the same idempotency key, which `read` counts once."""
        keys = Counter((call.label, call.idempotency_key) for call in self._accepted_calls() if call.idempotency_key)
        return any(count > 1 for count in keys.values())

    async def _read_servers(self) -> None:
        self.error = ""
        for service, database in self._databases.items():
            for _ in range(MAX_READ_ATTEMPTS):
                result = await self._queries.run(TablesQuery(database.token), service)
                if not result.error:
                    break
            if result.error:
                self.error = f"the tables of {service} cannot be read: {result.error}"
                return
            reading = msgspec.json.decode(result.document, type=TablesReading)
            self.too_large.update(reading.too_large)
            database.update(reading)
        effects = await self._queries.read(with_pending=False)
        self.error = effects.error
        if not effects.error:
            self._effects = {name: len(ids) for name, ids in effects.effects.items()}

    def _calls(self) -> Counter[Measure]:
        """Count the calls to stubs. The turns of an unknown protocol count as one: a retry repeats some."""
        distinct_calls = {
            (call.dest, call.label, 0 if call.label == UNREAD_REQUEST else call.idempotency_key or call.id)
            for call in self._accepted_calls()
        }
        return Counter(Measure("calls", self._stub_of_node[node], label) for node, label, _ in distinct_calls)

    def _accepted_calls(self) -> list[LabelledMessage]:
        """Return the calls that may change something, have reached a stub, and were not refused."""
        messages = self._stub_messages
        refused = {(each.connection, each.exchange) for each in messages if each.label.startswith(AnswerKind.ERROR)}
        calls = [message for message in messages if message.commits and message.is_delivered and not message.is_answer]
        return [call for call in calls if (call.connection, call.exchange) not in refused]

    def _is_ignored(self, measure: Measure) -> bool:
        """Return whether the file ignores a measure, or declares an effect that says what counts there."""
        names = (measure.subject, str(measure))
        if any(fnmatchcase(name, pattern) for name in names for pattern in self._expect.ignore):
            return True
        effects = self._expect.effects.values()
        if measure.kind == "calls":
            return any(effect.command or self._queries.service_of(effect) == measure.subject for effect in effects)
        table = measure.subject.rpartition("/")[2]
        return measure.kind != "effect" and any(table in re.findall(r"[\w.]+", effect.sql or "") for effect in effects)

    # The backlog.

    async def learn_backlog(self) -> None:
        """Take the present sizes as usual. A queue that has grown since the last call holds results, and not work."""
        sizes = await self._queue_sizes()
        if self._has_learned_backlog and not self._expect.pending:
            self._growing_queues |= {name for name, size in sizes.items() if size > self._usual_backlog.get(name, 0)}
        self._usual_backlog = sizes
        self._has_learned_backlog = True

    async def forget_backlog(self, logs: Collection[str] = ()) -> None:
        """Stop waiting for what is pending now. `logs` have kept their new items, although all work was done."""
        self._growing_queues.update(() if self._expect.pending else logs)
        self._usual_backlog = await self._queue_sizes()

    async def backlog(self, changes: Changes, usual_tables: Collection[str]) -> dict[str, float]:
        """Return the pending work by name. Tables that the request changes anyway, `usual_tables`, hold none."""
        backlog: dict[str, float] = {}
        for name, size in (await self._queue_sizes()).items():
            usual_size = self._usual_backlog[name] = min(size, self._usual_backlog.get(name, 0))
            if size > usual_size:
                backlog[name] = size - usual_size
        if not self._expect.pending:
            for (kind, table, _), count in changes.items():
                if kind == "rows" and float(count) > 0 and table not in usual_tables:
                    backlog[table] = float(count)
        return {name: size for name, size in backlog.items() if name not in self._growing_queues}

    async def _queue_sizes(self) -> dict[str, int]:
        """Return the size of each queue. One that cannot be read counts as pending."""
        if self._expect.pending:
            reading = await self._queries.read()
            return {reading.error: 1} if reading.error else reading.pending
        sizes: dict[str, int] = {}
        for service in self._queries.services_that_answer("backlog"):
            result = await self._queries.run(BacklogQuery(), service)
            sizes |= {service: 1} if result.error else msgspec.json.decode(result.document, type=dict[str, int])
        return sizes


def _changes_of(database: _Database, prefix: str) -> dict[Measure, float | str]:
    numbers: defaultdict[Measure, float] = defaultdict(float)
    values: defaultdict[Measure, Counter[str]] = defaultdict(Counter)
    for table, old, new in database.changed_rows():
        name = prefix + table
        numbers[Measure("rows", name)] += (new is not None) - (old is not None)
        for position, (column, cell) in enumerate(zip(database.columns[table], new or (), strict=False)):
            after = _comparable(column, cell)
            before = _comparable(column, old[position]) if old and position < len(old) else None
            if isinstance(before, float) and isinstance(after, float):
                numbers[Measure("amount", name, column)] += after - before
            elif old is None or before != after:
                values[Measure("values", name, column)][_as_text(after)] += 1

    changes: dict[Measure, float | str] = {measure: round(number, 6) for measure, number in numbers.items()}
    for measure, counts in values.items():
        texts = [f"{text} in {count} {plural(count, 'row')}" for text, count in counts.items()]
        changes[measure] = shorten(mask(" and ".join(sorted(texts))), MAX_VALUES_CHARS)
    return changes


def _comparable(column: str, cell: Cell) -> Cell:
    """Return a cell, unless it is a number that means a time or a name."""
    if not isinstance(cell, float):
        return cell
    if IDENTIFIER_COLUMN.search(column):
        return f"{DIGEST_MARK}{cell}"
    return TIME if cell > MIN_TIMESTAMP or TIME_COLUMN.search(column) else cell


def _as_text(cell: Cell) -> str:
    if cell is None:
        return "NULL"
    if isinstance(cell, float):
        return f"{cell:.12g}"
    if cell.startswith(DIGEST_MARK):
        return "a time" if cell == TIME else "a new value"
    return cell if cell in ("true", "false") else f'"{cell}"'
