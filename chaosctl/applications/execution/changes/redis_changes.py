"""Turns the changed keys of a Redis server into `Change`s.

Redis is read as a table with one row for each key. The column "key" has the name, and "expires" has the expiry in
seconds since 1970, or 0 if the key never expires. In a `Change`, a name such as "cart:{id}" stands for the table.
"""

import re
import time
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import islice

from chaosctl.applications.execution.changes.server_rows import MAX_CHANGES, ChangedRow, ServerRows
from chaosctl.applications.execution.changes.stages import RowName
from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.records.changes import Change
from chaosctl.applications.reference.cells import Flattener, Row
from chaosctl.applications.reference.rows import change_of
from chaosctl.applications.reference.times import LONG_STEP_S
from chaosctl.services.traffic.labels import mask_name

LAST_EXPIRY_S = 2**37
"""Redis allows later times than Python does."""

FLEETING_S = 90
"""A trial may outlast a key that expires within this time."""


class RedisServer:
    """The keys of one server. `SqlServer` has the same methods for tables."""

    def __init__(self, service: str, client: TrialClient) -> None:
        self.rows = ServerRows()
        self._service = service
        self._client = client

    def forget_changes(self) -> None:
        self.rows.forget_changes()

    def changes(self, rows: list[ChangedRow], flattener: Flattener) -> Iterator[tuple[ChangedRow, Change]]:
        for row in rows:
            if change := self._change_of(row.old, row.new, flattener):
                yield row, change

    def new_row_ids(self, rows: list[ChangedRow], flattener: Flattener) -> Iterator[tuple[str, object]]:
        """Yield the name of each new key with each number in it, such as 17 in `order:17`."""
        for _table, old, new in rows:
            if old is None and new:
                for digits in re.findall(r"\b\d{1,15}\b", str(new["key"])):
                    yield self._key_name(new, flattener), float(digits)

    def row_name(self, table: str, row: Row) -> RowName:
        return self._service, table, str([row["key"]])

    def count_rows(self, flattener: Flattener) -> Counter[str]:
        """Return the number of keys with each name. Keys that expire do not count."""
        return Counter(self._key_name(row, flattener) for _table, row in self.rows.with_tables() if not row["expires"])

    def new_times_s(self, flattener: Flattener) -> dict[tuple[str, str], float]:
        """Return the times in new keys, including their expiry, by name and path."""
        times_s: dict[tuple[str, str], float] = {}
        for row in islice(self.rows.changed(), MAX_CHANGES):
            if row.new is not None and not row.old:
                name = self._key_name(row.new, flattener)
                times_s |= {(name, path): time_s for path, time_s in row.new_times_s(flattener)}
        return times_s

    def _change_of(self, old: Row | None, new: Row | None, flattener: Flattener) -> Change | None:
        """Return the change of a Redis key. An expiry that only moves on with the clock is no change."""
        row = new or old or {}
        expires_s = float(str(row["expires"]))
        old_expires_s = float(str(old["expires"])) if old else expires_s
        moved_s = expires_s - old_expires_s
        is_renewed = old_expires_s != 0 and -1 < moved_s < LONG_STEP_S  # Rounding may move it back by up to a second.
        if old:  # If the key was only renewed, both versions get the new expiry, so that they do not differ in it.
            old = {**old, "expires": _expiry(expires_s if is_renewed else old_expires_s)}
        if new:
            new = {**new, "expires": _expiry(expires_s)}
        change = change_of(flattener, "redis", self._key_name(row, flattener), old, new)
        if change:
            change.expires = bool(expires_s)
            # `now_s` is when the request began, so a long trial may have passed FLEETING_S already.
            soon_s = max(flattener.now_s + FLEETING_S, time.time())
            change.is_fleeting = 0 < old_expires_s < soon_s and 0 < expires_s < soon_s
            change.cells.pop("key", None)  # The name is in `change.table` already.
        return change

    def _key_name(self, row: Row, flattener: Flattener) -> str:
        """Return the name of a Redis key without the parts that differ from one request to the next."""
        key = flattener.without_ids(str(row["key"]), "{id}")
        return self._client.name_of(mask_name(key.encode()))


def _expiry(time_s: float) -> str | bool:
    """Return an expiry as an ISO time, or False for a key that never expires."""
    if not time_s:
        return False
    return datetime.fromtimestamp(min(time_s, LAST_EXPIRY_S), UTC).isoformat()
