"""The properties of a trial. Each has one check, which returns an anomaly or None. `symptoms.py` has their words."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from chaosctl.applications.oracle.rules.endings import Case, Ending
from chaosctl.applications.oracle.rules.traits import disturbed_traits, lost_traits
from chaosctl.applications.oracle.wording.differences import cell_text
from chaosctl.applications.records.trials import Answer, Change, Moment
from chaosctl.applications.reference.behavior import is_among, is_like
from chaosctl.applications.reference.comparison import Kind, Mismatch, by_kind, cells_at

RETRY_STATUSES = ("408", "409", "423", "425", "429")
"""These ask the client to try again: timeout, conflict, locked, too early, too many requests."""

_WITH_WORK = (Ending.USUAL, Ending.TWICE, Ending.SERIAL, Ending.ONE_UNDONE)

Name = Literal[
    "no timeout",
    "in doubt",
    "stuck",
    "stuck before",
    "others harmed",
    "others changed",
    "no reference runs",
    "too much",
    "too little",
    "unfinished",
    "not undone",
    "doubtful abort",
    "doubtful rows",
    "unusual count",
    "unusual trait",
    "claims work",
    "denies work",
    "same value",
    "later wrong",
    "deadlock",
    "refused",
    "both won",
    "both won alike",
    "same answer",
    "unusual answer",
    "scenario fails",
]


class Anomaly(NamedTuple):
    """What a check has found."""

    name: Name
    subjects: Sequence[str] = ()
    """What is wrong, unless `rows` name it."""
    facts: Mapping[str, object] = {}
    rows: Mismatch = Mismatch([], [])
    usual: Sequence[Change] = ()
    ending: Ending = Ending.USUAL
    """The ending with which the rows were compared, and whose changes are `usual`."""


Check = Callable[[Case], Anomaly | None]


def find_anomalies(case: Case) -> Iterator[Anomaly]:
    """Yield at most one of each group of checks. A later check of a group would only show the same damage again."""
    trial = case.trial
    groups: list[list[Check]] = [[gives_up_on_stubs, recovers]]
    if trial.in_doubt:  # Its data is undecided, and its locks may stop any request.
        groups = [[ends_its_branches]]
    elif trial.answers and not (
        trial.not_injected_reason or trial.fault.get("burst")
    ):  # A burst tests only the recovery.
        own_work: list[Check] = [ends_like_a_reference_run]
        if trial.race and len(trial.answers) == 2:
            own_work += [generated_values_unique, hides_deadlocks, refuses_no_valid_request, has_one_winner]
            own_work += [keeps_answers_apart, answers_like_an_order]
        own_work += [does_what_it_claims, undoes_what_it_refuses, has_usual_traits]
        groups += [[no_collateral_writes], own_work, [leaves_no_doubt], [has_usual_counts]]
    groups += [[serves_later_requests], [passes_scenario]]
    for group in groups:
        if anomaly := next(filter(None, (check(case) for check in group)), None):
            yield anomaly


# The application goes on.


def gives_up_on_stubs(case: Case) -> Anomaly | None:
    """No program waits for ever for the answer of a stub."""
    if not case.trial.hold.hung_s:
        return None
    program, stub = (str(case.trial.fault.get("when", {}).get(end, "a service")) for end in ("to", "from"))
    return Anomaly("no timeout", [stub], {"program": program, "seconds": case.trial.hold.hung_s})


def ends_its_branches(case: Case) -> Anomaly | None:
    """Each prepared branch of a two-phase commit is committed or rolled back."""
    left = case.trial.in_doubt
    return Anomaly("in doubt", left.servers, {"seconds": left.waited_s}) if left else None


def recovers(case: Case) -> Anomaly | None:
    """After the fault, new requests are served."""
    if case.trial.outage is None:
        return None
    return Anomaly("stuck before" if case.trial.not_injected_reason else "stuck")


def serves_later_requests(case: Case) -> Anomaly | None:
    """After the fault, new requests do what they did before it."""
    later = case.trial.later_run
    if later is None or (model := case.model(later.requests, later.race)) is None:
        return None
    usual = case.scope.own(model.changes)
    fit = case.fit(Ending.USUAL, case.scope.own(later.changes) + case.scope.of_others(later.changes), usual)
    rows = fit.wrong if fit.wrong.changes else fit.doubtful
    return Anomaly("later wrong", rows=rows, usual=usual) if rows.changes else None


def passes_scenario(case: Case) -> Anomaly | None:
    """The user's own assertions hold."""
    return None if case.trial.scenario.failure_output is None else Anomaly("scenario fails")


# Other requests.


def no_collateral_writes(case: Case) -> Anomaly | None:
    """Rows of earlier requests change only as they do without a fault."""
    rows = case.scope.of_others(case.trial.changes)
    if not all(_may_be_upkeep(row, case) for row in rows):
        return Anomaly("others harmed", rows=Mismatch(rows, []))
    return Anomaly("others changed", rows=Mismatch(rows, [])) if rows else None


def _may_be_upkeep(row: Change, case: Case) -> bool:
    """A timer may be due where a program polls, and a program that starts may bring old rows up to date."""
    warm_up = case.reference.warm_up
    is_crash = case.trial.fault.get("kind") == "crash"
    if is_crash and row.verb == "changed" and warm_up.role_of(str(case.trial.fault.get("target"))) != "server":
        return True
    return row.expires or (is_among(row.table, warm_up.polled) and not (is_crash and row.verb == "gone"))


# The request's own work.


def ends_like_a_reference_run(case: Case) -> Anomaly | None:
    """The changes are those of one ending."""
    if not case.fits:
        return Anomaly("no reference runs")
    ending, usual, wrong, _doubtful, _remarks, abort = case.fits[0]
    if not wrong.changes:
        return None
    surplus = by_kind(wrong.surplus)
    is_more = all(_is_more(surplus[kind], missing, case) for kind, missing in by_kind(wrong.missing).items())
    for row in wrong.surplus if is_more or abort else ():
        for path in case.unfinished(row):
            state = f"{row.table}.{path} stays {cell_text(row, path)}"
            return Anomaly(
                "unfinished", facts={"state": state, "table": row.table}, rows=wrong, usual=usual, ending=ending
            )
    if abort:
        return Anomaly("not undone", facts={"left": abort.name}, rows=wrong, usual=usual, ending=ending)
    return Anomaly("too much" if is_more else "too little", rows=wrong, usual=usual, ending=ending)


def _is_more(surplus: list[Change], missing: list[Change], case: Case) -> bool:
    """Return whether rows have moved in their usual direction, but further. Unfinished jobs are late, however many."""
    if len(surplus) != len(missing):
        return len(surplus) > len(missing) and not is_among(missing[0].table, case.reference.warm_up.polled)
    for path in {
        path for pair in zip(surplus, missing, strict=True) for path in case.comparison.different_paths(*pair)
    }:
        found, usual = ([change.step_at(path) for change in side] for side in (surplus, missing))
        if sum(map(abs, found)) <= sum(map(abs, usual)) or sum(found) * sum(usual) < 0:
            return False
    return True


def does_what_it_claims(case: Case) -> Anomaly | None:
    """A request that has changed nothing gets neither another status of success, nor the answer for "done already"."""
    if case.trial.race or case.found or not case.fits or case.fits[0].ending is not Ending.NOTHING:
        return None
    name, last = case.request.name, case.trial.answers[-1]
    # With the status of the first, as in GraphQL, that answer looks like any other error.
    seconds = [each.answers[1] for each in case.reference.runs_of([name, name], "twice")]
    is_done = len(case.trial.answers) > 1 and last.status != case.request.status and is_like(last, seconds)
    return Anomaly("claims work", ["answers"]) if case.ends_with_other_success or is_done else None


def undoes_what_it_refuses(case: Case) -> Anomaly | None:
    """A refusal that no reference run explains tells the client that nothing has happened."""
    if (
        not (case.fits and case.found)
        or case.fits[0].ending not in _WITH_WORK
        or (case.trial.race and case.fits[0].abort)
    ):
        return None
    answers = case.trial.answers
    if case.trial.race:
        serial = case.serial_answers(0) + case.serial_answers(1)
        is_refused = any(each.is_refusal for each in answers) and not any(each.is_refusal for each in serial)
    else:
        is_refused = all(each.is_refusal for each in answers) and all(case.has_failed)
    return Anomaly("denies work", ["answers"]) if is_refused else None


def leaves_no_doubt(case: Case) -> Anomaly | None:
    """No change is one that only the user can judge."""
    if not case.fits or not case.fits[0].doubtful.changes:
        return None
    fit = case.fits[0]
    if fit.abort is None:
        return Anomaly("doubtful rows", rows=fit.doubtful, usual=fit.usual, ending=fit.ending)
    if fit.wrong.changes:  # No answer could make this ending right.
        return None
    return Anomaly(
        "doubtful abort", facts={"remains": fit.abort.name}, rows=fit.doubtful, usual=fit.usual, ending=fit.ending
    )


def has_usual_counts(case: Case) -> Anomaly | None:
    """Where the number of new rows varies, it stays within that of the reference runs."""
    found = by_kind(case.found)
    for kind, counts in sorted(case.comparison.unsteady.items()) if case.fits else ():
        count, fewest = len(found[kind]), 0 if all(case.has_failed) else min(counts)
        if kind[0] != "redis" and kind[2] == "new" and not fewest <= count <= max(counts):
            nearest = case.comparison.rows(kind)[counts.index(fewest if count < fewest else max(counts))]
            facts = {"count": count, "fewest": min(counts), "most": max(counts)}
            return Anomaly("unusual count", facts=facts, rows=Mismatch(found[kind], nearest))
    return None


def has_usual_traits(case: Case) -> Anomaly | None:
    """The usual changes hit the usual rows, and keep the order in arrays and the times in texts."""
    for words, rows in [*lost_traits(case), *disturbed_traits(case)] if case.fits else ():
        return Anomaly("unusual trait", facts={"trait": words}, rows=rows, usual=rows.missing)
    return None


# Races.


def generated_values_unique(case: Case) -> Anomaly | None:
    """A value that is new for each request, such as the number of an invoice, is so in a race too."""
    if not case.fits or case.fits[0].ending is not Ending.SERIAL:
        return None
    found, usual = by_kind(case.found), by_kind(case.fits[0].usual)
    for kind, path in sorted(case.comparison.views):
        is_comparable = len(cells_at(path, found[kind])) == len(cells_at(path, usual[kind]))
        if is_comparable and _repeats(path, found[kind]) > _repeats(path, usual[kind]) and _is_unique(kind, path, case):
            rows = Mismatch(found[kind], usual[kind])
            return Anomaly("same value", facts={"path": path}, rows=rows, ending=Ending.SERIAL)
    return None


def _values(path: str, rows: Iterable[Change]) -> list[object]:
    return [new for _old, new in cells_at(path, rows) if new is not None and not isinstance(new, Moment)]


def _repeats(path: str, rows: list[Change]) -> int:
    values = _values(path, rows)
    return len(values) - len(set(values))


def _is_unique(kind: Kind, path: str, case: Case) -> bool:
    """Return whether a value varies, and no two reference runs have the same."""
    values = [value for rows in case.comparison.rows(kind) for value in set(_values(path, rows))]
    return not case.comparison.is_whole(kind, path) and len(set(values)) == len(values)


def hides_deadlocks(case: Case) -> Anomaly | None:
    """A deadlock is retried, or refused like any other conflict."""
    answers = zip(case.trial.answers, case.has_failed, strict=True)
    is_shown = any(has_failed and not answer.is_refusal for answer, has_failed in answers)
    return Anomaly("deadlock") if case.trial.observation.has_deadlock and is_shown else None


def refuses_no_valid_request(case: Case) -> Anomaly | None:
    """Some order refuses each request that the race has refused for good."""
    answers = case.trial.answers
    refused = [n for n, answer in enumerate(answers) if answer.is_refusal and answer.status.isdigit()]
    refused = [n for n in refused if answers[n].status not in RETRY_STATUSES and not case.has_lost_lock(n)]
    if not refused or not all(case.orders):
        return None
    for serial in zip(case.serial_answers(0), case.serial_answers(1), strict=True):
        if all(serial[n].is_refusal or serial[n].is_error for n in refused):
            return None
    return Anomaly("refused", ["answers"])


def has_one_winner(case: Case) -> Anomaly | None:
    """Two requests do not both succeed if each order turns the second one down."""
    answers = case.trial.answers
    if not all(case.orders) or any(answer.is_refusal for answer in answers):
        return None
    firsts = [[reference_run.answers[0] for reference_run in reference_runs] for reference_runs in case.orders]
    seconds = [reference_runs[0].answers[1] for reference_runs in case.orders]
    if not all(map(is_like, answers, firsts)) or not all(map(_is_turned_down, seconds, firsts[::-1])):
        return None
    is_alike = case.trial.race == "twice" and answers[0].digest == answers[1].digest
    return Anomaly("both won alike" if is_alike else "both won", ["answers"], {"status": seconds[0].status})


def _is_turned_down(second: Answer, if_first: Sequence[Answer]) -> bool:
    """Return whether the later request of a reference run was refused: by its status, or by its shape with the same status."""
    return second.is_refusal or (second.status == if_first[0].status and not is_like(second, if_first))


def keeps_answers_apart(case: Case) -> Anomaly | None:
    """If no two users ever get the same answer, neither do those of a race."""
    first, second = case.trial.answers
    if case.trial.race != "two-users" or first != second or any(case.has_failed) or not case.orders[0]:
        return None
    reference_runs = case.orders[0] + case.reference.runs_of(case.trial.requests[:1])
    answers = [answer for reference_run in reference_runs for answer in reference_run.answers]
    digests = {answer.digest for answer in answers if (answer.status, answer.shape) == (first.status, first.shape)}
    return Anomaly("same answer", ["answers"]) if len(digests) == len(answers) else None


def answers_like_an_order(case: Case) -> Anomaly | None:
    """An answer whose status shows no error is one that some order gives. It may be a refusal with status 200."""
    is_done = bool(case.fits) and case.fits[0].ending in (Ending.ONCE, Ending.SERIAL)
    for position, answer in enumerate(case.trial.answers if all(case.orders) else ()):
        if answer.status == "202" and is_done:  # It has promised the work, and no more.
            continue
        if case.has_failed[position] and not (answer.is_error or answer.is_refusal or case.has_lost_lock(position)):
            return Anomaly("unusual answer", ["answers"])
    return None
