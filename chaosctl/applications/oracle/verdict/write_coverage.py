"""Could a bug hide in something that was not compared? To tell, each write in the traffic is set against the changes.

We see a request in two ways. Its *writes* are messages in the traffic, such as "INSERT orders". Its *changes* are the
rows that differ afterwards. Only the changes of a trial are compared with the *reference runs*, which had no fault.

The rules below yield what was left out, as one of three types:

    _Gap            prevents a pass                    a write to a store that we cannot read, such as a SQLite file
    _NotCompared    is listed under "Not compared"     a heartbeat, or an ID that varies between reference runs
    _NotTested      is listed under "Untested"         faults in a request that only reads
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from chaosctl.applications.records.changes import TIME, Change
from chaosctl.applications.records.trials import ReferenceRun, Trial
from chaosctl.applications.records.warm_up import CLIENTS, KnownRequest, UsualMessage
from chaosctl.applications.reference.behavior import LeftOut, ReferenceBehavior, RequestScope
from chaosctl.applications.reference.comparison import DataComparison, by_kind, tables_of
from chaosctl.applications.reference.names import name_of
from chaosctl.applications.reference.table_names import is_among
from chaosctl.experiment.suggestions import join_names

UNREAD_ADVICE = 'Declare an effect for it in [expect.effects], or add "{}" to expect.ignore.'

ONLY_ONCE = (
    "{request} changed {table} only in the first run of the scenario, so no trial has tested that write. "
    'Name its data after $CHAOSCTL_ID. If it only prepares shared data, add "{table}" to expect.ignore.'
)

UNSEEN_JOB = (
    "{request} changes {keys}, which chaosctl cannot tell from a queue and does not compare. It sees no other result "
    "of a worker, so it would miss a lost job. Put $CHAOSCTL_ID in the name of the key, or declare an effect in "
    "[expect.effects]. If a key only belongs to the queue, add it to expect.ignore."
)

VARYING_CALLS = (
    "{request} calls {stub} a varying number of times even without a fault. That may be the bug, as when two workers "
    'take one job. Only if each such call is intended, add "{stub}" to expect.ignore.'
)


class _Gap(NamedTuple):
    sentence: str


class _NotCompared(NamedTuple):
    reason: str
    names: Iterable[str]


class _NotTested(NamedTuple):
    sentence: str


_Omission = _Gap | _NotCompared | _NotTested


class WriteCoverage:
    """Collects the gaps, and all that was not compared, from each instance of a search."""

    def __init__(self, ignore: Sequence[str]) -> None:
        self.gaps: list[str] = []
        self.notes: list[str] = []
        """The report's list of what was not tested, such as "Faults in GET /orders." It does not prevent a pass."""
        self._ignore = set(ignore)
        self._not_compared: defaultdict[str, set[str]] = defaultdict(set)

    def not_compared(self) -> dict[str, list[str]]:
        """Return the tables, columns and keys that were not compared, by the reason."""
        by_reason = self._not_compared | {"expect.ignore": self._ignore}
        return {reason: sorted(names) for reason, names in by_reason.items() if names}

    def add(self, reference: ReferenceBehavior, tested: Sequence[str], trials: Sequence[Trial]) -> None:
        """Add what one instance has not compared. `tested` names the requests that get trials."""
        self._collect(_omitted_by_comparison(reference, tested, trials))

    def add_plan(self, reference: ReferenceBehavior, tested: Sequence[str]) -> None:
        """Add the requests and writes that get no fault. Unlike a single run, a search promises one at every write."""
        self._collect(_omitted_by_plan(reference, tested))

    def _collect(self, omissions: Iterable[_Omission]) -> None:
        for omission in omissions:
            match omission:
                case _Gap(sentence):
                    self.gaps.append(sentence)
                case _NotCompared(reason, names):
                    self._not_compared[reason].update(names)
                case _NotTested(sentence):
                    self.notes.append(sentence)


# What the comparison leaves out.


def _omitted_by_comparison(
    reference: ReferenceBehavior, tested: Sequence[str], trials: Sequence[Trial]
) -> Iterator[_Omission]:
    requests = [request for request in reference.warm_up.requests if request.name in tested]
    yield from map(_Gap, reference.warm_up.gaps)
    yield from _unread_stores(reference, tested)
    yield from _unseen_jobs(reference, requests)
    yield from _requests_without_changes(reference, requests)
    yield _NotCompared("Tables that are too large", reference.warm_up.too_large)
    for request in requests:
        yield _commits_without_table(reference, request)
        yield from _writes_without_change(reference, request)
    records: list[ReferenceRun | Trial] = [*reference.runs, *trials]
    for record in records:
        if set(tested).issuperset(record.requests):
            yield from _left_out(reference.scope(record.requests), reference.without_ignored(record.changes))
    yield from _what_varies(reference, tested)
    for request in requests:
        yield from _unreliable_effects(reference, request)
    # All requests count, because a single run may well test one that changes nothing, as for a hang.
    yield from _nothing_compared(reference, reference.warm_up.requests)


def _unread_stores(reference: ReferenceBehavior, requests: Sequence[str]) -> Iterator[_Gap]:
    """Yield a gap for each store that these requests use, that cannot be read, and that the file does not ignore."""
    first_user: dict[tuple[str, str], str] = {}
    for request in requests:
        for store, why in reference.warm_up.request(request).unread_stores.items():
            first_user.setdefault((store, why), request)
    for (store, why), request in first_user.items():
        if not reference.is_ignored(store):
            advice = UNREAD_ADVICE.format(store)
            yield _Gap(f"{request} uses {store}, which {why}. A lost write there would go undetected. {advice}")


def _unseen_jobs(reference: ReferenceBehavior, requests: list[KnownRequest]) -> Iterator[_Gap]:
    """Yield a gap for each request that always changes keys that may be a queue, if nothing else shows its job."""
    for request in requests:
        keys_by_run = [_lasting_queue_keys(reference, run) for run in reference.runs_of([request.name])]
        if not keys_by_run:
            continue
        keys = set.intersection(*keys_by_run)
        if keys and not _has_visible_job_result(reference, request):
            yield _Gap(UNSEEN_JOB.format(request=request.name, keys=join_names(sorted(keys))))


def _lasting_queue_keys(reference: ReferenceBehavior, run: ReferenceRun) -> set[str]:
    scope = reference.scope(run.requests)
    lasting = [change for change in reference.without_ignored(run.changes) if not change.is_fleeting]
    return {change.table for change in lasting if scope.why_left_out(change) is LeftOut.QUEUE}


def _has_visible_job_result(reference: ReferenceBehavior, request: KnownRequest) -> bool:
    """Return whether a request has a declared effect, or a compared change that may come from a worker."""
    warm_up = reference.warm_up
    changes = _compared_changes(reference, request)
    if any(change.store == "effect" for change in changes):
        return True
    if not warm_up.has_worker:
        return bool(changes)  # The worker is a thread of another program, so any change may be its result.
    work = [each for each in _committed_calls(request) if warm_up.role_of(each.source) == "worker"]
    written = {name for each in work for name in each.writes}
    # A worker may change data that its messages do not name, through a trigger in SQL or a call to another service. Any
    # change may then be its result.
    is_indirect = any(each.is_sql or warm_up.role_of(each.dest) != "server" for each in work)
    return any(is_indirect or is_among(change.table, written) for change in changes)


def _requests_without_changes(reference: ReferenceBehavior, requests: list[KnownRequest]) -> Iterator[_Omission]:
    """Yield the requests that change nothing that is compared.

    That is a gap if such a request did change a table in the scenario's first run.
    """
    without_changes = [request for request in requests if not _compared_changes(reference, request)]
    still_changing = tables_of(reference.warm_up.idle_changes)
    for run in reference.runs:
        still_changing |= tables_of(run.changes)
    for request in without_changes:
        for table in request.first_tables:
            if not (is_among(table, still_changing) or reference.is_ignored(table)):
                yield _Gap(ONLY_ONCE.format(request=request.name, table=table))
    names = [request.name for request in without_changes]
    yield _NotCompared("Requests without a change that could be compared", names)


def _commits_without_table(reference: ReferenceBehavior, request: KnownRequest) -> _NotCompared:
    """Return the commits whose transaction names no table or key, as when a message is published."""
    committed = _committed_calls(request)
    # The messages of one transaction share the number `exchange`.
    transactions_with_table = {message.exchange for message in committed if message.writes}
    commits = []
    for message in committed:
        # A stub stands in for an outside service. Each call to it is compared as a change of its own.
        is_to_stub = reference.warm_up.role_of(message.dest) == "stub"
        if message.commits and not is_to_stub and message.exchange not in transactions_with_table:
            commits.append(f"{message.dest}: {message.label}")
    return _NotCompared("Commits that name no table or key, apart from what follows from them", commits)


def _writes_without_change(reference: ReferenceBehavior, request: KnownRequest) -> Iterator[_Omission]:
    """Yield each table to which a request commits a write in SQL, and in which we see no change."""
    written: set[str] = set()
    for message in _committed_calls(request):
        if message.is_sql:
            written.update(message.writes)

    for table in sorted(written):
        is_procedure = table.endswith("()")
        if is_procedure or reference.is_ignored(table):
            continue
        is_too_large = _means_one_of(table, reference.warm_up.too_large)
        is_read = _means_one_of(table, reference.warm_up.tables) and not is_too_large
        if is_read:
            is_changed = _means_one_of(table, reference.scope([request.name]).tables)
            if not is_changed:
                yield _NotCompared(
                    "Writes that change nothing, are rolled back, or only set a recent time to now", [table]
                )
            continue
        # A write to a view or a partition shows as a change of a table that no statement names.
        may_be_alias = not is_too_large and _changes_without_write(reference, request)
        # The table may also be in a store that we cannot read, for which `_unread_stores` already reports a gap.
        if may_be_alias or request.unread_stores:
            yield _NotCompared("Written, but not read under that name", [table])
        else:
            why = "is too large to compare" if is_too_large else "is not a table that chaosctl can read"
            yield _Gap(f"{request.name} writes to {table}, which {why}. {UNREAD_ADVICE.format(table)}")


def _means_one_of(name_in_statement: str, tables: Iterable[str]) -> bool:
    """Return whether a name such as "orders" means one of these tables, such as "db/public.orders"."""
    return any(is_among(table, [name_in_statement]) for table in tables)


def _left_out(scope: RequestScope, changes: list[Change]) -> Iterator[_Omission]:
    for change in changes:
        if reason := scope.why_left_out(change):
            yield _NotCompared(reason.value, [change.table])
        elif change.is_fleeting:
            yield _NotCompared("Redis keys that may expire during a trial", [change.table])
        elif scope.is_cache(change):
            yield _NotCompared("Whether a cache is filled", [change.table])
        else:
            yield from _times_and_orders(change)


def _times_and_orders(change: Change) -> Iterator[_Omission]:
    """Yield the columns of a change that have a time or an array, because those are compared only in part."""
    times = [name_of(change, path) for path, (_old, new) in change.cells.items() if TIME in str(new)]
    arrays = [name_of(change, path.partition("[]")[0]) for path in change.cells if "[]" in path]
    yield _NotCompared("Times inside a text, and differences that the clock could explain", times)
    yield _NotCompared("The order within arrays", arrays)


def _what_varies(reference: ReferenceBehavior, tested: Sequence[str]) -> Iterator[_Omission]:
    """Yield what varies between reference runs of the same requests, because no trial is held to that."""
    ways_to_send = dict.fromkeys((tuple(run.requests), run.race) for run in reference.runs)
    for requests, race in ways_to_send:
        if not set(tested).issuperset(requests):
            continue
        yield from _variation(requests[0], reference.scope(requests).comparison(race))
        stubs: set[str] = set()
        for run in reference.runs_of(requests, race):
            stubs |= reference.doubled_stubs(run)
        for stub in sorted(stubs):
            yield _Gap(VARYING_CALLS.format(request=requests[0], stub=stub))


def _variation(request: str, comparison: DataComparison) -> Iterator[_Omission]:
    for store, table, _verb in sorted(comparison.varying_counts):
        yield _NotCompared("Tables whose number of changes varies", [table])
        if store in ("call", "mail"):
            yield _Gap(VARYING_CALLS.format(request=request, stub=table))
    varying_values = set()
    # These are all columns that the reference runs change.
    for kind, path in comparison.projections:
        _store, table, _verb = kind
        if kind not in comparison.varying_counts and not comparison.is_exact(kind, path):
            varying_values.add(f"{table}.{path}")
    yield _NotCompared("Values that vary without a fault, such as IDs", varying_values)


def _unreliable_effects(reference: ReferenceBehavior, request: KnownRequest) -> Iterator[_Gap]:
    """Yield a gap for each declared effect that is missing or repeated even without a fault.

    Trials are compared with what happens without a fault, so they would take that loss or repetition for right.
    """
    if any(run.lacks_effect for run in reference.runs if request.name in run.requests):
        yield _Gap(
            f"Even without a fault, {request.name} did not always get all its effects. `chaosctl run` shows which."
        )
    scope = reference.scope([request.name])
    changes_by_run = [scope.own(run.changes) for run in reference.runs_of([request.name])]
    for name, effect in reference.warm_up.effects.items():
        counts = [len(by_kind(changes)["effect", name, "new"]) for changes in changes_by_run]
        if len(set(counts)) > 1:
            yield _Gap(
                f'Without a fault, "{name}" happens {min(counts)} to {max(counts)} times for one {request.name}, so '
                "no trial can tell what is right. Send a separate request for each outcome."
            )
        # An entry of `operations` must cause each effect once. A request of a scenario may rightly cause several.
        elif request.is_operation and not effect.may_repeat and max(counts, default=0) > 1:
            yield _Gap(
                f'Even without a fault, "{name}" happens more than once for one {request.name}. '
                'If that is allowed, give the effect times = "at-least-once".'
            )


# What the plan of a search leaves out.


def _omitted_by_plan(reference: ReferenceBehavior, tested: Sequence[str]) -> Iterator[_Omission]:
    requests = [request for request in reference.warm_up.requests if request.name in tested]
    without_trials = [request for request in reference.warm_up.requests if request.name not in tested]
    # The plan skips reads such as GET, and requests that go to a stub or a left-out service.
    skipped = [request.name for request in without_trials if request.is_safe or request.is_only_passed_on]
    if skipped:
        yield _NotTested(f"Faults in {join_names(skipped)}.")
    yield from _nothing_compared(reference, requests)
    for request in requests:
        yield from _without_aimed_fault(reference, request)


def _without_aimed_fault(reference: ReferenceBehavior, request: KnownRequest) -> Iterator[_Omission]:
    """Yield the changes at which no fault can aim, because no write names them.

    They are a gap only if the request has no commit at all in their kind of store.
    """
    commits = [message for message in _committed_calls(request) if message.commits]
    stores_with_commit = {"table" if message.is_sql else "redis" for message in commits}
    written_indirectly = set()
    for change in _changes_without_write(reference, request):
        if change.store in stores_with_commit:
            written_indirectly.add(change.table)
        else:
            yield _Gap(f"{request.name} changes {change.table} without a commit that a fault could target.")
    if written_indirectly:
        tables = ", ".join(sorted(written_indirectly))
        yield _NotTested(
            f"Faults at the writes of {request.name} to {tables}: no usual message names them. "
            "A trigger, a procedure or a poll may do that."
        )


# What the rules share.


def _nothing_compared(reference: ReferenceBehavior, requests: list[KnownRequest]) -> Iterator[_Gap]:
    if requests and not any(_compared_changes(reference, request) for request in requests):
        yield _Gap("No request changes a table or calls a stub. Say in [expect.effects] what they must cause.")


def _committed_calls(request: KnownRequest) -> list[UsualMessage]:
    """Return the calls of programs that commit, and those in a transaction that does."""
    calls = [each for each in request.messages if not (each.is_answer or each.is_delivery or each.source == CLIENTS)]
    exchanges = {each.exchange for each in calls if each.commits}
    return [each for each in calls if each.exchange in exchanges]


def _compared_changes(reference: ReferenceBehavior, request: KnownRequest) -> list[Change]:
    """Return what a request changes without a fault, as far as that is compared."""
    runs = reference.runs_of([request.name])
    if not runs:
        return []
    scope = reference.scope([request.name])
    return scope.comparison().comparable(scope.own(runs[0].changes))


def _changes_without_write(reference: ReferenceBehavior, request: KnownRequest) -> list[Change]:
    """Return the changes of tables and keys that no committed write names."""
    written = {name for message in _committed_calls(request) for name in message.writes}
    stored = [change for change in _compared_changes(reference, request) if change.store in ("table", "redis")]
    return [change for change in stored if not is_among(change.table, written)]
