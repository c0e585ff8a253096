"""What the runner learns from the user's scenario without any fault, before the first trial.

For a shop, that may be:

    WarmUp
      KnownService      "api", a *program*, which runs the user's code; or "db", a server
      KnownRequest      "POST /orders"
        UsualMessage    api -> db: INSERT orders, where "INSERT orders" is its *label*
        KnownLock       the Redis key that it takes meanwhile
"""

import re
from collections.abc import Iterator
from typing import Literal, NamedTuple

from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.record import Record
from chaosctl.support.answer_labels import asked_label

CLIENTS = "clients"
"""Takes the place of a service's name if a message comes from a client or goes to one."""


_SQL_LABEL = re.compile(
    r"(^|; )((SELECT|INSERT|UPDATE|DELETE|REPLACE|MERGE|TRUNCATE|CALL|COPY|COMMIT|PREPARE|ROLLBACK) [^/]"
    r"|(SQL|DO|EXECUTE|LOAD|XA)\b)"
)
"""Matches a label with a statement of SQL. `[^/]` tells "DELETE orders" from the HTTP call "DELETE /orders"."""


class UsualMessage(Record, kw_only=True):
    """A message between two services that a request causes every time, so that a fault can wait for it."""

    source: str
    dest: str
    label: str
    nth: int = 1
    with_id: bool = False
    """Whether `nth` counts only the messages that carry the request's ID."""
    is_answer: bool = False
    commits: bool = False
    """Whether it asks for a lasting change, or confirms one."""
    is_prepare: bool = False
    """Whether it prepares a branch of a two-phase commit."""
    is_delivery: bool = False
    """Whether it hands a job to a program, either pushed by a server or as the answer to a poll."""
    exchange: int = 0
    """A number that a call shares with its answer, and with the other messages of its transaction."""
    reads: list[str] = []
    writes: list[str] = []
    """`reads` and `writes` name the tables or Redis keys that the message uses."""
    locks: bool = False
    """Whether it explicitly asks for a lock, as SELECT FOR UPDATE does."""
    is_refusable: bool = False
    """Whether it is a request over HTTP or a mail, which its receiver can answer with a status."""

    @property
    def asks_to_commit(self) -> bool:
        """Whether it asks for a lasting change, be it SQL's COMMIT or a POST to another program."""
        return self.commits and not (self.is_answer or self.is_delivery)

    @property
    def confirms_commit(self) -> bool:
        return self.commits and self.is_answer

    @property
    def is_sql(self) -> bool:
        """Whether it is a statement of SQL that may use a table, or the answer to one."""
        return bool(_SQL_LABEL.search(asked_label(self.label) if self.is_answer else self.label))

    @property
    def begins_with_insert(self) -> bool:
        """Whether its first statement of SQL is an INSERT."""
        return self.label.startswith("INSERT")

    @property
    def has_insert(self) -> bool:
        """Whether it sends, commits or confirms an INSERT, perhaps among other statements."""
        return "INSERT " in self.label

    @property
    def caller(self) -> str:
        return self.dest if self.is_answer else self.source

    @property
    def callee(self) -> str:
        return self.source if self.is_answer else self.dest

    def __str__(self) -> str:
        if self.dest == CLIENTS:
            return f"the answer of {self.source} to the client"
        number = f" #{self.nth}" if self.nth > 1 else ""
        return f"{self.source} -> {self.dest}: {self.label}{number}"


class KnownLock(Record, kw_only=True):
    """A lock that expires: a Redis key, or a row of a table."""

    name: str
    lasts_s: float = 0.0
    """After how long the lock expires, or 0 if the data does not show that."""
    guarded: list[UsualMessage] = []
    """The writes that most likely rely on the lock."""
    tokens: list[tuple[str, str]] = []
    """The table and the path of each fencing token: a counter that rises by 1 whenever the lock is taken."""


def route_of(request: str) -> str:
    """Return the name of a request without its number: "POST /pay #2" runs the same code as "POST /pay"."""
    return request.partition(" #")[0]


class KnownRequest(Record, kw_only=True):
    """A request of the scenario, or an operation of the file."""

    name: str
    """A name such as `POST /orders/*`, followed by ` #2` if an earlier request has the same name."""
    status: str = ""
    """The status of its usual answer."""
    is_operation: bool = False
    """Whether it is an entry of `operations`, which has one ID for all its effects."""
    is_only_passed_on: bool = False
    """Whether the scenario sends it to a stub, or to a service that is left out. It gets no trials."""
    is_safe: bool = False
    """Whether its HTTP method promises to change nothing, as GET does."""
    is_idempotent: bool = False
    is_async: bool = False
    """Whether some of its work comes after its answer, or from a worker."""
    messages: list[UsualMessage] = []
    messages_if_first: list[UsualMessage] = []
    """For a request that usually writes nothing: the messages that it causes if it overtakes the previous request."""
    first_tables: list[str] = []
    """The tables and keys that it wrote in the scenario's first run, and that gained or lost rows in that run."""
    lock: KnownLock | None = None
    neighbours: dict[str, str] = {}
    """The next requests of the scenario that touch the data of this request.

    Each name maps to the reason why the two requests cannot be raced, or to "" if they can.
    """
    unread_stores: dict[str, str] = {}
    """The stores that the request uses, but that chaosctl can neither read nor observe through a declared effect.

    Each key names a store as `expect.ignore` would, and is here even if the file ignores that store. Its value says why
    the store cannot be read, such as "is a SQLite file".
    """

    @property
    def raceable_neighbours(self) -> list[str]:
        return [name for name, why_not in self.neighbours.items() if not why_not]

    @property
    def reads(self) -> set[str]:
        return {name for message in self.messages for name in message.reads}

    @property
    def writes(self) -> set[str]:
        return {name for message in self.messages for name in message.writes}

    def shares_data_with(self, other: "KnownRequest") -> bool:
        """Return whether one of the two requests writes a table or key that the other request uses.

        A protocol that we cannot read shows no tables or keys. So if both requests commit to the same server and
        neither has a known write, we assume that they share data.
        """
        has_common_store = bool(self._commit_targets() & other._commit_targets())
        is_hidden = has_common_store and not (self.writes or other.writes)
        return is_hidden or self._writes_data_of(other) or other._writes_data_of(self)

    def _commit_targets(self) -> set[str]:
        return {each.dest for each in self.messages if each.commits and not each.is_answer}

    def _writes_data_of(self, other: "KnownRequest") -> bool:
        """Return whether this request writes a table or key that the other uses.

        Two servers may each have a table of one name, so the server must be the same too. But a table that the other
        only reads counts on any server, because that may be a replica.
        """
        written = {(each.callee, name) for each in self.messages for name in each.writes}
        theirs = {(each.callee, name) for each in other.messages for name in (*each.reads, *each.writes)}
        return bool(written & theirs or self.writes & (other.reads - other.writes))


class KnownService(Record, kw_only=True):
    """A service of the application."""

    role: Literal["api", "worker", "server", "stub", "left out"]
    """Clients call an "api". A "worker" is any other program."""
    replicas: int = 1
    why_it_forgets: str = ""
    """Why this server, as it is set up, loses acknowledged data in a crash. It is empty for other services."""
    is_readable: bool = False
    """For a server: whether chaosctl reads its data or its queues."""
    has_standby: bool = False
    """Whether one replica did all work in the background, and polled in another way than the rest."""
    leases: list[str] = []
    """The tables and keys that hold the service's leases and heartbeats.

    They are those that the service writes when it is idle or elected, and that no request changes.
    """

    @property
    def may_have_leader(self) -> bool:
        return self.has_standby or bool(self.leases)


class KnownEffect(Record, kw_only=True):
    """An entry of `[expect.effects]`."""

    may_repeat: bool = False
    tables: list[str] = []
    """The tables, keys or stubs from which its query reads."""


class ProcessName(NamedTuple):
    """Where a request writes a word that every restart changes, such as a process ID."""

    request: str
    table: str
    path: str
    position: int
    """The position of the word in its text, from 0."""


class WarmUp(Record, kw_only=True):
    """What the runner has learned about the application before the first trial."""

    services: dict[str, KnownService] = {}
    requests: list[KnownRequest] = []
    links: list[tuple[str, str]] = []
    """The caller and the callee, for each service that was seen to call another."""
    polls: list[tuple[str, str]] = []
    """Those links that the idle application uses."""
    polled: list[str] = []
    """The tables and keys that the idle application touches."""
    idle_changes: list[Change] = []
    idle_stamped: list[str] = []
    """The tables in which the idle application only sets a time to now, which makes no `Change`."""
    process_names: list[ProcessName] = []
    """Where rows name a process, if the reference runs do not prove that by themselves.

    The runner adds these after the warm-up, when it has restarted the programs twice.
    """
    effects: dict[str, KnownEffect] = {}
    tables: list[str] = []
    """The tables that chaosctl reads. If there are several SQL servers, each begins with its own, as in "db/orders"."""
    columns: list[str] = []
    """Their columns, such as "orders.total"."""
    filled_columns: list[str] = []
    """The columns that got a value other than NULL, 0 or "" during the warm-up, if only between two commits."""
    too_large: list[str] = []
    """The tables that are too large for chaosctl to read."""
    gaps: list[str] = []
    """Sentences for the report on what should be tested and cannot be. Each prevents a pass."""
    notes: list[str] = []
    """Sentences for the report on what else is not tested. They do not prevent a pass."""

    @property
    def outline(self) -> list[str]:
        """The requests that may change data, with their statuses. All warm-ups of one application agree on these."""
        return [f"{request.name} with status {request.status}" for request in self.requests if not request.is_safe]

    @property
    def has_unused_server(self) -> bool:
        """Whether there is a server to which no program has connected yet.

        If no program ever connects, the faults of that server have tested nothing. A run reports that only at its end.
        """
        servers = {name for name, service in self.services.items() if service.role == "server"}
        return bool(servers - {dest for _, dest in self.links})

    def request(self, name: str) -> KnownRequest:
        """Return the request with this name, or an empty record if the warm-up has not seen it."""
        return next((each for each in self.requests if each.name == name), KnownRequest(name=name))

    @property
    def tokens(self) -> set[tuple[str, str]]:
        """The table and the path of the fencing tokens of all locks. Even a refused request draws a token."""
        tokens: set[tuple[str, str]] = set()
        for request in self.requests:
            if request.lock:
                tokens.update(request.lock.tokens)
        return tokens

    @property
    def has_worker(self) -> bool:
        return any(service.role == "worker" for service in self.services.values())

    def all_messages(self) -> Iterator[UsualMessage]:
        """Yield the usual messages of all requests."""
        for request in self.requests:
            yield from request.messages

    def spellings_of(self, name: str) -> list[str]:
        """Return how `[expect]` may name a table or column: as it is, and on any server, without the "db/"."""
        server, slash, bare_name = name.partition("/")
        is_table = slash and any(
            table.startswith(server + slash) for table in self.tables
        )  # A key may have a slash too.
        return [name, bare_name] if is_table else [name]

    def role_of(self, service: str) -> str:
        return self.services[service].role if service in self.services else "client"
