"""The queries of `[expect.effects]` and `[expect.pending]`: one type for each key, such as `sql`.

`TablesQuery` and `BacklogQuery` are chaosctl's own. They show what an application does if the file declares nothing.

A query needs only a way to reach its server, and knows nothing of how that was started. The runner is outside the
application's network, so it sends each query to an adapter. The adapter writes the result to a file, because it can be
too long for a line on its stdout.
"""

import json
import re
import subprocess
from base64 import b64decode
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import msgspec

from chaosctl.services.servers.system import Refused
from chaosctl.support.masking import mask

if TYPE_CHECKING:
    from chaosctl.experiment.model import QueryTable

MAX_QUERY_S = 30.0
"""How long a query may take. It reads whole tables, so the timeout of operations would be too short."""

LIST_QUEUES_IN_ERLANG = """
Queues = rabbit_amqqueue:info_all(<<VIRTUAL_HOST>>, [name, messages]),
Lengths = [{Name, Length} || [{name, {resource, _, queue, Name}}, {messages, Length}] <- Queues],
base64:encode_to_string(iolist_to_binary(rabbit_json:encode(maps:from_list(Lengths)))).
"""
"""What `rabbitmqctl list_queues` asks, without the start of a second Erlang VM. Base64 avoids Erlang's escapes."""


class SqlQuery(msgspec.Struct, frozen=True, tag="sql"):
    """A statement that returns one column."""

    sql: str

    def run(self, connection: Any) -> list[object]:
        """Return the column, through a connection of Python's DB-API."""
        with connection.cursor() as cursor:
            cursor.execute(self.sql)
            rows = cursor.fetchall() if len(cursor.description or ()) == 1 else None
        connection.commit()  # In the same transaction, the next query might not see the latest data.
        if rows is None:
            raise Refused("the query must return exactly one column.")
        return [value for (value,) in rows]


class RedisQuery(msgspec.Struct, frozen=True, tag="redis"):
    """A command, such as ["LLEN", "jobs"]."""

    redis: list[str]
    database: int = 0

    def run(self, execute: Callable[..., object]) -> list[object]:
        execute("SELECT", str(self.database))  # Always, because the last query may have left another one selected.
        result = execute(*self.redis)
        return list(result) if isinstance(result, list | set) else [result]


class QueueQuery(msgspec.Struct, frozen=True, tag="queue"):
    """The length of a queue of RabbitMQ. AMQP itself would not count the messages that wait for an acknowledgement."""

    queue: str

    def run(self, lengths: Mapping[str, int]) -> list[object]:
        if self.queue not in lengths:
            raise Refused(f'there is no queue "{self.queue}". Queues: {", ".join(lengths) or "none"}.')
        return [lengths[self.queue]]


def queue_lengths(evaluate: list[str], environment: Mapping[str, str], virtual_host: str) -> dict[str, int]:
    """Ask RabbitMQ. The command `evaluate` runs its stdin in the server's Erlang VM, and prints the value."""
    result = subprocess.run(
        evaluate,
        input=LIST_QUEUES_IN_ERLANG.replace("VIRTUAL_HOST", ",".join(map(str, virtual_host.encode()))),
        env=environment,
        capture_output=True,
        text=True,
        timeout=MAX_QUERY_S,
        check=False,
    )
    encoded = re.search(r'^(?:\{ok, )?"([\w+/=]+)"\}?$', result.stdout, re.MULTILINE)
    if encoded is None:
        raise Refused(f"cannot list the queues: {(result.stdout + result.stderr).strip()}")
    lengths: dict[str, int] = json.loads(b64decode(encoded[1]))
    return lengths


class HttpQuery(msgspec.Struct, frozen=True, tag="get"):
    """A GET request for a path of the user's program."""

    get: str
    answer: str
    """Where the values are in the JSON response, such as "orders.*.id"."""


class CommandQuery(msgspec.Struct, frozen=True, tag="command"):
    """A command that prints one value per line. It runs beside the user's program."""

    command: list[str]


class TablesQuery(msgspec.Struct, frozen=True, tag="tables"):
    """The rows that have changed since the reading with the token `after`. Its one value is a `TablesReading`."""

    after: str


class BacklogQuery(msgspec.Struct, frozen=True, tag="backlog"):
    """All queues of a broker, or whatever may serve as one. Its one value is their sizes by name."""


Query = SqlQuery | RedisQuery | QueueQuery | HttpQuery | CommandQuery | TablesQuery | BacklogQuery


def query_of(table: "QueryTable") -> Query:
    """Return the query that a valid table of the file describes. Its key is the tag of the type."""
    ((key, source),) = table.sources().items()
    query: Query = msgspec.convert(
        {"type": key, key: source, "answer": table.answer, "database": table.database}, Query
    )
    return query


class QueryRequest(msgspec.Struct, frozen=True, tag="query"):
    """The runner's message to an adapter: a query, and the file in which it expects the `QueryResult`."""

    query: Query
    file: str


class QueryResult(msgspec.Struct, frozen=True):
    """The values that a query returned, as text, or why it failed."""

    rows: list[str] = []
    error: str = ""
    document: msgspec.Raw = msgspec.Raw(b"null")
    """In place of `rows`: the value of a `TablesQuery` or a `BacklogQuery`."""

    @classmethod
    def of(cls, query: Query, values: list[object]) -> "QueryResult":
        if isinstance(query, TablesQuery | BacklogQuery):
            return cls(document=msgspec.Raw(msgspec.json.encode(values[0])))
        rows = [value.decode(errors="replace") if isinstance(value, bytes) else value for value in values]
        return cls([mask(str(row)) for row in rows if row is not None])
