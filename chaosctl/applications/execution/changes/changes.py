"""Watches what an application changes: its rows and Redis keys, the calls to its stubs, and its declared effects.

`begin` reads all data before a request. Each `read` reads the data again, and returns the differences as `Change`s:

    totals, changed: votes +1 (1 -> 2)
    votes, new: voter "<id>"

`server_rows.py` finds the old and the new version of each row. `sql_changes.py` and `redis_changes.py` turn the two
versions into a `Change`, which has a *cell* for each column or JSON path that differs.
"""

import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import islice

import msgspec
import trio

from chaosctl.applications.execution.changes.redis_changes import RedisServer
from chaosctl.applications.execution.changes.server_rows import MAX_CHANGES
from chaosctl.applications.execution.changes.sql_changes import SqlServer
from chaosctl.applications.execution.changes.stages import Stages
from chaosctl.applications.execution.changes.stub_calls import StubCalls
from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.records.changes import Change
from chaosctl.applications.reference.cells import Flattener
from chaosctl.applications.reference.rows import change_of, new_effect
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.requests.application import Application
from chaosctl.services.servers.queries import TablesQuery
from chaosctl.services.servers.tables import TablesReading

MAX_READ_ATTEMPTS = 3
"""A reading fails if a table has been dropped, as by a migration in the background. The next one lists them again."""


class ChangeWatcher:
    """Finds the changes from `begin` until each `read`. It must see every labelled message."""

    def __init__(self, application: Application, client: TrialClient) -> None:
        self.error = ""
        """Why the last reading failed, if it did."""
        self.too_large: set[str] = set()
        """The tables that are too large to be read."""
        self.hidden: set[str] = set()
        """The tables that the login may not see."""
        self.filled_columns: set[str] = set()
        """The columns to which any reading during a request has seen a value written."""
        self.unsettled_ids: set[str] = set()
        """The IDs of the earlier requests whose work may still come."""
        self.stages = Stages(client, self._read_server)
        self._application = application
        self._client = client
        self._servers = _servers_of(application, client)
        self._read_locks = {service: trio.Lock() for service in self._servers}
        self._stub_calls = StubCalls(client)
        self._cursors = _Cursors()
        self._effects_before: dict[str, list[str]] = {}
        self._own_ids: Collection[str] = ()
        self._start_s = time.time()

    def saw_message(self, message: LabelledMessage) -> None:
        self.stages.saw_message(message)
        self._stub_calls.saw_message(message)

    async def begin(self, own_ids: Collection[str]) -> None:
        """Count changes from now on.

        `own_ids` are the IDs of the requests under test. A row that has only other IDs belongs to an earlier request.
        A watch of the idle application has no such IDs.
        """
        await self._read_servers()
        # `_own_ids` are still those of the previous request, whose rows `_cursors` must see before we forget them.
        follows_request = bool(self._own_ids)  # Not so at the very first reading, in which all rows look new.
        for server in self._servers.values():
            if follows_request:
                rows = list(islice(server.rows.changed(), MAX_CHANGES))
                self._cursors.saw(server.new_row_ids(rows, self.flattener()))
            server.forget_changes()
        self._start_s = time.time()
        self.stages.clear()
        self._stub_calls.clear()
        self._effects_before = self._application.effects
        self._own_ids = own_ids

    async def read(self) -> list[Change]:
        """Return the changes since `begin`, which are not yet redacted. Check `error` afterwards."""
        await self._read_servers()
        flattener = self.flattener()
        changes = [change for change in self._changed_effects(flattener) if change]
        changes += self._stub_calls.changes(flattener)
        for server in self._servers.values():
            rows = list(islice(server.rows.changed(), MAX_CHANGES + 1))
            if len(rows) > MAX_CHANGES:
                self.error = f"more than {MAX_CHANGES:,} rows have changed, such as in {rows[-1].table}."
                return []
            self._cursors.saw(server.new_row_ids(rows, flattener))
            for row, change in server.changes(rows, flattener):
                if row.new:
                    self.stages.describe(change, server.row_name(row.table, row.new), row.new, flattener)
                changes.append(change)
        for change in changes:
            self._cursors.mark(change)
        return changes

    def flattener(self) -> Flattener:
        return Flattener(self._own_ids, self._client.ids, self._start_s, self.unsettled_ids)

    def table_names(self) -> set[str]:
        return {name for server in self._sql_servers() for name in server.table_names()}

    def column_names(self) -> set[str]:
        return {name for server in self._sql_servers() for name in server.column_names()}

    async def count_rows(self) -> Counter[str]:
        """Read the number of rows in each table, and of Redis keys with each name. Keys that expire do not count."""
        counts: Counter[str] = Counter()
        for service, server in self._servers.items():
            await self._read_server(service)
            counts.update(server.count_rows(self.flattener()))
        return counts

    def new_times_s(self) -> dict[tuple[str, str], float]:
        """Return the new times in the last reading, by table and path. They include the expiry of each new key."""
        flattener = self.flattener()
        times_s: dict[tuple[str, str], float] = {}
        for server in self._servers.values():
            times_s |= server.new_times_s(flattener)
        return times_s

    def _sql_servers(self) -> list[SqlServer]:
        return [server for server in self._servers.values() if isinstance(server, SqlServer)]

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
        async with self._read_locks[service]:
            for _ in range(MAX_READ_ATTEMPTS):
                result = await self._application.queries.run(TablesQuery(server.rows.token), service)
                if not result.error:
                    reading = msgspec.json.decode(result.document, type=TablesReading)
                    self.too_large.update(reading.too_large)
                    self.hidden.update(reading.hidden)
                    server.rows.update(reading)
                    # While a request is under test, keep each version of its rows, to see states such as "trying".
                    rows = list(islice(server.rows.changed(), MAX_CHANGES)) if self._own_ids else []
                    self.stages.add((server.row_name(table, new), new) for table, _old, new in rows if new)
                    if isinstance(server, SqlServer):
                        self.filled_columns.update(server.filled_columns(rows))
                    break
        return result.error

    def _changed_effects(self, flattener: Flattener) -> Iterator[Change | None]:
        for name, ids in self._application.effects.items():
            before, after = Counter(self._effects_before.get(name, ())), Counter(ids)
            for listed in (after - before).elements():
                yield new_effect(flattener, name, listed)
            for listed in (before - after).elements():
                yield change_of(flattener, "effect", name, {"id": listed}, None)


class _Cursors:
    """Recognizes a number with which a program may note how far it has read a table: the ID of the newest row.

    If `outbox` gets a row with ID 8, and `relay.position` goes from 7 to 8, that cell is marked as `newest_of` outbox.
    """

    def __init__(self) -> None:
        self._highest_id_by_table: dict[str, float] = {}

    def saw(self, new_row_ids: Iterable[tuple[str, object]]) -> None:
        for table, row_id in new_row_ids:
            if isinstance(row_id, float):
                self._highest_id_by_table[table] = max(row_id, self._highest_id_by_table.get(table, row_id))

    def mark(self, change: Change) -> None:
        """Fill in `change.newest_of`."""
        for path, (old, new) in change.cells.items():
            if not isinstance(old, float):
                continue
            if tables := [table for table, row_id in self._highest_id_by_table.items() if row_id == new]:
                change.newest_of[path] = tables


def _servers_of(application: Application, client: TrialClient) -> dict[str, SqlServer | RedisServer]:
    readable = application.queries.services_that_answer("tables")
    with_sql = set(readable).difference(application.queries.services_that_answer("redis"))
    servers: dict[str, SqlServer | RedisServer] = {}
    for service in readable:
        if service in with_sql:
            servers[service] = SqlServer(service, is_one_of_several=len(with_sql) > 1)
        else:
            servers[service] = RedisServer(service, client)
    return servers
