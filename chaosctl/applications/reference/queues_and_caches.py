"""Which tables and Redis keys are only a queue or a cache? We tell by how the application's messages use them.

A Redis key is a `Change` too, with its name as the `table`. What even the idle application uses is *polled*.
"""

from collections import defaultdict
from functools import cached_property

from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.warm_up import UsualMessage, WarmUp
from chaosctl.applications.reference.table_names import is_among, tables_among


class QueuesAndCaches:
    """What the traffic of one warm-up shows."""

    def __init__(self, warm_up: WarmUp) -> None:
        self._warm_up = warm_up

    def is_cache(self, change: Change) -> bool:
        """Return whether a change is to a Redis key that only caches data from the tables.

        There are two signs of a cache. Either a safe request, such as a GET, reads and writes the key and also reads a
        table. Or the key expires, and requests read it but never write it.
        """
        requests, tables = self._warm_up.requests, self._warm_up.tables
        if change.store != "redis" or not tables:
            return False
        readers = [request for request in requests if is_among(change.table, request.reads)]
        writers = [request for request in requests if is_among(change.table, request.writes)]
        fillers = [request for request in readers if request in writers and request.is_safe]
        if fillers:
            return any(tables_among(tables, request.reads) for request in fillers)
        is_only_read = bool(readers) and not writers
        return is_only_read and change.expires

    @cached_property
    def queues(self) -> set[str]:
        """The tables and keys that a program polls, and that a request with work in the background writes.

        Polling alone does not make a queue, because a program may poll a table only to report a metric.
        """
        written: set[str] = set()
        for request in self._warm_up.requests:
            if request.is_async:
                written |= request.writes
        return written.intersection(self._warm_up.polled)

    def may_be_queue(self, change: Change) -> bool:
        """Return whether a Redis key may belong to a job queue, such as that of Celery."""
        # A key that is named after a request's ID is that request's data.
        if change.store != "redis" or "{id}" in change.table:
            return False
        # Besides its queues, a queue library keeps internal keys: some that no request uses, and results or heartbeats
        # that expire. A key like that counts as part of the queue if the application has any queue in Redis.
        roles = self._roles_by_key.get(change.table, set())
        may_be_internal = not roles or (change.expires and "worker" in roles)
        if may_be_internal:
            return bool(self._queue_keys)
        return change.table in self._queue_keys

    @cached_property
    def _queue_keys(self) -> set[str]:
        """The Redis keys that make up the application's job queues.

        We start from the keys that are polled, or that programs of different roles use, because work is handed on
        there. Then we add every key that a Redis script or a worker writes in one message with a key found so far.
        """
        # Without a worker, a poll is weaker evidence, so the stricter test of `queues` applies.
        polled = self._warm_up.polled if self._warm_up.has_worker else self.queues
        keys = {key for key, roles in self._roles_by_key.items() if key in polled or len(roles) > 1}
        while linked := self._written_together_with(keys) - keys:
            keys |= linked
        return keys

    def _written_together_with(self, keys: set[str]) -> set[str]:
        written: set[str] = set()
        for message in self._non_sql_messages:
            is_bookkeeping = message.label.startswith("script") or self._warm_up.role_of(message.caller) == "worker"
            if is_bookkeeping and not keys.isdisjoint(message.writes):
                written.update(message.writes)
        return written

    @cached_property
    def _roles_by_key(self) -> dict[str, set[str]]:
        """The roles, such as "api" and "worker", of the programs that use each Redis key."""
        roles = defaultdict(set)
        for message in self._non_sql_messages:
            for key in (*message.reads, *message.writes):
                roles[key].add(self._warm_up.role_of(message.caller))
        return dict(roles)

    @cached_property
    def _non_sql_messages(self) -> list[UsualMessage]:
        return [each for each in self._warm_up.all_messages() if not each.is_sql]
