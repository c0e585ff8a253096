"""Watches what an application changes: its rows and Redis keys, the calls to its stubs, and its declared effects.

`begin` reads all data before a request. Each `read` reads the data again, and returns the differences as `Change`s:

    totals, changed: votes +1 (1 -> 2)
    votes, new: voter "<id>"

This module finds the old and the new version of each row. The `Flattener` of `reference/rows.py` turns the two versions
into a `Change`, which has a *cell* for each column or JSON path that differs.

A server sends its tables in numbered *parts*. After the first reading, it sends only the parts that have changed.
Redis looks like a table too, with one row for each key. Its column "key" has the name, and "expires" has the expiry in
seconds since 1970, or 0 if the key never expires.
"""

import re
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from copy import copy
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import groupby, islice, zip_longest
from urllib.parse import parse_qsl, unquote

import msgspec
import trio

from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.execution.stages import RowName, Stages
from chaosctl.applications.records.trials import Cell, Change, Moment
from chaosctl.applications.reference.behavior import bare_name, is_among
from chaosctl.applications.reference.projections import LONG_STEP_S
from chaosctl.applications.reference.rows import CALL_LABEL, NEW_ROW, Flattener, Row, Trait
from chaosctl.faults.network.labelled import SMTP_MESSAGE, LabelledMessage
from chaosctl.services.requests.application import Application
from chaosctl.services.servers.queries import TablesQuery
from chaosctl.services.servers.tables import TableRows, TablesReading
from chaosctl.services.traffic.labels import UNREAD_REQUEST, AnswerKind, mask_name

MAX_READ_ATTEMPTS = 3
"""A reading fails if a table has been dropped, as by a migration in the background. The next one lists them again."""

MAX_CHANGES = 5000

LAST_EXPIRY_S = 2**37
"""Redis allows later times than Python does."""

FLEETING_S = 90
"""A trial may outlast a key that expires within this time."""


_ChangedRow = tuple[str, Row | None, Row | None]
"""A table, the old row and the new row. The old row is None after an insert, and the new row after a delete."""


class ChangeWatcher:
    """Finds the changes from `begin` until each `read`. It must see every labelled message."""

    def __init__(self, application: Application, client: TrialClient) -> None:
        self.error = ""
        """Why the last reading failed, if it did."""
        self.too_large: set[str] = set()
        """The tables that are too large to be read."""
        self.hidden: set[str] = set()
        """The tables that the login may not see."""
        self.unsettled_ids: set[str] = set()
        """The IDs of the earlier requests whose work may still come."""
        self.stages = Stages(client, self._read_server)
        self._application = application
        self._client = client
        queries = application.queries
        self._servers = {service: _Server() for service in queries.services_that_answer("tables")}
        self._redises = set(queries.services_that_answer("redis"))
        self._stubs = {name for name, service in client.system.services.items() if service.stub}
        self._stub_messages: list[LabelledMessage] = []
        self._effects_before: dict[str, list[str]] = {}
        self._own_ids: Collection[str] = ()
        self._start_s = time.time()
        self._flattened: dict[object, Change | None] = {}
        self._newest_keys: dict[str, float] = {}  # The highest number that is the key of a new row, by table.

    def saw_message(self, message: LabelledMessage) -> None:
        self.stages.saw_message(message)
        callee = self._client.service_of(message.source if message.is_answer else message.dest)
        # In a protocol that we cannot read, one call may take any number of messages, so we cannot count its calls.
        if callee in self._stubs and message.label != UNREAD_REQUEST:
            self._stub_messages.append(message)

    def flattener(self) -> Flattener:
        return Flattener(self._own_ids, self._client.ids, self._start_s, self.unsettled_ids)

    def table_names(self) -> set[str]:
        sql = [(service, server) for service, server in self._servers.items() if service not in self._redises]
        return {self._name(service, table) for service, server in sql for table in server.layouts}

    async def count_rows(self) -> Counter[str]:
        """Read the number of rows in each table, and of Redis keys with each name. Keys that expire do not count."""
        counts: Counter[str] = Counter()
        for service, server in self._servers.items():
            await self._read_server(service)
            if service in self._redises:
                counts.update(self._key_name(row) for _table, row in server.rows() if not row["expires"])
            else:
                for (table, _number), rows in server.parts.items():
                    counts[self._name(service, table)] += len(rows)
        return counts

    async def begin(self, own_ids: Collection[str]) -> None:
        """Count changes from now on.

        `own_ids` are the IDs of the requests under test. A row that has only other IDs belongs to an earlier request.
        """
        await self._read_servers()
        for service, server in self._servers.items():
            if self._own_ids:  # Skip the first reading, in which all rows look new.
                self._note_new_keys(service, list(islice(server.changed_rows(), MAX_CHANGES)))
            server.parts_before.clear()
        self._start_s = time.time()
        self._flattened.clear()
        self.stages.clear()
        self._stub_messages.clear()
        self._client.sent.clear()
        self._effects_before = self._application.effects
        self._own_ids = own_ids

    async def read(self) -> list[Change]:
        """Return the changes since `begin`, which are not yet redacted. Check `error` afterwards."""
        await self._read_servers()
        flattener = self.flattener()
        changes = [*self._changed_effects(flattener), *self._calls(flattener)]
        for service, server in self._servers.items():
            rows = list(islice(server.changed_rows(), MAX_CHANGES + 1))
            if len(rows) > MAX_CHANGES:
                last_table, _old, _new = rows[-1]
                self.error = f"more than {MAX_CHANGES:,} rows have changed, such as in {last_table}."
                return []
            if service not in self._redises:
                rows = list(_with_updates(rows, server.layouts, flattener))
            changes += self._changed_rows(service, rows, flattener)
        return [self._mark_cursors(change) for change in changes if change]

    def new_times_s(self) -> dict[tuple[str, str], float]:
        """Return the new times in the last reading, by table and path. They include the expiry of each new key."""
        flattener = self.flattener()
        times_s = {}
        for service, server in self._servers.items():
            is_redis = service in self._redises
            for table, old, new in islice(server.changed_rows(), MAX_CHANGES):
                if new is None or (is_redis and old):
                    continue
                name = self._key_name(new) if is_redis else self._name(service, table)
                before = flattener.cells(old or {})
                for path, cell in flattener.cells(new).items():
                    if isinstance(cell, Moment) and cell != before.get(path):
                        times_s[name, path] = cell.at_s
        return times_s

    def latest_time_s(self, names: Collection[str]) -> float:
        """Return the latest time in these tables, or expiry of these keys, as of the last reading. 0 without any."""
        flattener = self.flattener()
        times_s = [0.0]
        for service, server in self._servers.items():
            for table, row in server.rows():
                name = self._key_name(row) if service in self._redises else table
                if is_among(name, names):
                    times_s += [cell.at_s for cell in flattener.cells(row).values() if isinstance(cell, Moment)]
        return max(times_s)

    def _name(self, service: str, table: str) -> str:
        sql_servers = self._servers.keys() - self._redises
        return f"{service}/{table}" if len(sql_servers) > 1 else table

    async def _read_servers(self) -> None:
        self.error = ""

        async def read_server(service: str) -> None:
            if error := await self._read_server(service):
                self.error = f"the tables of {service} cannot be read: {error}"

        async with trio.open_nursery() as nursery:
            for service in self._servers:
                nursery.start_soon(read_server, service)
            self.error = await self._application.refresh() or self.error

    async def _read_server(self, service: str) -> str:
        """Read the tables of a server. Return why that has failed, or ""."""
        server = self._servers[service]
        async with server.lock:
            for _ in range(MAX_READ_ATTEMPTS):
                result = await self._application.queries.run(TablesQuery(server.token), service)
                if not result.error:
                    reading = msgspec.json.decode(result.document, type=TablesReading)
                    self.too_large.update(reading.too_large)
                    self.hidden.update(reading.hidden)
                    server.update(reading)
                    # While a request is under test, keep each version of its rows, to see states such as "trying".
                    rows = islice(server.changed_rows(), MAX_CHANGES) if self._own_ids else ()
                    self.stages.add((self._row_name(service, table, new), new) for table, _old, new in rows if new)
                    break
        return result.error

    def _row_name(self, service: str, table: str, row: Row) -> RowName:
        columns = ["key"] if service in self._redises else self._servers[service].layouts[table].key
        return service, table, str([row[column] for column in columns])

    def _changed_effects(self, flattener: Flattener) -> Iterator[Change | None]:
        for name, ids in self._application.effects.items():
            before, after = Counter(self._effects_before.get(name, ())), Counter(ids)
            for listed in (after - before).elements():
                yield flattener.new_effect(name, listed)
            for listed in (before - after).elements():
                yield flattener.change("effect", name, {"id": listed}, None)

    def _changed_rows(self, service: str, rows: list[_ChangedRow], flattener: Flattener) -> Iterator[Change | None]:
        """Yield the change of each row, or None where nothing differs except for times such as `updated_at`."""
        new_keys = self._note_new_keys(service, rows)
        fields = self._fields_of_requests(flattener) if rows and service not in self._redises else {}
        for table, old, new in rows:
            if service in self._redises:
                change = self._changed_key(flattener, old, new)
            elif change := self._flatten(flattener, self._name(service, table), old, new):
                layout = self._servers[service].layouts[table]
                change.traits = _which_row(layout, old, new, fields) | change.traits
                if new:
                    _mark_foreign_keys(change, layout, new, new_keys)
            if change and new:
                self.stages.describe(change, self._row_name(service, table, new), new, flattener)
            yield change

    def _flatten(self, flattener: Flattener, table: str, old: Row | None, new: Row | None) -> Change | None:
        """Return the change of a row, from a cache, because a wait for late work reads the same rows many times."""
        # Since `begin`, the sets of IDs have only grown, so their sizes identify them.
        key = table, repr((old, new)), len(flattener.own_ids), len(flattener.all_ids), len(flattener.unsettled_ids)
        if key not in self._flattened:
            if len(self._flattened) > MAX_CHANGES:
                self._flattened.clear()
            self._flattened[key] = flattener.change("table", table, old, new)
        change = self._flattened[key]
        if change is None:
            return None
        # The caller edits the change, so it gets a copy of each field.
        return Change(**{name: copy(value) for name, value in msgspec.structs.asdict(change).items()})

    def _fields_of_requests(self, flattener: Flattener) -> dict[str, set[str]]:
        """Return for each value in the requests since `begin` the fields that have it.

        For `POST /orders/17?note=17`, the value "17" has the fields "path (part 2)" and "query.note".
        """
        fields = defaultdict(set)
        for http in filter(None, (request.http for request in self._client.sent)):
            path, _, query = http.target.partition("?")
            parts: dict[str, object] = {f"path (part {n})": unquote(part) for n, part in enumerate(path.split("/"))}
            parts |= {"query": dict(parse_qsl(query)), "body": _parsed_body(http.body)}
            # Without `all_ids`, an ID does not become "<id>", so it still equals the ID in a row.
            for name, cell in replace(flattener, all_ids=()).cells(parts).items():
                fields[_as_text(cell)].add(name)
        return fields

    def _note_new_keys(self, service: str, rows: list[_ChangedRow]) -> set[tuple[str, str]]:
        """Return the table and the key of each new row, and remember the highest numeric key of each table.

        In Redis, each number in the name of a new entry counts as a key, such as 17 in `order:17`.
        """
        keys: list[tuple[str, object]] = []
        for table, old, row in rows:
            if old is not None or not row:
                continue
            if service in self._redises:
                keys += [(self._key_name(row), float(each)) for each in re.findall(r"\b\d{1,15}\b", str(row["key"]))]
            elif len(columns := self._servers[service].layouts[table].key) == 1:
                keys.append((bare_name(table), row[columns[0]]))
        for table, key in keys:
            if isinstance(key, float):
                self._newest_keys[table] = max(key, self._newest_keys.get(table, key))
        return {(table, str(key)) for table, key in keys}

    def _mark_cursors(self, change: Change) -> Change:
        """Fill in `change.newest_of`, and return the change.

        A number that has changed to the key of a table's newest row may be a cursor, with which a program notes how far
        it has read that table.
        """
        for path, (old, new) in change.cells.items():
            if not isinstance(old, float):
                continue
            if tables := [name for name, key in self._newest_keys.items() if key == new]:
                change.newest_of[path] = tables
        return change

    def _key_name(self, row: Row) -> str:
        """Return the name of a Redis key without the parts that differ from one request to the next."""
        key = self.flattener().without_ids(str(row["key"]), "{id}")
        return self._client.name_of(mask_name(key.encode()))

    def _changed_key(self, flattener: Flattener, old: Row | None, new: Row | None) -> Change | None:
        """Return the change of a Redis key. An expiry that only moves on with the clock is no change."""
        row = new or old or {}
        expires_s = float(str(row["expires"]))
        old_s = float(str(old["expires"])) if old else expires_s
        is_renewed = old_s and -1 < expires_s - old_s < LONG_STEP_S  # Rounding may move it back by up to a second.
        if old:  # If the key was only renewed, both versions get the new expiry, so that they do not differ in it.
            old = {**old, "expires": _expiry(expires_s if is_renewed else old_s)}
        if new:
            new = {**new, "expires": _expiry(expires_s)}
        change = flattener.change("redis", self._key_name(row), old, new)
        if change:
            change.expires = bool(expires_s)
            soon_s = max(self._start_s + FLEETING_S, time.time())
            change.is_fleeting = 0 < old_s < soon_s and 0 < expires_s < soon_s
            change.cells.pop("key", None)  # The name is in `change.table` already.
        return change

    def _calls(self, flattener: Flattener) -> Iterator[Change | None]:
        """Yield the calls that may change something, have reached a stub, and were not refused."""
        messages = self._stub_messages
        # A call and its answer share a connection, and the number of their exchange on it.
        refused = {(each.connection, each.exchange) for each in messages if each.label.startswith(AnswerKind.ERROR)}
        for call in messages:
            is_served = call.is_delivered and (call.connection, call.exchange) not in refused
            if call.commits and is_served and not call.is_answer:
                yield self._call(call, flattener)

    def _call(self, call: LabelledMessage, flattener: Flattener) -> Change:
        _, stub, label = self._client.kind_of(call)
        body = _parsed_body(call.body)
        change = flattener.change("mail" if label == SMTP_MESSAGE else "call", stub, None, {"body": body})
        assert change, "a new row is a change"
        change.cells[CALL_LABEL] = None, label
        # A call is foreign if it has only IDs of earlier requests, and settled if their work should have been over.
        change.is_foreign = bool(call.ids) and call.ids.isdisjoint(self._own_ids) and call.ids <= self._client.ids
        change.is_settled = change.is_foreign and call.ids.isdisjoint(self.unsettled_ids)
        change.idempotency_key = call.idempotency_key
        return change


def _with_updates(
    rows: list[_ChangedRow], layouts: dict[str, TableRows], flattener: Flattener
) -> Iterator[_ChangedRow]:
    """Yield the changed rows, with the updates in tables without a primary key restored.

    Without a key, an update looks like one row that is gone and another that is new. We pair such rows up again.
    """
    for table, of_table in groupby(rows, key=lambda row: row[0]):
        pairs = [(old, new) for _table, old, new in of_table]
        if not layouts[table].key:
            pairs = flattener.paired([old for old, _new in pairs if old], [new for _old, new in pairs if new])
        yield from ((table, old, new) for old, new in pairs)


def _mark_foreign_keys(change: Change, layout: TableRows, row: Row, new_keys: set[tuple[str, str]]) -> None:
    """Replace each foreign key in a change by the row that it means, so that it is not compared like a counter."""
    for column, target in layout.references.items():
        if column in change.cells:
            before, after = map(_as_reference, change.cells[column])
            is_new = (bare_name(target), str(row[column])) in new_keys
            change.cells[column] = before, NEW_ROW if is_new else after
            change.cells.pop(f"{column}.step", None)  # That cell says by how much a number inside a text has risen.


def _which_row(layout: TableRows, old: Row | None, new: Row | None, fields: dict[str, set[str]]) -> dict[str, str]:
    """Return the *traits* that say which row of its table has changed, because the changed cells do not show that.

    One trait is the primary key of a row that existed before. The other traits name each field of the request whose
    value is in the row. Their name says everything, so their value is "".
    """
    row = old or new or {}
    traits = {}
    for column, value in row.items():
        # Two sequences may count side by side, so the key of a new row equals a field of the request only by chance.
        is_new_key = not old and column in layout.key
        if value and not is_new_key:
            for name in fields.get(_as_text(value), ()):
                traits[Trait.NAMED + name] = ""
    if old and layout.key:
        traits[Trait.KEY.value] = str([old[column] for column in layout.key])
    return traits


def _as_text(value: object) -> str:
    return str(value).removesuffix(".0")


def _parsed_body(body: bytes) -> object:
    text = body.decode(errors="replace")
    if text.startswith(("{", "[")):  # JSON, which the flattener parses.
        return text
    return dict(parse_qsl(text)) or text


def _expiry(time_s: float) -> str | bool:
    """Return an expiry as an ISO time, or False for a key that never expires."""
    if not time_s:
        return False
    return datetime.fromtimestamp(min(time_s, LAST_EXPIRY_S), UTC).isoformat()


def _as_reference(cell: Cell) -> Cell:
    return f"<row {cell:.0f}>" if isinstance(cell, float) else cell


_Parts = dict[tuple[str, int], list[tuple[str, list[object]]]]
"""The rows with their keys, by table and number of the part."""


@dataclass
class _Server:
    """The last reading of one server, and the rows that have changed since `begin`."""

    token: str = ""
    """Names the last reading, so that the server can leave out the parts that are still the same."""
    lock: trio.Lock = field(default_factory=trio.Lock)
    layouts: dict[str, TableRows] = field(default_factory=dict)
    parts: _Parts = field(default_factory=dict)
    parts_before: _Parts = field(default_factory=dict)
    """The parts that have changed since `begin`, as they were then."""

    def update(self, reading: TablesReading) -> None:
        self.token = reading.token
        # A part that a whole reading lacks has lost its rows. A part that any other reading lacks is unchanged.
        new_parts: _Parts = {place: [] for place in self.parts} if reading.is_whole else {}
        for name, table in reading.tables.items():
            self.layouts[name] = msgspec.structs.replace(table, parts={})
            new_parts |= {(name, number): rows for number, rows in table.parts.items()}
        for place, rows in new_parts.items():
            old_rows = self.parts.get(place, [])
            if rows != old_rows:
                self.parts_before.setdefault(place, old_rows)
                self.parts[place] = rows

    def rows(self) -> Iterator[tuple[str, Row]]:
        for (table, _number), rows in self.parts.items():
            for _key, values in rows:
                yield table, self._row(table, values)

    def changed_rows(self) -> Iterator[_ChangedRow]:
        """Yield the rows that differ since `begin`. They are paired by key, because an update may change their part."""
        old = _rows_by_key(self.parts_before)
        new = _rows_by_key({place: self.parts[place] for place in self.parts_before})
        for table, key in sorted(old.keys() | new.keys(), key=_insert_order):
            if old[table, key] == new[table, key]:
                continue
            for old_values, new_values in zip_longest(old[table, key], new[table, key]):
                before = self._row(table, old_values) if old_values else None
                after = self._row(table, new_values) if new_values else None
                if before != after:
                    yield table, before, after

    def _row(self, table: str, values: list[object]) -> Row:
        return dict(zip(self.layouts[table].columns, values, strict=False))


def _insert_order(table_and_key: tuple[str, str]) -> tuple[str, int, str]:
    """Return a sort key that puts 9 before 10, so that rows with serial keys stay in the order of their inserts."""
    table, key = table_and_key
    return table, len(key), key


def _rows_by_key(parts: _Parts) -> defaultdict[tuple[str, str], list[list[object]]]:
    """Group rows by table and key. A group has several rows only if a table without a primary key has equal rows."""
    groups: defaultdict[tuple[str, str], list[list[object]]] = defaultdict(list)
    for (table, _number), rows in parts.items():
        for key, row in rows:
            groups[table, key].append(row)
    return groups
