"""What an application does without a fault, and which of the changes during a trial belong to its requests.

Only a healthy application may teach that. If a reference run differs after a fault, the runner restarts the programs and
begins a new *series*. A value varies only if it does so within one series.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from fnmatch import fnmatchcase
from functools import cached_property

from msgspec.structs import replace

from chaosctl.applications.records.trials import Answer, Change, ReferenceRun, Trial, UsualMessage, WarmUp
from chaosctl.applications.reference.comparison import Comparison, Kind, kind_of
from chaosctl.applications.reference.rows import CALL_LABEL, ENTRIES, Trait


class LeftOut(StrEnum):
    """Why a change is not compared, as the report says it."""

    IDLE = "What the idle application changes too"
    LEASE = "Leases and heartbeats of replicas"
    QUEUE = "Redis keys that may be a queue"
    LATE_WORK = "Rows of earlier requests whose work may have been late"
    NOT_ALWAYS = "Rows of earlier requests that sometimes change without a fault"


def bare_name(table: str) -> str:
    """Return a table as statements name it: without its server, database and schema."""
    return table.rpartition("/")[2].rpartition(".")[2].lower()


def is_among(table: str, names: Collection[str]) -> bool:
    """Return whether one of these names, as messages have them, means this table or key."""
    if table.replace("{id}", "*") in names or table in names:
        return True
    bare = bare_name(table)
    return any(bare == name or (name[:1] != "*" and fnmatchcase(bare, name)) for name in map(bare_name, names))


def is_like(answer: Answer, usual: Sequence[Answer]) -> bool:
    """Return whether an answer has a usual status, and the usual shape if there is only one."""
    shapes = {each.shape for each in usual if each.status == answer.status}
    return not answer.is_error and (answer.shape in shapes or len(shapes) > 1)


class ReferenceBehavior:
    """What one run has learned. Whoever takes more reference runs adds them to `reference_runs` and `restarts`."""

    def __init__(self, warm_up: WarmUp, ignore: Sequence[str] = ()) -> None:
        self.warm_up = warm_up
        self.runs: list[ReferenceRun] = []
        self.trials: list[Trial] = []
        """They teach only which states are unfinished."""
        self.restarts: dict[str, list[Change]] = {}
        self._ignore = [each.replace("[]", "") for each in ignore]  # An array stands for its items too.
        self._scopes: dict[frozenset[str], tuple[int, Scope]] = {}

    def runs_of(self, requests: Sequence[str], race: str | None = None) -> list[ReferenceRun]:
        return [each for each in self.runs if (each.requests, each.race) == (list(requests), race)]

    def model(self, requests: Sequence[str], race: str | None, reference_run_count: int) -> ReferenceRun | None:
        """Return the first reference run of the series that was the newest when there were so many reference runs."""
        model = None
        for number, reference_run in enumerate(self.runs):
            is_newer = model is None or (reference_run.begins_series and number < reference_run_count)
            if (
                is_newer
                and (reference_run.requests, reference_run.race) == (list(requests), race)
                and not self.doubled_stubs(reference_run)
            ):
                model = reference_run
        return model

    def doubled_stubs(self, reference_run: ReferenceRun) -> set[str]:
        """Return the stubs at which a reference run repeats a call more often than another. That may be the bug itself."""
        if not (repeats := _repeated_calls(reference_run)):
            return set()
        fewest = min(map(_repeated_calls, self.runs_of(reference_run.requests, reference_run.race)), key=Counter.total)
        return {stub for stub, _label in repeats - fewest if not self.is_ignored(stub)}

    def has_failed(self, request: str, answer: Answer) -> bool:
        """Return whether an answer is not the usual one."""
        return not is_like(answer, [reference_run.answers[0] for reference_run in self.runs_of([request])])

    def scope(self, requests: Iterable[str]) -> "Scope":
        names, age = (
            frozenset(requests),
            len(self.runs) + len(self.warm_up.requests) + len(self.warm_up.idle_changes),
        )
        if names not in self._scopes or self._scopes[names][0] != age:
            self._scopes[names] = age, Scope(self, names)
        return self._scopes[names][1]

    def is_ignored(self, name: str) -> bool:
        name = name.replace("[]", "")
        if name.endswith(ENTRIES):  # They mix all paths of their column, so an ignored one takes them along.
            starts = (each[:end] for each in self._ignore for end, sign in enumerate(f"{each}.") if sign == ".")
            column = name.removesuffix(ENTRIES)
            return self.is_ignored(column) or any(fnmatchcase(column, start) for start in starts)
        return any(fnmatchcase(name, each) or fnmatchcase(name, f"{each}.*") for each in self._ignore)

    def without_ignored(self, changes: Iterable[Change]) -> list[Change]:
        if not self._ignore:
            return list(changes)
        kept = []
        for change in changes:
            cells = {path: pair for path, pair in change.cells.items() if not self.is_ignored(f"{change.table}.{path}")}
            traits = {name: text for name, text in change.traits.items() if not self._ignores_trait(change.table, name)}
            if not self.is_ignored(change.table) and (cells or change.verb != "changed" or change.has_only_traits):
                kept.append(replace(change, cells=cells, traits=traits))
        return kept

    def _ignores_trait(self, table: str, name: str) -> bool:
        paths = (name.removeprefix(start) for start in Trait if name.startswith(start))
        return any(self.is_ignored(f"{table}.{path}{ENTRIES}") for path in paths)


class Scope:
    """What is normal for one request, or for the two of a race. Each change is own, left out, or damage to others."""

    def __init__(self, reference: ReferenceBehavior, requests: frozenset[str]) -> None:
        self._reference = reference
        self._warm_up = reference.warm_up
        self._reference_runs = [
            reference_run for reference_run in reference.runs if requests.issuperset(reference_run.requests)
        ]
        self._comparisons: dict[str | None, Comparison] = {}
        self.tables = {
            each.table
            for reference_run in self._reference_runs
            for each in reference_run.changes
            if not each.is_foreign
        }
        """Those that these requests change."""
        self._shared: set[Kind] = (
            set()
        )  # If every reference run changes a row of an earlier request, all requests share it.
        self._sometimes: list[Change] = []
        for name in {reference_run.requests[0] for reference_run in reference.runs} | requests:
            always, sometimes = _changes_of_others(reference.runs_of([name]))
            self._shared |= always if name in requests else set()
            self._sometimes += sometimes

    def comparison(self, race: str | None = None) -> Comparison:
        """Return how changes are compared, if the requests are sent once or in this way.

        Only those reference runs count. A bug may show by chance in a reference run, which must not blind all other trials.
        """
        if race not in self._comparisons:
            by_order: defaultdict[object, list[list[list[Change]]]] = defaultdict(list)
            for reference_run in (each for each in self._reference_runs if each.race in (None, race)):
                series = by_order[*reference_run.requests, reference_run.race]
                if reference_run.begins_series or not series:
                    series.append([])
                if not self._reference.doubled_stubs(reference_run):
                    series[-1].append(self.own(reference_run.changes))
            self._comparisons[race] = Comparison([each for series in by_order.values() for each in series])
        return self._comparisons[race]

    def own(self, changes: Iterable[Change]) -> list[Change]:
        """Return the changes that count for these requests."""
        kept: list[Change] = []
        for change in self._considered(changes):
            # A stub can tell a repeated call by its idempotency key, but only if the body is the same.
            if not self._is_others(change) and not (change.idempotency_key and change in kept):
                kept.append(change)
        return kept

    def with_traits(self, changes: Sequence[Change]) -> list[Change]:
        """Return these too, and the rows in which only a trait has changed."""
        rows = self._reference.without_ignored(each for each in changes if each.has_only_traits and not each.is_foreign)
        return self.own(changes) + [row for row in rows if not self.why_left_out(row)]

    def of_others(self, changes: Iterable[Change]) -> list[Change]:
        """Return the changes to rows of earlier requests that nothing explains."""
        rows = self.comparison().without_clock(filter(self._is_others, self._considered(changes)))
        return [row for row in rows if not (row.is_fleeting or (row.verb == "gone" and self.is_cache(row)))]

    def why_left_out(self, change: Change) -> LeftOut | None:
        if self._is_idle(change):
            return LeftOut.IDLE
        if self._is_lease(change):
            return LeftOut.LEASE
        if change.store == "redis" and "{id}" not in change.table and self._may_be_queue(change):
            return LeftOut.QUEUE
        if self._is_others(change):
            in_reference_runs = (
                row for reference_run in self._reference_runs for row in reference_run.changes if row.is_foreign
            )
            if _resembles(change, [*self._sometimes, *in_reference_runs]):
                return LeftOut.NOT_ALWAYS
        return LeftOut.LATE_WORK if self._may_be_late_work(change) else None

    def _considered(self, changes: Iterable[Change]) -> list[Change]:
        kept = self._reference.without_ignored(changes)
        return [each for each in kept if not (each.has_only_traits or self.why_left_out(each))]

    def _is_idle(self, change: Change) -> bool:
        """A row with a request's ID is no heartbeat, unless the idle application writes rows with IDs too."""
        has_id = change.is_foreign or (change.has_own_id and change.verb == "new")
        return _resembles(change, (each for each in self._warm_up.idle_changes if each.is_foreign or not has_id))

    def _is_lease(self, change: Change) -> bool:
        """Its holder and its term change only in a takeover, which any fault may cause."""
        leases = [name for service in self._warm_up.services.values() for name in service.leases]
        return not (change.is_foreign or change.has_own_id) and is_among(change.table, leases)

    def _is_others(self, change: Change) -> bool:
        return change.is_foreign and kind_of(change) not in self._shared

    def _may_be_late_work(self, change: Change) -> bool:
        if change.is_foreign:
            return self._is_others(change) and not change.is_settled
        is_old_row = change.verb != "new" and change.table not in self.tables and not change.has_own_id
        return is_old_row and is_among(change.table, self.queues)

    # Queues and caches, as the traffic shows them.

    @cached_property
    def queues(self) -> set[str]:
        """The tables and keys that a program polls, and through which a request hands work on. A gauge only reads."""
        written = {name for request in self._warm_up.requests if request.is_async for name in request.writes}
        return written.intersection(self._warm_up.polled)

    def is_cache(self, change: Change) -> bool:
        """Return whether a request that changes nothing makes this key again from a table, or none ever writes it."""
        requests, tables = self._warm_up.requests, self._warm_up.tables
        if change.store != "redis" or not tables:
            return False
        readers = [each for each in requests if is_among(change.table, each.reads)]
        writers = [each for each in requests if is_among(change.table, each.writes)]
        fillers = [each for each in readers if each in writers and each.is_safe]
        if fillers:
            return any(is_among(table, each.reads) for each in fillers for table in tables)
        return bool(readers and not writers and change.expires)

    def _may_be_queue(self, change: Change) -> bool:
        """A library of queues also has keys that no usual message names, and results or heartbeats that expire."""
        users = self._users.get(change.table, set())
        if not users or (change.expires and "worker" in users):
            return bool(self._queue_keys)
        return change.table in self._queue_keys

    @cached_property
    def _messages(self) -> list[UsualMessage]:
        return [each for request in self._warm_up.requests for each in request.messages if not each.is_sql]

    @cached_property
    def _users(self) -> dict[str, set[str]]:
        """The roles of the programs that use each key."""
        roles = defaultdict(set)
        for message in self._messages:
            for key in (*message.reads, *message.writes):
                roles[key].add(self._warm_up.role_of(message.caller))
        return dict(roles)

    @cached_property
    def _queue_keys(self) -> set[str]:
        """The keys at which work is handed on, and those that a script or a worker writes in one step with them."""
        polled = self._warm_up.polled if self._warm_up.has_worker else self.queues
        keys = {key for key, roles in self._users.items() if key in polled or len(roles) > 1}
        steps = [each.writes for each in self._messages if self._is_bookkeeping(each)]
        while linked := {key for step in steps if not keys.isdisjoint(step) for key in step} - keys:
            keys |= linked
        return keys

    def _is_bookkeeping(self, message: UsualMessage) -> bool:
        return message.label.startswith("script") or self._warm_up.role_of(message.caller) == "worker"


def _repeated_calls(reference_run: ReferenceRun) -> Counter[tuple[str, object]]:
    calls = (each for each in reference_run.changes if CALL_LABEL in each.cells and not each.is_foreign)
    counts: Counter[tuple[str, object]] = Counter(
        (each.table, each.cells[CALL_LABEL]) for each in calls if not each.idempotency_key
    )
    return counts - Counter(set(counts))


def _changes_of_others(reference_runs: list[ReferenceRun]) -> tuple[set[Kind], list[Change]]:
    """Return the kinds of changes to rows of earlier requests that all reference runs have, and the other such changes."""
    rows = [[row for row in reference_run.changes if row.is_foreign] for reference_run in reference_runs]
    always = set.intersection(*(set(map(kind_of, each)) for each in rows or [[]]))
    return always, [row for each in rows for row in each if kind_of(row) not in always]


def _resembles(change: Change, others: Iterable[Change]) -> bool:
    """Return whether the others have changes of its kind: for an update, in all of its columns."""
    alike = [each for each in others if kind_of(each) == kind_of(change)]
    paths = {path for each in alike for path in each.cells}
    return bool(alike) and (change.verb != "changed" or paths.issuperset(change.cells))
