"""The messages with which the runner asks an adapter for the effects or the pending work of an application."""

import msgspec

MAX_QUERY_S = 30.0


class QueryRequest(msgspec.Struct, frozen=True, tag="query"):
    """A query of the experiment file, and the file in which the runner expects its `QueryResult`."""

    source: str | list[str]
    """SQL, a path, a queue's name, or the words of a command. The service that is asked knows which."""
    answer: str
    file: str


class QueryResult(msgspec.Struct, frozen=True):
    """The values that a query returned, as text, or why it failed."""

    rows: list[str] = []
    error: str = ""
