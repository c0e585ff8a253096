"""A message of an application, as triggers, faults and the message log see it."""

from collections.abc import Awaitable, Callable

import msgspec

Hold = Callable[[], Awaitable[None]]
"""Returns when a message may be delivered."""


class LabelledMessage(msgspec.Struct, kw_only=True, eq=False):
    """A message between two services, or between a client and a service. `source` and `dest` are nodes or clients."""

    id: int
    time_ns: int
    source: str
    dest: str
    label: str
    is_answer: bool = False
    commits: bool = False
    """It asks for a lasting change, or confirms one."""
    connection: int = 0
    """Numbers the connections between services from 1. Clients have 0."""
    exchange: int = 0
    """Numbers the transactions, or the requests with their answers, within a connection."""
    ids: frozenset[str] = frozenset()
    """The IDs of clients' requests in this message, or earlier in its exchange."""
    request_ns: int | None = None
    """When the newest of those requests was first sent. None if there is none since time 0."""
    faults: set[int] = msgspec.field(default_factory=set)
    """The occurrences that have affected it on its connection so far."""
    hold: Hold | None = None
    """The proxy awaits this after any delay. Messages of clients do not pass the proxy."""
