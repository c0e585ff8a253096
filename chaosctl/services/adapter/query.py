"""The messages with which the runner asks for the effects or the pending work of an application.

An *effect* is what a request must leave behind, such as a row in the table `payments`. *Pending work* is what the
application has yet to do, such as the jobs in a queue. `[expect.effects]` and `[expect.pending]` name the queries that
read them, such as `SELECT id FROM payments`.

The runner is outside the application's network. So it sends each query to an *adapter*, the process beside a service,
which runs it. The adapter writes the result to a file, because it can be too long for a line on its stdout.
"""

import msgspec

MAX_QUERY_S = 30.0
"""How long a query may take. It reads whole tables, so the timeout of operations would be too short."""


class QueryRequest(msgspec.Struct, frozen=True, tag="query"):
    """A query of the experiment file, and the file in which the runner expects its `QueryResult`."""

    source: str | list[str]
    """SQL, a path, a queue's name, or the words of a command. The service that is asked knows which."""
    answer: str
    """For an HTTP query, the path of the values in the JSON response, such as "orders.*.id"."""
    file: str


class QueryResult(msgspec.Struct, frozen=True):
    """The values that a query returned, as text, or why it failed."""

    rows: list[str] = []
    error: str = ""
