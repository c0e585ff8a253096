"""Watches what an application changes: the tables of its databases, the calls to its stubs, and its declared effects.

`history/changes.py` defines changes. This module measures them, from `begin` until each `read`.

A server sends its tables in numbered *parts*, and after the first reading only those that have changed. Rows are not
compared as they are, because IDs and times differ for each request. An order that takes 2 from a stock of 10 has:

    Measure("rows", "orders")               1
    Measure("amount", "stock", "count")     -2
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from itertools import zip_longest

import msgspec

from chaosctl.analysis.history.changes import Changes, Measure
from chaosctl.experiment.model import Experiment
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.runner.application.queries import Queries
from chaosctl.services.servers.queries import TablesQuery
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


class ChangeWatcher:
    """Measures the changes. It must see every labelled message."""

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

    def saw_message(self, message: LabelledMessage) -> None:
        if (message.source if message.is_answer else message.dest) in self._stub_of_node:
            self._stub_messages.append(message)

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
        distinct_calls = set()
        for call in self._accepted_calls():
            identity = None if call.label == UNREAD_REQUEST else call.idempotency_key or call.id
            distinct_calls.add((call.dest, call.label, identity))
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


_Parts = dict[tuple[str, int], list[tuple[str, Row]]]
"""The rows with their keys, by table and number of the part."""


@dataclass
class _Database:
    """The last reading of one server, and the rows that have changed since `begin`."""

    token: str = ""
    """Names the last reading, so that the server can leave out the parts that are still the same."""
    columns: dict[str, list[str]] = field(default_factory=dict)
    parts: _Parts = field(default_factory=dict)
    parts_before: _Parts = field(default_factory=dict)
    """The parts that have changed since `begin`, as they were then."""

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
        old = _rows_by_key(self.parts_before)
        new = _rows_by_key({place: self.parts[place] for place in self.parts_before})
        for table, key in old.keys() | new.keys():
            if old[table, key] != new[table, key]:
                for old_row, new_row in zip_longest(old[table, key], new[table, key]):
                    yield table, old_row, new_row


def _rows_by_key(parts: _Parts) -> defaultdict[tuple[str, str], list[Row]]:
    """Group rows by table and primary key. A group has several if equal rows lack such a key."""
    groups: defaultdict[tuple[str, str], list[Row]] = defaultdict(list)
    for (table, _number), rows in parts.items():
        for key, row in rows:
            groups[table, key].append(row)
    return groups


def _changes_of(database: _Database, prefix: str) -> dict[Measure, float | str]:
    """Sum up the changed rows: their number, the amounts in numeric columns, and the new values in other columns."""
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
