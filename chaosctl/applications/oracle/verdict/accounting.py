"""Could a bug hide in something that was not compared? To tell, each write in the traffic is set against the changes.

We see a request in two ways. Its *writes* are messages in the traffic, such as "INSERT orders". Its *changes* are the
rows that differ afterwards. Only the changes of a trial are compared with the *reference runs*, which had no fault.

Something that should have been compared and was not is a *gap*, which prevents a pass. What is left out for a good
reason is only listed, under "Not compared". `WriteCoverage.add` looks for both, in a search and in a single run:

    what it finds                                                      result
    a store that we cannot read, such as a SQLite file                 gap
    a Redis key that looks like a queue, but may be a job's result     gap
    a request without changes                                          listed; a gap if it had some the first time
    a commit that names no table, as when a message is published       listed
    a write to a table that we cannot read                             gap
    a change that a rule leaves out, such as a heartbeat               listed
    a value or a count that varies between reference runs              listed; a gap for a count of calls or mails
    an effect of `[expect.effects]` that is wrong without a fault      gap

A search promises more than a single run does, namely a fault at every write. `add_plan` checks that promise.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from chaosctl.applications.records.trials import CLIENTS, TIME, Change, KnownRequest, ReferenceRun, Trial, UsualMessage
from chaosctl.applications.reference.behavior import LeftOut, ReferenceBehavior, RequestScope, is_among
from chaosctl.applications.reference.comparison import DataComparison, by_kind, tables_of
from chaosctl.applications.reference.rows import Trait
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
    "{request} calls {stub} more or less often even without a fault. That may be the bug, as when two workers take one "
    'job. Only if each such call is meant, add "{stub}" to expect.ignore.'
)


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
        warm_up = reference.warm_up
        requests = [request for request in warm_up.requests if request.name in tested]
        self.gaps += _unread_stores(reference, tested)
        self.gaps += _unseen_jobs(reference, requests)
        self._add_requests_without_changes(reference, requests)
        self._not_compared["Tables that are too large"].update(warm_up.too_large)
        for request in requests:
            self._add_writes(reference, request)
        records: list[ReferenceRun | Trial] = [*reference.runs, *trials]
        for record in records:
            if set(tested).issuperset(record.requests):
                self._add_left_out(reference.scope(record.requests), reference.without_ignored(record.changes))
        self._add_what_varies(reference, tested)
        for request in requests:
            self.gaps += _unreliable_effects(reference, request)

    def add_plan(self, reference: ReferenceBehavior, tested: Sequence[str]) -> None:
        """Add the requests and the writes for which the plan of a search has no fault."""
        requests = [request for request in reference.warm_up.requests if request.name in tested]
        without_trials = [request for request in reference.warm_up.requests if request.name not in tested]
        # The plan skips reads such as GET, and requests that go to a stub or a left-out service.
        skipped = [request.name for request in without_trials if request.is_safe or request.is_only_passed_on]
        if skipped:
            self.notes.append(f"Faults in {join_names(skipped)}.")
        if requests and not any(_compared_changes(reference, request) for request in requests):
            self.gaps.append(
                "No request changes a table or calls a stub. Say in [expect.effects] what they must cause."
            )
        for request in requests:
            self._add_unexplained_changes(reference, request)

    def _add_requests_without_changes(self, reference: ReferenceBehavior, requests: list[KnownRequest]) -> None:
        """List the requests that change nothing that is compared.

        That is a gap if such a request did change a table in the scenario's first run.
        """
        without_changes = [request for request in requests if not _compared_changes(reference, request)]
        still_changing = tables_of(reference.warm_up.idle_changes)
        for run in reference.runs:
            still_changing |= tables_of(run.changes)
        for request in without_changes:
            for table in request.first_tables:
                if not (is_among(table, still_changing) or reference.is_ignored(table)):
                    self.gaps.append(ONLY_ONCE.format(request=request.name, table=table))
        names = [request.name for request in without_changes]
        self._not_compared["Requests without a change that could be compared"].update(names)

    def _add_writes(self, reference: ReferenceBehavior, request: KnownRequest) -> None:
        """Follow each committed write in the traffic to the table that it changes."""
        committed = _committed_calls(request)
        # The messages of one transaction share the number `exchange`.
        transactions_with_table = {message.exchange for message in committed if message.writes}
        without_table = self._not_compared["Commits that name no table or key, apart from what follows from them"]
        tables: set[str] = set()
        for message in committed:
            # A stub stands in for an outside service. Each call to it is compared as a change of its own.
            is_to_stub = reference.warm_up.role_of(message.dest) == "stub"
            if message.commits and not is_to_stub and message.exchange not in transactions_with_table:
                without_table.add(f"{message.dest}: {message.label}")
            if message.is_sql:
                tables.update(message.writes)
        for table in sorted(tables):
            is_procedure = table.endswith("()")
            if not (is_procedure or reference.is_ignored(table)):
                self._add_written_table(reference, request, table)

    def _add_written_table(self, reference: ReferenceBehavior, request: KnownRequest, table: str) -> None:
        def has_table(tables: Iterable[str]) -> bool:
            # A statement says "orders" where these lists may say "db/public.orders".
            return any(is_among(each, [table]) for each in tables)

        is_too_large = has_table(reference.warm_up.too_large)
        is_read = has_table(reference.warm_up.tables) and not is_too_large
        if is_read:
            is_changed = has_table(reference.scope([request.name]).tables)
            if not is_changed:
                reason = "Writes that change nothing, are undone, or only set a recent time to now"
                self._not_compared[reason].add(table)
            return
        # A write to a view or a partition shows as a change of a table that no statement names.
        may_be_alias = not is_too_large and _changes_without_write(reference, request)
        # The table may also be in a store that we cannot read, for which `_unread_stores` already reports a gap.
        if may_be_alias or request.unread_stores:
            self._not_compared["Written, but not read under that name"].add(table)
        else:
            why = "is too large to compare" if is_too_large else "is no table that chaosctl can read"
            self.gaps.append(f"{request.name} writes to {table}, which {why}. {UNREAD_ADVICE.format(table)}")

    def _add_unexplained_changes(self, reference: ReferenceBehavior, request: KnownRequest) -> None:
        """Add the changes that no write names: as a note if their store has some commit, and otherwise as a gap."""
        commits = [message for message in _committed_calls(request) if message.commits]
        stores_with_commit = {"table" if message.is_sql else "redis" for message in commits}
        written_indirectly = set()
        for change in _changes_without_write(reference, request):
            if change.store in stores_with_commit:
                written_indirectly.add(change.table)
            else:
                self.gaps.append(f"{request.name} changes {change.table} without a commit at which a fault could aim.")
        if written_indirectly:
            tables = ", ".join(sorted(written_indirectly))
            self.notes.append(
                f"Faults at the writes of {request.name} to {tables}: no usual message names them. "
                "A trigger, a procedure or a poll may do that."
            )

    def _add_left_out(self, scope: RequestScope, changes: list[Change]) -> None:
        for change in changes:
            if reason := scope.why_left_out(change):
                self._not_compared[reason.value].add(change.table)
            elif change.is_fleeting:
                self._not_compared["Redis keys that may expire during a trial"].add(change.table)
            elif scope.is_cache(change):
                self._not_compared["Whether a cache is filled"].add(change.table)
            else:
                self._add_times_and_orders(change)

    def _add_times_and_orders(self, change: Change) -> None:
        """List the columns of a change that have a time or an array, because those are compared only in part.

        A time prints as the placeholder TIME, both alone and inside a text. The `traits` of a change are further facts
        about its row, with names such as "old value of paid_at" and "order in tags".
        """
        times = self._not_compared["Differences in times that the clock could explain"]
        orders = self._not_compared["The order within arrays, where it varies or two requests meet"]
        for path, (_old, new) in change.cells.items():
            if TIME in str(new):
                times.add(f"{change.table}.{path}")
        for name, text in change.traits.items():
            if text == TIME:
                times.add(f"{change.table}.{name.removeprefix(Trait.OLD)}")
            if name.startswith(Trait.ORDER):
                orders.add(f"{change.table}.{name.removeprefix(Trait.ORDER)}")

    def _add_what_varies(self, reference: ReferenceBehavior, tested: Sequence[str]) -> None:
        """Add what varies between reference runs of the same requests, because no trial is held to that."""
        ways_to_send = dict.fromkeys((tuple(run.requests), run.race) for run in reference.runs)
        for requests, race in ways_to_send:
            if not set(tested).issuperset(requests):
                continue
            self._add_variation(requests[0], reference.scope(requests).comparison(race))
            stubs: set[str] = set()
            for run in reference.runs_of(requests, race):
                stubs |= reference.doubled_stubs(run)
            self.gaps += [VARYING_CALLS.format(request=requests[0], stub=stub) for stub in sorted(stubs)]

    def _add_variation(self, request: str, comparison: DataComparison) -> None:
        for store, table, _verb in sorted(comparison.varying_counts):
            self._not_compared["Tables whose number of changes varies"].add(table)
            if store in ("call", "mail"):
                self.gaps.append(VARYING_CALLS.format(request=request, stub=table))
        varying_values = self._not_compared["Values that vary without a fault, such as IDs"]
        # These are all columns that the reference runs change.
        for kind, path in comparison.projections:
            _store, table, _verb = kind
            if kind not in comparison.varying_counts and not comparison.is_exact(kind, path):
                varying_values.add(f"{table}.{path}")


def _unread_stores(reference: ReferenceBehavior, requests: Sequence[str]) -> Iterator[str]:
    """Yield a gap for each store that these requests use, that cannot be read, and that the file does not ignore."""
    first_user: dict[tuple[str, str], str] = {}
    for request in requests:
        for store, why in reference.warm_up.request(request).unread_stores.items():
            first_user.setdefault((store, why), request)
    for (store, why), request in first_user.items():
        if not reference.is_ignored(store):
            advice = UNREAD_ADVICE.format(store)
            yield f"{request} uses {store}, which {why}. A lost write there would not show. {advice}"


def _unreliable_effects(reference: ReferenceBehavior, request: KnownRequest) -> Iterator[str]:
    """Yield a gap for each declared effect that is missing or repeated even without a fault.

    Trials are compared with what happens without a fault, so they would take that loss or repetition for right.
    """
    if any(run.lacks_effect for run in reference.runs if request.name in run.requests):
        yield f"Even without a fault, {request.name} did not always get all its effects. `chaosctl run` shows which."
    scope = reference.scope([request.name])
    changes_by_run = [scope.own(run.changes) for run in reference.runs_of([request.name])]
    for name, effect in reference.warm_up.effects.items():
        counts = [len(by_kind(changes)["effect", name, "new"]) for changes in changes_by_run]
        if len(set(counts)) > 1:
            yield (
                f'Without a fault, "{name}" happens {min(counts)} to {max(counts)} times for one {request.name}, so '
                "no trial can tell what is right. Send a request of its own for each way to end."
            )
        # An entry of `operations` must cause each effect once. A request of a scenario may rightly cause several.
        elif request.is_operation and not effect.may_repeat and max(counts, default=0) > 1:
            yield (
                f'Even without a fault, "{name}" happens more than once for one {request.name}. '
                'If that is allowed, give the effect times = "at-least-once".'
            )


def _unseen_jobs(reference: ReferenceBehavior, requests: list[KnownRequest]) -> Iterator[str]:
    """Yield a gap for each request that always changes keys that may be a queue, if nothing else shows its job."""
    for request in requests:
        keys_by_run = [_lasting_queue_keys(reference, run) for run in reference.runs_of([request.name])]
        if not keys_by_run:
            continue
        keys = set.intersection(*keys_by_run)
        if keys and not _has_visible_job_result(reference, request):
            yield UNSEEN_JOB.format(request=request.name, keys=join_names(sorted(keys)))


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
