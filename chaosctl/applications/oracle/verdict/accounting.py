"""Sets the writes in the traffic of each request against its changes, so that a pass hides nothing.

    a committed write to                    is
    a table or key that is read             compared. If it changes nothing or is undone, each trial must end so too.
    one whose changes a rule leaves out     listed under "Not compared", with that rule's reason
    no table or key, such as a publish      listed there too
    anything else                           a *gap*, which prevents a pass

The other way round, a change without a commit in the traffic is a gap, because no fault has aimed at it.
So is a request that changes data only in the first run of its scenario: its trials find the work already done.
A key that may be a queue is a gap if the worker has no other result, because the key itself may be that result.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from chaosctl.applications.records.trials import CLIENTS, TIME, Change, KnownRequest, ReferenceRun, Trial, UsualMessage
from chaosctl.applications.reference.behavior import LeftOut, ReferenceBehavior, Scope, is_among
from chaosctl.applications.reference.comparison import Comparison, by_kind
from chaosctl.applications.reference.rows import Trait
from chaosctl.experiment.suggestions import join_names

HOW_TO_GO_ON = 'Declare an effect for it in [expect.effects], or add "{}" to expect.ignore.'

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
    "{request} calls {stub} more or less often even without a fault. That may be the bug, as when two workers take one "
    'job. Only if each such call is meant, add "{stub}" to expect.ignore.'
)


class Account:
    """Collects that for all instances of a search."""

    def __init__(self, ignore: Sequence[str]) -> None:
        self.gaps: list[str] = []
        self.notes: list[str] = []
        """What got no fault of its own."""
        self._ignore = set(ignore)
        self._names: defaultdict[str, set[str]] = defaultdict(set)

    def not_compared(self) -> dict[str, list[str]]:
        """Return tables, columns and keys, by the reason."""
        return {
            reason: sorted(names) for reason, names in (self._names | {"expect.ignore": self._ignore}).items() if names
        }

    def add(self, reference: ReferenceBehavior, tested: Sequence[str], trials: Sequence[Trial]) -> None:
        """Account for the requests with these names, and for the trials of one instance."""
        requests = [request for request in reference.warm_up.requests if request.name in tested]
        if reads := [each.name for each in reference.warm_up.requests if each.is_safe and each.name not in tested]:
            self.notes.append(f"Faults in {join_names(reads)}.")
        self.gaps += unread_stores(reference, tested)
        self.gaps += _unseen_jobs(reference, requests)
        self._add_blind(reference, requests)
        self._names["Tables that are too large"].update(reference.warm_up.too_large)
        for request in requests:
            self._add_writes(reference, request)
            self._add_changes(reference, request)
        records: list[ReferenceRun | Trial] = [*reference.runs, *trials]
        for each in records:
            if set(tested).issuperset(each.requests):
                self._add_left_out(reference.scope(each.requests), reference.without_ignored(each.changes))
        self._add_reference_runs(reference, tested)
        for request in requests:
            self.gaps += _unreliable_effects(reference, request)

    def _add_blind(self, reference: ReferenceBehavior, requests: list[KnownRequest]) -> None:
        blind = [each.name for each in requests if not _changes(reference, each)]
        later = [
            *reference.warm_up.idle_changes,
            *(change for reference_run in reference.runs for change in reference_run.changes),
        ]
        changing = {change.table for change in later}
        for name in blind:
            for table in reference.warm_up.request(name).first_tables:
                if not (is_among(table, changing) or reference.is_ignored(table)):
                    self.gaps.append(ONLY_ONCE.format(request=name, table=table))
        if blind and len(blind) == len(requests):
            self.gaps.append(
                "No request changes a table or calls a stub. Say in [expect.effects] what they must cause."
            )
        self._names["Requests without a change that could be compared"].update(blind)

    def _add_writes(self, reference: ReferenceBehavior, request: KnownRequest) -> None:
        warm_up, committed = reference.warm_up, _committed(request)
        named = {message.exchange for message in committed if message.writes}
        self._names["Commits that name no table or key, apart from what follows from them"].update(
            f"{each.dest}: {each.label}"
            for each in committed
            if each.commits and each.exchange not in named and warm_up.role_of(each.dest) != "stub"
        )
        tables = {name for each in committed if each.is_sql for name in each.writes if not name.endswith("()")}
        for table in sorted(tables):
            if not reference.is_ignored(table):
                self._add_table(reference, request, table)

    def _add_table(self, reference: ReferenceBehavior, request: KnownRequest, table: str) -> None:
        warm_up, advice = reference.warm_up, HOW_TO_GO_ON.format(table)
        is_too_large = any(is_among(each, [table]) for each in warm_up.too_large)
        if not is_too_large and any(is_among(each, [table]) for each in warm_up.tables):
            if not any(is_among(each, [table]) for each in reference.scope([request.name]).tables):
                self._names["Writes that change nothing, are undone, or only set a recent time to now"].add(table)
            return
        # A view or a partition changes a table that no statement names.
        is_alias = not is_too_large and _unnamed(reference, request)
        if is_alias or request.unread_stores:
            self._names["Written, but not read under that name"].add(table)
        else:
            why = "is too large to compare" if is_too_large else "is no table that chaosctl can read"
            self.gaps.append(f"{request.name} writes to {table}, which {why}. {advice}")

    def _add_changes(self, reference: ReferenceBehavior, request: KnownRequest) -> None:
        stores = {"table" if message.is_sql else "redis" for message in _committed(request) if message.commits}
        unnamed = _unnamed(reference, request)
        for change in unnamed:
            if change.store not in stores:
                self.gaps.append(f"{request.name} changes {change.table} without a commit at which a fault could aim.")
        if tables := sorted({change.table for change in unnamed if change.store in stores}):
            self.notes.append(
                f"Faults at the writes of {request.name} to {', '.join(tables)}: no usual message names them. "
                "A trigger, a procedure or a poll may do that."
            )

    def _add_left_out(self, scope: Scope, changes: list[Change]) -> None:
        for change in changes:
            if reason := scope.why_left_out(change):
                self._names[reason.value].add(change.table)
            elif change.is_fleeting:
                self._names["Redis keys that may expire during a trial"].add(change.table)
            elif scope.is_cache(change):
                self._names["Whether a cache is filled"].add(change.table)
            else:
                self._add_blurred(change)

    def _add_blurred(self, change: Change) -> None:
        """List what the cells of a change leave out."""
        times = [path for path, (_old, new) in change.cells.items() if TIME in str(new)]
        times += [name.removeprefix(Trait.OLD) for name, text in change.traits.items() if text == TIME]
        self._names["Differences in times that the clock could explain"].update(
            f"{change.table}.{path}" for path in times
        )
        self._names["The order within arrays, where it varies or two requests meet"].update(
            f"{change.table}.{name.removeprefix(Trait.ORDER)}" for name in change.traits if name.startswith(Trait.ORDER)
        )

    def _add_reference_runs(self, reference: ReferenceBehavior, tested: Sequence[str]) -> None:
        for names, race in dict.fromkeys((tuple(each.requests), each.race) for each in reference.runs):
            if set(tested).issuperset(names):
                self._add_variation(names[0], reference.scope(names).comparison(race))
                stubs = {
                    stub
                    for reference_run in reference.runs_of(names, race)
                    for stub in reference.doubled_stubs(reference_run)
                }
                self.gaps += [VARYING_CALLS.format(request=names[0], stub=stub) for stub in sorted(stubs)]

    def _add_variation(self, request: str, comparison: Comparison) -> None:
        for store, table, _verb in sorted(comparison.unsteady):
            self._names["Tables whose number of changes varies"].add(table)
            if store in ("call", "mail"):
                self.gaps.append(VARYING_CALLS.format(request=request, stub=table))
        self._names["Values that vary without a fault, such as IDs"].update(
            f"{kind[1]}.{path}"
            for kind, path in comparison.views
            if not (comparison.is_whole(kind, path) or kind in comparison.unsteady)
        )


def unread_stores(reference: ReferenceBehavior, requests: Sequence[str]) -> Iterator[str]:
    """Yield a gap for each store that these requests use, that cannot be read, and that the file does not ignore."""
    users: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for name in requests:
        for store in reference.warm_up.request(name).unread_stores.items():
            users[store].append(name)
    for (name, why), names in users.items():
        if not reference.is_ignored(name):
            yield f"{names[0]} uses {name}, which {why}. A lost write there would not show. {HOW_TO_GO_ON.format(name)}"


def _unreliable_effects(reference: ReferenceBehavior, request: KnownRequest) -> Iterator[str]:
    """Yield a gap for each declared effect that is missing or repeated even without a fault.

    Trials are compared with what happens without a fault, so they would take that loss or repetition for right.
    """
    scope = reference.scope([request.name])
    changes_by_run = [scope.own(reference_run.changes) for reference_run in reference.runs_of([request.name])]
    for name, effect in reference.warm_up.effects.items():
        counts = [len(by_kind(changes)["effect", name, "new"]) for changes in changes_by_run]
        if any(counts) and not all(counts):
            yield (
                f'Without a fault, {request.name} has the effect "{name}" only sometimes, so no trial can show its '
                "loss. Send a request of its own for each way to end."
            )
        elif request.is_operation and not effect.may_repeat and max(counts, default=0) > 1:
            yield (
                f'Even without a fault, "{name}" happens more than once for one {request.name}. '
                'If that is allowed, give the effect times = "at-least-once".'
            )


def _unseen_jobs(reference: ReferenceBehavior, requests: list[KnownRequest]) -> Iterator[str]:
    """Yield a gap for each request that always changes keys that may be a queue, if nothing else shows its job."""
    for request in requests:
        scope, keys_of_reference_runs = reference.scope([request.name]), []
        for reference_run in reference.runs_of([request.name]):
            lasting = (each for each in reference.without_ignored(reference_run.changes) if not each.is_fleeting)
            keys_of_reference_runs.append({each.table for each in lasting if scope.why_left_out(each) is LeftOut.QUEUE})
        keys = set.intersection(*keys_of_reference_runs or [set()])
        if keys and not _shows_its_job(reference, request):
            yield UNSEEN_JOB.format(request=request.name, keys=join_names(sorted(keys)))


def _shows_its_job(reference: ReferenceBehavior, request: KnownRequest) -> bool:
    """Return whether a request has a declared effect, or a compared change that may come from a worker."""
    warm_up, changes = reference.warm_up, _changes(reference, request)
    if any(change.store == "effect" for change in changes):
        return True
    if not warm_up.has_worker:
        return bool(changes)  # The worker is a thread of another program.
    work = [each for each in _committed(request) if warm_up.role_of(each.source) == "worker"]
    written = {name for each in work for name in each.writes}
    is_indirect = any(each.is_sql or warm_up.role_of(each.dest) != "server" for each in work)  # A trigger, or a call.
    return any(is_indirect or is_among(change.table, written) for change in changes)


def _committed(request: KnownRequest) -> list[UsualMessage]:
    """Return the calls of programs that commit, and those in a transaction that does."""
    calls = [each for each in request.messages if not (each.is_answer or each.is_delivery or each.source == CLIENTS)]
    exchanges = {each.exchange for each in calls if each.commits}
    return [each for each in calls if each.exchange in exchanges]


def _changes(reference: ReferenceBehavior, request: KnownRequest) -> list[Change]:
    """Return what a request usually changes, as far as that is compared."""
    scope, reference_runs = reference.scope([request.name]), reference.runs_of([request.name])
    return scope.comparison().compared(scope.own(reference_runs[0].changes)) if reference_runs else []


def _unnamed(reference: ReferenceBehavior, request: KnownRequest) -> list[Change]:
    """Return the changes of tables and keys that no committed write names."""
    written = {name for message in _committed(request) for name in message.writes}
    stored = [change for change in _changes(reference, request) if change.store in ("table", "redis")]
    return [change for change in stored if not is_among(change.table, written)]
