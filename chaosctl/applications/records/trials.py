"""What the runner records about trials. The oracle judges from these records alone.

A *trial* is one request to an idle application, with one fault. In a *race*, that fault holds a message of the request
while a second request runs. A *reference run* sends the same requests without a fault, one after the other. Both have
the answers of the requests, and their *changes*: the rows, Redis keys, calls to stubs and declared effects that differ
afterwards.

The file follows the order of a run: changes and reference runs, the `WarmUp`, and the `Trial` with its phases.

Most changes are in the *cells* of a row. A cell is one value under a *path*, which is a column or a field within JSON,
such as "doc.owner" (`reference/rows.py`). An *effect* is a query of the user that lists one ID each time that something
has happened. A *reading* is one look at the data of the servers.

The *scenario* is the user's test, whose requests we try. A *program* runs the user's code, a *server* is a database or
a broker, and a *stub* stands in for an outside service. Each request has a unique *ID* in its data, by which we
recognise its rows and messages. A *label* is the short name of a message, such as "INSERT orders".

A purchase that takes 2 from the stock is recorded as:

    Change(table="stock", verb="changed", cells={"count": (10.0, 8.0)})
"""

import re
from collections.abc import Iterator
from typing import Literal, NamedTuple, Self

import msgspec

from chaosctl.analysis.history.event_types import MalformedEventError
from chaosctl.analysis.history.event_types.runner import RunnerEvent
from chaosctl.analysis.history.records import EventRow
from chaosctl.applications.experiment.trials import FailoverTrial, Failure, Race, ResetTrial, TrialTable, Until
from chaosctl.applications.records.encoding import from_plain
from chaosctl.services.traffic.labels import asked_label

CLIENTS = "clients"
"""Takes the place of a service's name if a message comes from a client or goes to one."""


class Moment(msgspec.Struct, frozen=True, array_like=True):
    """A time in a cell."""

    at_s: float
    """The time in seconds since 1970."""
    ahead_s: float
    """How far the time lies after the start of the trial or reference run. It is negative for an earlier time."""

    def __str__(self) -> str:
        return TIME


TIME = "<time>"
"""Takes the place of a time inside a text."""

Cell = float | str | Moment | None
Store = Literal["effect", "call", "mail", "table", "redis"]
"""The kind of place in which a change was seen. The kinds that tell a reader most come first."""

_SQL_LABEL = re.compile(
    r"(^|; )((SELECT|INSERT|UPDATE|DELETE|REPLACE|MERGE|TRUNCATE|CALL|COPY|COMMIT|PREPARE|ROLLBACK) [^/]"
    r"|(SQL|DO|EXECUTE|LOAD|XA)\b)"
)
"""Matches a label with a statement of SQL. `[^/]` tells "DELETE orders" from the HTTP call "DELETE /orders"."""


class Record(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A record whose fields are left out of the recording if they have their default value."""


class FrozenRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Like a `Record`, but immutable.

    Reading one with an unknown field is an error. If the field were skipped, a trial could look empty, and pass.
    """


class Change(Record, kw_only=True):
    """A row that is new, changed or gone. A Redis key, a call, a mail and an ID of an effect are rows too."""

    store: Store = "table"
    table: str
    """The name of the table, of the stub, of the effect, or of the key with `*` for what varies."""
    verb: Literal["new", "changed", "gone"] = "new"
    cells: dict[str, tuple[Cell, Cell]] = {}
    """The old and the new value of each column or JSON path that differs."""
    traits: dict[str, str] = {}
    """Facts about the change that its cells leave out, such as the row's primary key (`oracle/rules/traits.py`)."""
    passed: dict[str, list[Cell]] = {}
    """For each path, the intermediate values that its cell was seen to have between the old and the new value."""
    stage: int = 0
    """The number of the reading that first showed the change. The rows of one commit share a number."""
    last_stage: int = 0
    """The number of the reading that showed the row's last version."""
    is_foreign: bool = False
    """Whether the row has the ID of an earlier request, and not that of this one."""
    is_settled: bool = False
    """For a foreign row: whether the work of the earlier request was over before this request began."""
    has_own_id: bool = False
    """Whether the row contains the ID of a request under test."""
    newest_of: dict[str, list[str]] = {}
    """For the path of a number that has changed: the tables whose newest row has the new number as its key."""
    expires: bool = False
    is_fleeting: bool = False
    """Whether the Redis key expires so soon that a trial may outlast it."""
    idempotency_key: int = 0
    """For a call to a stub: a digest of its idempotency key, or 0 if it has none."""

    @property
    def has_only_traits(self) -> bool:
        return self.verb == "changed" and not self.cells

    def step_at(self, path: str) -> float:
        """Return by how much a number has risen, from 0 if it is new. Other cells give 0."""
        old, new = self.cells.get(path, (None, None))
        if isinstance(new, float) and isinstance(old, float | None):
            return new - (old or 0)
        return 0


class Answer(FrozenRecord, frozen=True, kw_only=True):
    """What a client got."""

    status: str
    """The HTTP status, or "no answer". An operation of the file has "ok", "refused" or "error"."""
    shape: str = ""
    """The top-level keys of a JSON body, or the target of a redirect. They can reveal an error with status 200."""
    digest: str = ""
    """The digest of the body and the cookies, without times."""
    texts: tuple[str, ...] = ()
    """The digests of the first texts in the body, one of which may be the status of a row."""
    is_error: bool = False
    """Whether the request has failed. A refusal, which a healthy application may give too, is not an error."""

    @property
    def is_refusal(self) -> bool:
        """Whether the request was turned down. That includes a 5xx which the scenario expects."""
        return not self.is_error and self.status.startswith(("4", "5", "refused"))


class ReferenceRun(FrozenRecord, frozen=True, kw_only=True):
    """Requests without a fault, one after the other."""

    requests: list[str]
    """The names of the requests. There are two if the reference run is for a race."""
    race: Race | None = None
    answers: list[Answer]
    changes: list[Change] = []
    first_changes: list[Change] = []
    """For two different requests: the changes of the first alone."""
    has_stages: bool = False
    """Whether the servers were read between each two commits."""
    lacks_effect: bool = False
    """Whether a declared effect of an operation was still missing when the runner stopped waiting for it."""
    begins_series: bool = False
    """Whether the programs were restarted before this run, because a reference run had differed after a fault."""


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
    """Whether a fault can answer it with a status."""

    @property
    def is_sql(self) -> bool:
        """Whether it is a statement of SQL that may use a table, or the answer to one."""
        return bool(_SQL_LABEL.search(asked_label(self.label) if self.is_answer else self.label))

    @property
    def caller(self) -> str:
        return self.dest if self.is_answer else self.source

    @property
    def callee(self) -> str:
        return self.source if self.is_answer else self.dest

    def triggers(self, fault: TrialTable) -> bool:
        """Return whether a fault waits for this message."""
        when = fault.trigger
        own = (self.source, self.dest, self.label, self.nth)
        return when is not None and own == (when.source, when.dest, when.message, when.nth)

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
    """Where rows name a process, as proven after the warm-up by other instances or by runs that are no reference."""
    effects: dict[str, KnownEffect] = {}
    tables: list[str] = []
    """The tables that chaosctl reads."""
    too_large: list[str] = []
    """The tables that are too large for chaosctl to read."""
    work_pause_s: float = 0.0
    """How long the application must be silent until its work in the background counts as finished."""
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

    def role_of(self, service: str) -> str:
        return self.services[service].role if service in self.services else "client"


class Outage(FrozenRecord, frozen=True, kw_only=True):
    """The application did not work after a trial."""

    what: str
    did_restart_help: bool
    is_proven: bool
    """Whether chaosctl waited so long that a healthy application would have worked again."""
    changes: list[Change] | None = None
    """The trial's changes before the restart. They are set only if its own work needed that restart to finish."""


class InDoubt(FrozenRecord, frozen=True, kw_only=True):
    """Branches of a two-phase commit stayed prepared, until chaosctl rolled them back."""

    servers: list[str]
    waited_s: float
    is_proven: bool
    """Whether chaosctl waited the full time that the application has to end the branches itself."""


class Absence(FrozenRecord, frozen=True, kw_only=True):
    """One replica was paused, isolated or down."""

    node: str
    length_s: float = 0.0
    """How long the replica was absent. It is 0 for a standby that acted as the leader after a single reset."""
    takeover_s: float | None = None
    """How long it took until another replica acted in its place, or None if no replica did."""
    lease_s: float = 0.0
    """If no replica took over: how long the lease had left at the failure, or 0 if the data does not show that."""


class StackFrame(msgspec.Struct, frozen=True):
    """A line of the program's own code."""

    file: str
    """As it was logged. If it `is_installed`, from site-packages or node_modules on."""
    line: int
    function: str = ""
    code: str = ""
    is_installed: bool = False


class StackTrace(msgspec.Struct, frozen=True):
    """An error that a program has logged, with the innermost frame first."""

    service: str
    error: str
    frames: tuple[StackFrame, ...]


MAX_TRIAL_MESSAGES = 2000
"""The most messages that the record of one trial lists."""

NO_REFERENCE_FOR_LEADER = "no reference run had shown what another replica writes"


class HoldResult(FrozenRecord, frozen=True, kw_only=True):
    """What happened while a race, a hold or a failover kept a message back.

    A hold tries to *outlast* something, such as a timeout or a lock: it keeps its message until that has expired.
    """

    held_s: float = 0.0
    hung_s: float = 0.0
    """How long a program waited for a stub, if it never gave up."""
    not_outlasted: str = ""
    """Why the hold did not outlast what it waited for, such as "lock lasts 600 s, and was not outlasted", or ""."""
    expired_lock: str = ""
    """The lock that the hold has outlasted."""
    has_stale_write: bool = False
    """Whether the servers still took all writes of that lock's old holder, whatever its request then answered."""
    timed_out_call: str = ""
    """In a race without `until`: a call that its caller had given up when the hold ended, and so may have retried."""


class Injection(FrozenRecord, frozen=True, kw_only=True):
    """What happened when the requests of a trial were sent, and whether its fault struck."""

    key: str = ""
    """The ID of the first request."""
    reference_run_count: int = 0
    """How many reference runs had been taken when the first request was sent."""
    not_injected_reason: str = ""
    """Why the fault or the race did not happen; empty if it did."""
    is_serialized: bool = False
    """Whether a race did not happen because the second request only waited inside the program."""
    hold: HoldResult = HoldResult()
    absence: Absence | None = None
    second_messages: list[int] = []
    """The IDs of the messages of the second request of a race."""


class FirstAttempt(FrozenRecord, frozen=True, kw_only=True):
    """The state after the fault had broken a request, and before the client sent that request again."""

    changes: list[Change] | None = None
    """The changes until then. It is None without a retry, or if they could not be read or were not yet decided."""


class Observation(FrozenRecord, frozen=True, kw_only=True):
    """The answers and the changes of a trial's requests, at the time of one reading."""

    answers: list[Answer] = []
    """The answer to each request that was sent, the retries included."""
    changes: list[Change] = []
    read_error: str = ""
    """Why the changes could not be read."""
    has_deadlock: bool = False
    messages: list[int] = []
    """The IDs of all messages of the trial."""


class Waiting(FrozenRecord, frozen=True, kw_only=True):
    """How the wait for late work has ended. Late work is what the application does after it has answered."""

    pending: str = ""
    """Why more work might still have come when the wait ended, or ""."""
    is_cut_short: bool = False
    """Whether the wait was shortened, because an earlier trial had waited in vain for the same work."""
    in_doubt: InDoubt | None = None
    outage: Outage | None = None
    """The outage, if the work came only after a restart."""
    lacks_reference_for_leader: bool = False
    """Whether the work may have been done by a replica that no reference run shows. The trial is then repeated."""


class Stacks(FrozenRecord, frozen=True, kw_only=True):
    """The stack traces that programs logged until the client's first retry, and from then on."""

    first_attempt: list[StackTrace] = []
    retries: list[StackTrace] = []


class ScenarioResult(FrozenRecord, frozen=True, kw_only=True):
    """How the rest of the scenario went, after the request under test."""

    failure_output: list[str] | None = None
    """The last lines of the scenario's output, if it failed although it passes without the fault."""
    has_timed_out: bool = False
    """Whether its assertions do not count, because chaosctl held an answer for longer than the scenario waits."""
    has_unfinished_answer: bool = False
    """Whether its failure does not count, because the answer had a status such as "confirming" in place of "paid"."""
    fails_if_repeated: bool = False
    """Whether its failure after a retry does not count, because a second request fails it even without a fault."""


class RecoveryResult(FrozenRecord, frozen=True, kw_only=True):
    """Whether the application worked again after a trial."""

    in_doubt: InDoubt | None = None
    outage: Outage | None = None
    is_cut_short: bool = False
    """Whether the probes gave up early, because an earlier outage had lasted the whole time."""


class Trial(FrozenRecord, frozen=True, kw_only=True):
    """What was planned, and the record of each phase in `execution/trial.py`. A phase that did not run is empty."""

    name: str
    fault: TrialTable
    """Its entry in `[[trials]]`, without `name` and `count`."""
    is_follow_up: bool = False
    """Whether this is the second record of a failover, which tests one more request after the replica is back."""

    injection: Injection = Injection()
    first_attempt: FirstAttempt = FirstAttempt()
    observation: Observation = Observation()
    waiting: Waiting = Waiting()
    stacks: Stacks = Stacks()
    scenario: ScenarioResult = ScenarioResult()
    recovery: RecoveryResult = RecoveryResult()
    later_run: ReferenceRun | None = None
    """A run without a fault that followed this trial, and differed from the reference runs.

    It may show damage that the trial has left, so no trial is compared with it.
    """

    @property
    def answers(self) -> list[Answer]:
        return self.observation.answers

    @property
    def changes(self) -> list[Change]:
        return self.observation.changes

    @property
    def is_retried(self) -> bool:
        return not self.race and len(self.answers) > 1

    @property
    def hold(self) -> HoldResult:
        return self.injection.hold

    # What more than one phase can find.

    @property
    def not_injected_reason(self) -> str:
        """Why this trial has tested nothing, or "" if it counts."""
        if self.waiting.lacks_reference_for_leader:
            return NO_REFERENCE_FOR_LEADER
        return self.injection.not_injected_reason

    @property
    def outage(self) -> Outage | None:
        return self.waiting.outage or self.recovery.outage

    @property
    def in_doubt(self) -> InDoubt | None:
        return self.waiting.in_doubt or self.recovery.in_doubt

    @property
    def is_cut_short(self) -> bool:
        """Whether any wait was shortened, because an earlier trial had waited in vain for the same thing."""
        if self.recovery.is_cut_short:
            return True
        if self.in_doubt:
            # An open two-phase commit ends the wait for late work, so only the wait for its branches counts.
            return not self.in_doubt.is_proven
        return self.waiting.is_cut_short

    # What follows from the fault.

    @property
    def requests(self) -> list[str]:
        """The names of the trial's requests. In a race, the first request is held."""
        return self.fault.requests

    @property
    def race(self) -> Race | None:
        return self.fault.race

    @property
    def until(self) -> Until | None:
        return self.fault.held_until

    @property
    def reset_for_stacks(self) -> ResetTrial | None:
        """An extra trial that finds the line of code which sends this trial's message, or None.

        The extra trial resets the connection at that message, so that the program may log a stack trace. It is not
        needed if this trial has logged such a trace already. The traces of a race or a crash do not count: a race
        causes no error, a killed program logs nothing, and the crash of a server makes all its callers log.
        """
        is_known = self.stacks.first_attempt and not self.race and not self.fault.is_crash
        if is_known or self.fault.trigger is None:
            return None
        return ResetTrial(request=self.fault.request, when=self.fault.trigger)

    @property
    def is_failover(self) -> bool:
        return isinstance(self.fault, FailoverTrial)

    @property
    def active_failure(self) -> Failure | None:
        """How this trial makes the active replica fail, or None if it does not.

        If a failover hits a standby, or is a follow-up, it only holds the message of the active replica.
        """
        if isinstance(self.fault, FailoverTrial) and not (self.is_follow_up or self.fault.standby):
            return self.fault.by
        return None

    @property
    def hits_active_replica(self) -> bool:
        return self.active_failure is not None

    @property
    def has_stalled_leader(self) -> bool:
        return self.active_failure == "pause"

    @property
    def has_broken_something(self) -> bool:
        """Whether the fault may have broken something. A message that was only held or delayed justifies no retry."""
        return self.fault.may_break_something


class WarmedUp(RunnerEvent):
    """The application is known well enough for trials."""

    warm_up: WarmUp


class ReferenceRunEnded(RunnerEvent):
    """Requests were sent without a fault, and trials may be compared with their result."""

    reference_run: ReferenceRun

    def __post_init__(self) -> None:
        run = self.reference_run
        if not run.requests or len(run.requests) != len(run.answers):
            raise ValueError("a reference run needs requests, and one answer for each")


class RestartObserved(RunnerEvent):
    """A program was killed and restarted without any request, to learn what it writes when it starts."""

    service: str
    changes: list[Change]


class TrialEvent(RunnerEvent):
    """An event with the record of a trial."""

    trial: Trial

    @classmethod
    def from_row(cls, row: EventRow) -> Self:
        try:
            # `Trial.fault` is a pydantic model, which the base class cannot decode, so we decode the trial first.
            trial = from_plain(row.fields.get("trial"), Trial)
        except msgspec.ValidationError as error:
            raise MalformedEventError(f'event "{row.event}" of {row.node}: {error}') from None
        return super().from_row(msgspec.structs.replace(row, fields={"trial": trial}))


class ResetTried(TrialEvent):
    """A connection was reset only to get a stack trace. This trial is not judged."""


class TrialEnded(TrialEvent):
    """A trial has ended, with its waits and probes."""

    def __post_init__(self) -> None:
        if self.trial.race and len(self.trial.answers) > 2:
            raise ValueError("a race has at most two answers")
