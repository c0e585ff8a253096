"""What does a request change without a fault, and which of the changes during a trial belong to that request?

A *reference run* sends a request without a fault, and a *trial* sends it with one. `ReferenceBehavior` holds the
reference runs, and `RequestScope` uses them to tell a request's changes from all others.

Only a healthy application is a valid reference. So if a reference run differs after a fault, the runner restarts the
programs and begins a new *series* of runs. A value counts as varying only if it varies within one series,
or if it is the name of a process (`process_names.py`).
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from itertools import chain, product

from chaosctl.applications.records.changes import CALL_LABEL, Change
from chaosctl.applications.records.trials import Answer, ReferenceRun, Trial
from chaosctl.applications.records.warm_up import ProcessName, WarmUp
from chaosctl.applications.reference.comparison import DataComparison, Kind, Series, kind_of, kinds_of
from chaosctl.applications.reference.ignore_rules import IgnoreRules
from chaosctl.applications.reference.names import is_inside, name_of
from chaosctl.applications.reference.process_names import ProcessNames, proven_names
from chaosctl.applications.reference.queues_and_caches import QueuesAndCaches
from chaosctl.applications.reference.table_names import is_among
from chaosctl.services.experiment.application_model import covers

EMPTY_CELLS = (None, 0, "", "false")


def is_like(answer: Answer, expected: Sequence[Answer]) -> bool:
    """Return whether an answer has an expected status, and also the expected shape unless that shape varies.

    The *shape* is the top-level keys of a JSON body, which can reveal an error with status 200.
    """
    if answer.is_error:
        return False
    shapes = {each.shape for each in expected if each.status == answer.status}
    return answer.shape in shapes or len(shapes) > 1


class ReferenceBehavior:
    """All that is known about one instance of the application. The runner adds to it between trials."""

    def __init__(self, warm_up: WarmUp, ignore: Sequence[str] = (), matters: Sequence[str] = ()) -> None:
        self.warm_up = warm_up
        self.runs: list[ReferenceRun] = []
        self.trials: list[Trial] = []
        """The trials so far. They serve only to learn which status values get replaced, and so mean "unfinished"."""
        self.restarts: dict[str, list[Change]] = {}
        """What each program writes when it starts."""
        self._ignore = IgnoreRules(ignore, warm_up)
        self._matters = [each.replace("[]", "") for each in matters]  # An array stands for its items too.
        self._scopes: dict[frozenset[str], tuple[int, RequestScope]] = {}
        self._views: dict[tuple[str, ...], ReferenceBehavior] = {}

    def runs_of(self, requests: Sequence[str], race: str | None = None) -> list[ReferenceRun]:
        """Return the reference runs that sent exactly these requests, in this order and for this kind of race."""
        names = list(requests)
        return [run for run in self.runs if run.requests == names and run.race == race]

    def baseline(self, requests: Sequence[str], race: str | None, run_count: int) -> ReferenceRun | None:
        """Return the one reference run with which to compare a trial that was sent after `run_count` runs.

        That is the first run of the series that was current then, because a restart may change what programs write.
        """
        baseline = None
        for number, run in enumerate(self.runs):
            if run.requests != list(requests) or run.race != race:
                continue
            begins_newer_series = run.begins_series and number < run_count
            if (baseline is None or begins_newer_series) and not self.doubled_stubs(run):
                baseline = run
        return baseline

    def doubled_stubs(self, run: ReferenceRun) -> set[str]:
        """Return the stubs at which this run repeats a call more often than another run of the same requests.

        Such a run is no valid reference, because the repetition may be the very bug that we look for.
        """
        repeats = _repeated_calls(run)
        if not repeats:
            return set()
        repeats_by_run = [_repeated_calls(other) for other in self.runs_of(run.requests, run.race)]
        extra_repeats = repeats - min(repeats_by_run, key=Counter.total)
        return {stub for stub, _label in extra_repeats if not self.is_ignored(stub)}

    def has_failed(self, request: str, answer: Answer) -> bool:
        """Return whether an answer differs from those that the request gets without a fault."""
        return not is_like(answer, [run.answers[0] for run in self.runs_of([request])])

    def process_names(self) -> set[ProcessName]:
        """Return where rows name a process, as restarts of this instance or of another have proven."""
        return {*self.warm_up.process_names, *proven_names(self.runs)}

    def scope(self, requests: Iterable[str]) -> "RequestScope":
        """Return the scope of these requests, which is cached until the runner has added something."""
        names = frozenset(requests)
        warm_up = self.warm_up
        records = (self.runs, warm_up.requests, warm_up.idle_changes, warm_up.idle_stamped, warm_up.process_names)
        # The runner only adds to these lists, so their total length tells whether the cache is out of date.
        version = sum(len(each) for each in records)
        cached_version, scope = self._scopes.get(names, (None, None))
        if scope is None or cached_version != version:
            scope = RequestScope(self, names)
            self._scopes[names] = version, scope
        return scope

    # What `expect.ignore` leaves out, and what `expect.matters` insists on.

    def ignoring(self, names: Sequence[str]) -> "ReferenceBehavior":
        """Return a view that shares all records with this object, but acts as if `expect.ignore` also had `names`."""
        view = self._views.setdefault(
            tuple(names), ReferenceBehavior(self.warm_up, [*self._ignore.patterns, *names], self._matters)
        )
        # A cached view may be out of date, because callers can replace these attributes.
        view.warm_up = self.warm_up
        view.runs = self.runs
        view.trials = self.trials
        view.restarts = self.restarts
        return view

    def is_ignored(self, name: str) -> bool:
        return self._ignore.is_ignored(name)

    def without_ignored(self, changes: Iterable[Change]) -> list[Change]:
        return self._ignore.without_ignored(changes)

    def matters(self, name: str, *, apart_from: str = "") -> bool:
        """Return whether `expect.matters` covers a name, or lists a column or field inside it.

        The patterns that also cover `apart_from` do not count, so the user must have been more specific than that.
        """
        patterns = set(self._matters)
        for pattern, wider in product(self._matters, self.warm_up.spellings_of(apart_from)):
            if apart_from and covers(pattern, wider):
                patterns.discard(pattern)
        pairs = product(patterns, self.warm_up.spellings_of(name))
        return any(covers(pattern, spelling) or pattern.startswith(f"{spelling}.") for pattern, spelling in pairs)

    def is_only_for_faults(self, row: Change, path: str) -> bool:
        """Return whether no request changes a column without a fault, as with `last_error` or a count of retries.

        A new row may have it empty, such as NULL or 0. An amount that is frozen and released again does change.
        """
        if row.store != "table" or row.is_foreign or f"{row.table}.{path}" in self.warm_up.filled_columns:
            return False
        column = name_of(row, path)
        for change in _changes_of(self.runs):
            if change.table == row.table and any(is_inside(name, [column]) for name in _filled_names(change)):
                return False
        return True


class LeftOut(StrEnum):
    """Why a change is not compared, as the report says it."""

    IDLE = "What the idle application changes too"
    LEASE = "Leases and heartbeats of replicas"
    QUEUE = "Redis keys that may be a queue"
    LATE_WORK = "Rows of earlier requests whose work may have been late"
    NOT_ALWAYS = "Rows of earlier requests that sometimes change without a fault"


class RequestScope:
    """Sorts the changes during one request, or during the two of a race, into three groups.

    `own`             the work of these requests, which is compared with a reference run
    `of_others`       changes to rows of earlier requests, which may be damage
    `why_left_out`    noise such as heartbeats, which the report lists under "Not compared"

    During a purchase, the new order is its own, a worker's heartbeat is noise, and the cancelled order of an earlier
    purchase is of others. That last row is *foreign*: it has the ID of an earlier request, and none of these requests.
    """

    def __init__(self, reference: ReferenceBehavior, requests: frozenset[str]) -> None:
        self._reference = reference
        self._warm_up = reference.warm_up
        self._queues_and_caches = QueuesAndCaches(reference.warm_up)
        self._runs = [run for run in reference.runs if requests.issuperset(run.requests)]
        self._comparisons: dict[str | None, DataComparison] = {}

        changes = list(_changes_of(self._runs))
        self.tables = {change.table for change in changes if not change.is_foreign}
        """The tables that these requests change."""
        self._kinds_of_any_request = kinds_of(_changes_of(reference.runs))
        self._shared_kinds: set[Kind] = set()
        """The kinds of foreign changes that every reference run of one of these requests has.

        Such a row is shared by all requests, so a change to it counts as the request's own work. For example, each
        purchase may update a total that still has the ID of the first purchase.
        """
        self._harmless_foreign_changes = _foreign(changes)
        """The changes to rows of earlier requests that were seen without a fault."""
        all_requests = {run.requests[0] for run in reference.runs} | requests
        for name in all_requests:
            kinds_in_every_run, occasional_changes = _split_foreign_by_regularity(reference.runs_of([name]))
            # What comes only in some runs of a request is not tied to it, and so may come during our requests too.
            self._harmless_foreign_changes += occasional_changes
            if name in requests:
                self._shared_kinds |= kinds_in_every_run

    def comparison(self, race: str | None = None) -> DataComparison:
        """Return how changes are compared, as inferred from the runs of single requests and those for this race.

        Runs for other races do not count: if such a run showed a bug by chance, it would hide that bug in all trials.
        """
        if race not in self._comparisons:
            names = ProcessNames(self._reference.process_names(), self._reference.runs)
            self._comparisons[race] = DataComparison(self._series(race), names)
        return self._comparisons[race]

    def _series(self, race: str | None) -> list[Series]:
        """Return the `own` changes of the valid reference runs, grouped into series.

        The runs of one series have sent the same requests for the same kind of race, with no restart in between.
        """
        by_requests: defaultdict[object, list[Series]] = defaultdict(list)
        for run in self._runs:
            if run.race not in (None, race):
                continue
            all_series = by_requests[*run.requests, run.race]
            if run.begins_series or not all_series:
                all_series.append([])
            if not self._reference.doubled_stubs(run):
                all_series[-1].append(self.own(run.changes))
        return list(chain.from_iterable(by_requests.values()))

    def own(self, changes: Iterable[Change]) -> list[Change]:
        """Return the changes that are the work of these requests."""
        kept: list[Change] = []
        for change in self._without_noise(changes):
            # A real service drops a call that repeats both the idempotency key and the body of another.
            is_deduplicated = change.idempotency_key and change in kept
            if not (is_deduplicated or self._belongs_to_others(change)):
                kept.append(change)
        return kept

    def of_others(self, changes: Iterable[Change]) -> list[Change]:
        """Return the changes to rows of earlier requests, except for noise and keys that expire or are evicted."""
        rows = [row for row in self._without_noise(changes) if self._belongs_to_others(row)]
        unexplained = []
        for row in self.comparison().without_clock(rows):
            is_evicted = row.verb == "gone" and self.is_cache(row)
            if not (row.is_fleeting or is_evicted):
                unexplained.append(row)
        return unexplained

    def why_left_out(self, change: Change) -> LeftOut | None:
        """Return why a change is noise, or None if it counts."""
        if self._happens_when_idle(change):
            return LeftOut.IDLE
        if self._is_lease(change):
            return LeftOut.LEASE
        if self._queues_and_caches.may_be_queue(change):
            return LeftOut.QUEUE
        if self._belongs_to_others(change) and _resembles(change, self._harmless_foreign_changes):
            return LeftOut.NOT_ALWAYS
        if self._may_be_late_work(change):
            return LeftOut.LATE_WORK
        return None

    def is_cache(self, change: Change) -> bool:
        return self._queues_and_caches.is_cache(change)

    def _without_noise(self, changes: Iterable[Change]) -> list[Change]:
        kept = self._reference.without_ignored(changes)
        return [change for change in kept if not self.why_left_out(change)]

    def _happens_when_idle(self, change: Change) -> bool:
        """Return whether the application makes changes like this one even without any request."""
        idle_changes = self._warm_up.idle_changes
        # Our ID counts only in a new row. An update of our row may still be the routine work of a timer.
        has_request_id = change.is_foreign or (change.has_own_id and change.verb == "new")
        if has_request_id:  # Such a row is no heartbeat, unless the idle application writes rows with IDs too.
            return _resembles(change, _foreign(idle_changes))
        return _resembles(change, idle_changes) or self._is_first_heartbeat(change)

    def _is_first_heartbeat(self, change: Change) -> bool:
        """Return whether a new row looks like the first heartbeat of a new process.

        It does if the idle application updates rows of that table, and no reference run adds any.
        """
        if change.verb != "new" or kind_of(change) in self._kinds_of_any_request:
            return False
        heartbeats = kinds_of(each for each in self._warm_up.idle_changes if not each.is_foreign)
        # `idle_stamped` has the tables whose heartbeat only sets a time to now, which makes no change.
        return ("table", change.table, "changed") in heartbeats or change.table in self._warm_up.idle_stamped

    def _is_lease(self, change: Change) -> bool:
        """Return whether a row is a lease. Its holder and term change in a failover, which any fault may cause."""
        if change.is_foreign or change.has_own_id:
            return False
        leases: list[str] = []
        for service in self._warm_up.services.values():
            leases += service.leases
        return is_among(change.table, leases)

    def _belongs_to_others(self, change: Change) -> bool:
        return change.is_foreign and kind_of(change) not in self._shared_kinds

    def _may_be_late_work(self, change: Change) -> bool:
        """Return whether a worker may have made this change for an earlier request."""
        if (change.store, change.verb) == ("effect", "gone"):
            return False  # An effect lists what has happened, so more work can only add to it.
        if change.is_foreign:
            return self._belongs_to_others(change) and not change.is_settled  # Its request was not over.
        # The row has no ID of an earlier request. It may still be an old job that a worker takes from its queue.
        may_be_ours = change.verb == "new" or change.table in self.tables or change.has_own_id
        return not may_be_ours and is_among(change.table, self._queues_and_caches.queues)


def _repeated_calls(run: ReferenceRun) -> Counter[tuple[str, object]]:
    """Return how often a run repeats each call without an idempotency key, by the stub and the call's label."""
    counts: Counter[tuple[str, object]] = Counter()
    for change in run.changes:
        is_own_call = CALL_LABEL in change.cells and not change.is_foreign
        if is_own_call and not change.idempotency_key:
            counts[change.table, change.cells[CALL_LABEL]] += 1
    first_calls = Counter(counts.keys())
    return counts - first_calls


def _filled_names(change: Change) -> Iterator[str]:
    """Yield the columns that a change updates, or to which it gives a value that is not empty."""
    for path, (old, new) in change.cells.items():
        if old not in EMPTY_CELLS or new not in EMPTY_CELLS or path in change.passed:
            yield name_of(change, path)


def _changes_of(runs: Iterable[ReferenceRun]) -> Iterator[Change]:
    for run in runs:
        yield from run.changes


def _foreign(changes: Iterable[Change]) -> list[Change]:
    return [change for change in changes if change.is_foreign]


def _split_foreign_by_regularity(runs: list[ReferenceRun]) -> tuple[set[Kind], list[Change]]:
    """Split the foreign changes of these runs: return the kinds that every run has, and the changes of other kinds."""
    if not runs:
        return set(), []
    rows_by_run = [_foreign(run.changes) for run in runs]
    kinds_in_every_run = set.intersection(*(kinds_of(rows) for rows in rows_by_run))
    occasional_changes = [row for row in chain.from_iterable(rows_by_run) if kind_of(row) not in kinds_in_every_run]
    return kinds_in_every_run, occasional_changes


def _resembles(change: Change, others: Iterable[Change]) -> bool:
    """Return whether `others` has changes of the same kind. For an update, they must also cover all its columns."""
    alike = [each for each in others if kind_of(each) == kind_of(change)]
    if not alike:
        return False
    if change.verb != "changed":
        return True
    paths = set(chain.from_iterable(each.cells for each in alike))
    return paths.issuperset(change.cells)
