"""What must hold after every trial? Each invariant is a function, which returns a `BrokenInvariant` if it is violated.

A trial sends a request under a fault, or two requests in a race. Its changes to the data are compared with those of the
reference runs, which sent the same requests undisturbed. These terms come from `endings.py`:

- An *ending* is a list of changes that would be correct. For a payment, one ending is "the total rises by 1". If the
  client got an error, "nothing changes" is a second ending.
- `analysis.closest` says how the trial differs from the ending that fits it best. Its *surplus* rows are the changes
  that only the trial has, and its *missing* rows are the changes that only the ending has. If the total rose by 2,
  "+2" is surplus and "+1" is missing.
- An *abort* is an attempt at a request that the application gave up midway. The application must undo that work.
- A request *has failed* if its answer is unlike its answers in the reference runs, even if the status is 200.

Above each invariant stand the sentences that a report prints for it, so a search for the words of a finding ends at the
rule that decided it. Most findings come from `changes_match_an_ending`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from chaosctl.applications.oracle.rules.anomalies import AnomalyType, BrokenInvariant
from chaosctl.applications.oracle.rules.endings import HELD, OTHER, Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.oracle.rules.traits import lost_traits, unexpected_traits
from chaosctl.applications.records.trials import Answer, Change, Moment, Trial
from chaosctl.applications.reference.behavior import is_among, is_like
from chaosctl.applications.reference.comparison import DataComparison, Kind, Mismatch, by_kind, cells_at
from chaosctl.services.requests.scenario_output import failed_assertion

LATE_ADVICE = "Shorten the application's timers, or set expect.deadline."

RETRY_STATUSES = ("408", "409", "423", "425", "429")
"""These ask the client to try again: timeout, conflict, locked, too early, too many requests."""

Invariant = Callable[[TrialAnalysis], BrokenInvariant | None]

InvariantGroup = list[Invariant]
"""Invariants that would show the same damage in different words, so only the first violation among them is reported."""


def find_anomalies(groups: list[InvariantGroup], analysis: TrialAnalysis) -> Iterator[BrokenInvariant]:
    """Yield the first violation in each group of invariants."""
    for group in groups:
        for invariant in group:
            if anomaly := invariant(analysis):
                yield anomaly
                break


def invariants_by_topic(trial: Trial) -> Iterator[list[InvariantGroup]]:
    """Yield the groups of invariants that apply to a trial, one topic at a time.

    A *topic* is a list of groups that look at the same rows. If only the user can say whether a difference matters,
    `judge.py` sets the differing data aside, and checks the whole topic again. Most topics have a single group.
    """
    if trial.in_doubt:
        # A two-phase commit is still open. So the data is undecided, and the transaction's locks may block any request.
        yield [_group(no_transaction_in_doubt)]
    else:
        yield [_group(calls_time_out, application_recovers)]
        if tests_data(trial):
            yield [_group(no_collateral_writes)]
            yield [_group_for_own_work(trial), _group(no_doubtful_abort), _group(repeat_is_whole)]
            yield [_group(row_counts_within_range)]
    yield [_group(later_requests_unaffected)]
    yield [_group(scenario_passes)]


def _group(*invariants: Invariant) -> InvariantGroup:
    return list(invariants)


def _group_for_own_work(trial: Trial) -> InvariantGroup:
    invariants: InvariantGroup = [changes_match_an_ending]
    if trial.race and len(trial.answers) == 2:
        invariants += [
            generated_values_unique,
            no_deadlock_reaches_client,
            no_valid_request_refused,
            at_most_one_winner,
            answers_unique,
            answers_serializable,
        ]
    return [*invariants, success_implies_work, refusal_implies_no_work, traits_match]


def tests_data(trial: Trial) -> bool:
    """Return whether the changes of a trial are judged. A burst of resets tests only the recovery."""
    return bool(trial.answers) and not trial.not_injected_reason and not trial.fault.is_burst


# The request's own work. `harm.py` puts a sentence such as "Acknowledged work is lost" before the first four titles.

TOO_MUCH = AnomalyType("doubled", "{sent}: {difference}")
TOO_LITTLE = AnomalyType("lost", "{sent}: {difference}")
UNFINISHED = AnomalyType("unfinished", "{sent}: {table}.{path} stays {cell_value}. {difference}")
NOT_UNDONE = AnomalyType("not undone", "{sent}: {gave_up}, but {difference}")
NO_REFERENCE = AnomalyType("lost", "{sent}: it has no reference runs.")
OF_OWN_WORK = (TOO_MUCH, TOO_LITTLE, UNFINISHED, NOT_UNDONE)


def changes_match_an_ending(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """Atomicity and serializability: the trial has made exactly the changes of one ending.

    Some differences are harmless, so only the rows in `closest.wrong` count. They are the differences that no rule in
    `tolerances.py` explains. After an abort, `leftovers.py` decides which of the rows left behind are wrong.
    """
    closest = analysis.closest
    if closest is None:
        return BrokenInvariant(NO_REFERENCE, doubt="They are lost.")
    return difference_from(closest, analysis) if closest.wrong.changes else None


def difference_from(closest: EndingDiff, analysis: TrialAnalysis) -> BrokenInvariant:
    """Return the anomaly that best describes how a trial differs from its closest ending.

    The most specific description comes first: a row is stuck in a status such as "trying", or an abort has left work
    behind. Otherwise the trial has simply done too much or too little.
    """
    is_too_much = _is_too_much(closest.wrong, analysis)
    if is_too_much or closest.abort:
        for row in closest.wrong.surplus:
            if paths := analysis.unfinished_paths(row):  # Decided by `Statuses.unfinished_paths`.
                facts = {"table": row.table, "path": paths[0]}
                return _wrong_rows(UNFINISHED, closest)._replace(facts=facts, cell=(row, paths[0]))
    if closest.abort:
        leftovers = closest.abort.description
        return _wrong_rows(NOT_UNDONE, closest)._replace(details=[f"It left {leftovers}."] if leftovers else [])
    return _wrong_rows(TOO_MUCH if is_too_much else TOO_LITTLE, closest)


def _wrong_rows(anomaly_type: AnomalyType, diff: EndingDiff) -> BrokenInvariant:
    return BrokenInvariant(anomaly_type, rows=diff.wrong, ending=diff.ending, expected=diff.expected)


def _is_too_much(wrong: Mismatch, analysis: TrialAnalysis) -> bool:
    """Return whether the trial has done too much work, as opposed to too little.

    A missing change does not always mean lost work. If a total rose by 2 instead of 1, the change "+1" is missing only
    because the larger change "+2" took its place. So the trial has done too much if surplus changes outweigh the
    missing changes of each kind. A *kind* is a table with a verb, such as the new rows of `orders`.
    """
    surplus_by_kind = by_kind(wrong.surplus)
    for kind, missing in by_kind(wrong.missing).items():
        surplus = surplus_by_kind[kind]
        table = missing[0].table
        if len(surplus) == len(missing):
            has_larger_numbers = _have_moved_further(surplus, missing, analysis.comparison)
            # A list in Redis is one row, however many entries it gains. An effect that counts them shows the excess.
            has_extra_entries = is_among(table, _sources_of_effects(wrong.surplus, analysis))
            is_outweighed = has_larger_numbers or has_extra_entries
        elif is_among(table, analysis.warm_up.polled):
            is_outweighed = False  # A table that the application polls may be a queue, whose extra rows are late work.
        else:
            is_outweighed = len(surplus) > len(missing)
        if not is_outweighed:
            return False
    return True


def _sources_of_effects(rows: list[Change], analysis: TrialAnalysis) -> list[str]:
    """Return the tables and keys that are read by the effects among `rows`.

    An *effect* is a query that the user has declared, and that lists what was written. Its results appear as rows of
    the store "effect", with the name of the effect as their table.
    """
    names = {row.table for row in rows if row.store == "effect"}
    tables: list[str] = []
    for name, effect in analysis.warm_up.effects.items():
        if name in names:
            tables += effect.tables
    return tables


def _have_moved_further(actual_rows: list[Change], expected_rows: list[Change], comparison: DataComparison) -> bool:
    """Return whether all that differs is numbers that moved too far in the expected direction, such as +2 for +1."""
    paths = set()
    for actual, expected in zip(actual_rows, expected_rows, strict=True):
        paths.update(comparison.different_paths(actual, expected))
    for path in paths:
        actual_steps = [row.step_at(path) for row in actual_rows]
        expected_steps = [row.step_at(path) for row in expected_rows]
        is_further = sum(map(abs, actual_steps)) > sum(map(abs, expected_steps))
        is_opposite = sum(actual_steps) * sum(expected_steps) < 0
        if is_opposite or not is_further:
            return False
    return True


DOUBTFUL_ABORT = AnomalyType("undone", "{sent}: {gave_up}, and left {leftovers}.", "Is that a right way to give up?")


def no_doubtful_abort(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """An abort leaves no doubtful rows behind.

    A row is *doubtful* if `find_abort` cannot tell whether it compensates for the aborted work, so the user is asked.
    """
    closest = analysis.closest
    if closest is None or closest.abort is None or not closest.doubtful.changes:
        return None
    if closest.wrong.changes:
        return None  # No answer of the user could make this abort right.
    facts = {"leftovers": closest.abort.description}
    return BrokenInvariant(
        DOUBTFUL_ABORT, facts=facts, rows=closest.doubtful, ending=closest.ending, expected=closest.expected
    )


REPEATS_PART = AnomalyType("repeats a part", "{sent}: the repeat added no row, but {difference}", is_weak=True)


def repeat_is_whole(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """A successful retry repeats either all of the request's work or none of it.

    For example, a payment adds a receipt and raises a total. A flawed retry sees that the receipt exists and skips it,
    but raises the total again. The reference run that sends the request twice has the same flaw, so the trial matches
    that ending. The flaw shows only in a comparison with the request sent once.
    """
    closest = analysis.closest
    ends_as_if_sent_twice = closest is not None and closest.ending is Ending.TWICE and closest.is_match
    if not ends_as_if_sent_twice or analysis.has_failed[-1]:
        return None
    diffs_from_once = [diff for diff in analysis.diffs if diff.ending is Ending.NO_FAULT]
    for once in diffs_from_once:
        usually_adds_rows = any(row.verb == "new" for row in once.expected)
        differs_only_in_updates = {row.verb for row in once.wrong.changes} == {"changed"}
        if usually_adds_rows and differs_only_in_updates:
            return _wrong_rows(REPEATS_PART, once)
    return None


CLAIMS_WORK = AnomalyType(
    "claims work",
    "{sent}: it got {statuses}, and changed nothing that is known to matter.",
    "Does the last answer tell the client that the request failed?",
)


def success_implies_work(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """If a request has changed nothing, its last answer must not suggest that the work is done.

    A request that has failed is allowed to change nothing. But a client may take two such failures for a success:

    - a status of success that differs from the usual one, such as 200 instead of 201;
    - after a retry, the answer "done already", which the reference runs got when they sent the request a second time.
    """
    closest, request = analysis.closest, analysis.request
    has_done_nothing = closest is not None and closest.ending is Ending.NOTHING and not analysis.actual
    if analysis.trial.race or not has_done_nothing:
        return None
    last = analysis.trial.answers[-1]
    answers_to_repeat = [run.answers[1] for run in analysis.reference.runs_of([request.name, request.name], "twice")]
    # "Done already" can be recognized only if it has a status of its own. In GraphQL, it looks like any other error.
    has_own_status = last.status != request.status
    says_done_already = analysis.trial.is_retried and has_own_status and is_like(last, answers_to_repeat)
    if says_done_already or analysis.ends_with_other_success:
        return BrokenInvariant(CLAIMS_WORK, ["answers"])
    return None


DENIES_WORK = AnomalyType(
    "denies work", "{sent}: it got {statuses}, but all its work is done.", "May a refused request take effect?"
)


def refusal_implies_no_work(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """A request that is unexpectedly refused must not take effect, because its client will assume that it did not."""
    trial, closest = analysis.trial, analysis.closest
    if closest is None or not analysis.actual:
        return None
    is_work_done = closest.ending in (Ending.NO_FAULT, Ending.TWICE, Ending.SERIAL, Ending.ONE_UNDONE)
    has_loser_aborted = trial.race and closest.abort
    if has_loser_aborted or not is_work_done:
        return None

    refusals = [answer.is_refusal for answer in trial.answers]
    if trial.race:
        serial_answers = analysis.serial_answers(HELD) + analysis.serial_answers(OTHER)
        is_refused = any(refusals) and not any(answer.is_refusal for answer in serial_answers)
    else:
        is_refused = all(refusals) and all(analysis.has_failed)
    return BrokenInvariant(DENIES_WORK, ["answers"]) if is_refused else None


COUNT_OUT_OF_RANGE = AnomalyType(
    "varies more", "{sent}: {subjects} gained {count}. Without a fault, it gains {fewest} to {most}.", is_weak=True
)


def row_counts_within_range(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """Where the number of new rows varies without a fault, it stays within the range of the reference runs."""
    if analysis.closest is None:
        return None
    actual = by_kind(analysis.actual)
    for kind, counts in sorted(analysis.comparison.varying_counts.items()):
        store, table, verb = kind
        if store == "redis" or verb != "new":
            continue
        count = len(actual[kind])
        fewest, most = min(counts), max(counts)
        if count > most:
            nearest_count = most
        elif count < fewest and not all(analysis.has_failed):
            nearest_count = fewest
        else:
            continue
        nearest_rows = analysis.comparison.rows_by_run(kind)[counts.index(nearest_count)]
        facts = {"count": count, "fewest": fewest, "most": most}
        return BrokenInvariant(COUNT_OUT_OF_RANGE, facts=facts, rows=Mismatch(actual[kind], nearest_rows), name=table)
    return None


OTHER_TRAIT = AnomalyType("other trait", "{sent}: among the rows with {trait}, {difference}", is_weak=True)


def traits_match(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """The changes have the same traits as in the reference runs.

    A *trait* is a detail that the comparison with an ending leaves out: which row was hit, the order in an array, or
    the times in a text (`traits.py`).
    """
    if analysis.closest is None:
        return None
    mismatches = [*lost_traits(analysis), *unexpected_traits(analysis)]
    if not mismatches:
        return None
    first = mismatches[0]
    facts = {"trait": first.description}
    return BrokenInvariant(OTHER_TRAIT, facts=facts, rows=first.rows, expected=first.rows.missing, name=first.column)


# Races. chaosctl holds one request midway (`held`), and sends the `other` request meanwhile. A *serial order* is a
# reference run that sends the same two requests one after the other.

SAME_VALUE = AnomalyType("race", "{sent}: both got the same value. {difference}")


def generated_values_unique(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """If each request gets a unique value, such as the number of an invoice, the values stay unique in a race."""
    closest = analysis.closest
    if closest is None or closest.ending is not Ending.SERIAL:
        return None
    actual_by_kind, expected_by_kind = by_kind(analysis.actual), by_kind(closest.expected)
    for kind, path in sorted(analysis.comparison.projections):
        actual, expected = actual_by_kind[kind], expected_by_kind[kind]
        if len(cells_at(path, actual)) != len(cells_at(path, expected)):
            continue
        has_more_repeats = _count_repeats(path, actual) > _count_repeats(path, expected)
        if has_more_repeats and _is_generated(kind, path, analysis.comparison):
            return BrokenInvariant(SAME_VALUE, column=path, rows=Mismatch(actual, expected), ending=Ending.SERIAL)
    return None


def _is_generated(kind: Kind, path: str, comparison: DataComparison) -> bool:
    """Return whether a value varies, and no two reference runs have the same value."""
    values: list[object] = []
    for rows in comparison.rows_by_run(kind):
        values += set(_values_without_times(path, rows))
    return not comparison.is_exact(kind, path) and len(set(values)) == len(values)


def _count_repeats(path: str, rows: list[Change]) -> int:
    values = _values_without_times(path, rows)
    return len(values) - len(set(values))


def _values_without_times(path: str, rows: Iterable[Change]) -> list[object]:
    return [new for _old, new in cells_at(path, rows) if not isinstance(new, Moment | None)]


DEADLOCK = AnomalyType("deadlock", "{sent}: the database found a deadlock, and a client got the error.")


def no_deadlock_reaches_client(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """After a deadlock, the application retries, or refuses the request as in any other conflict."""
    if not analysis.trial.observation.has_deadlock:
        return None
    for answer, has_failed in zip(analysis.trial.answers, analysis.has_failed, strict=True):
        if has_failed and not answer.is_refusal:
            return BrokenInvariant(DEADLOCK)
    return None


WRONGLY_REFUSED = AnomalyType("refused", "{sent}: the answers were {statuses}. One after the other, they are {serial}.")


def no_valid_request_refused(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """If a race refuses a request for good, as with status 400, some serial order refuses it too."""
    refused = []
    for position, answer in enumerate(analysis.trial.answers):
        is_final = answer.status.isdigit() and answer.status not in RETRY_STATUSES
        if answer.is_refusal and is_final and not analysis.has_lost_lock(position):
            refused.append(position)
    if not refused or not analysis.knows_both_orders:
        return None
    for answers in analysis.serial_outcomes:
        if all(answers[position].is_refusal or answers[position].is_error for position in refused):
            return None
    return BrokenInvariant(
        WRONGLY_REFUSED,
        ["answers"],
        facts={"serial": " and ".join(answer.status for answer in analysis.runs_held_first[0].answers)},
        details=["A client does not repeat a request after that status. It would after 409."],
    )


BOTH_WON = AnomalyType("race", "{sent}: both succeeded. One after the other, one is refused ({status}).")
BOTH_WON_ALIKE = AnomalyType(
    "succeeds twice", BOTH_WON.title, "The data is right. Is a second success harmless, as for a logout?"
)


def at_most_one_winner(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """Two requests do not both succeed if each serial order turns the second one down."""
    held, other = analysis.trial.answers
    if held.is_refusal or other.is_refusal or not analysis.knows_both_orders:
        return None
    held_if_first = [run.answers[0] for run in analysis.runs_held_first]
    other_if_first = [run.answers[0] for run in analysis.runs_other_first]
    _, other_if_second = analysis.runs_held_first[0].answers
    _, held_if_second = analysis.runs_other_first[0].answers

    have_both_won = is_like(held, held_if_first) and is_like(other, other_if_first)
    must_one_lose = _is_turned_down(held_if_second, held_if_first) and _is_turned_down(other_if_second, other_if_first)
    if not (have_both_won and must_one_lose):
        return None
    is_same_answer = analysis.trial.race == "twice" and held.digest == other.digest
    anomaly_type = BOTH_WON_ALIKE if is_same_answer else BOTH_WON
    return BrokenInvariant(anomaly_type, ["answers"], facts={"status": other_if_second.status})


def _is_turned_down(if_second: Answer, if_first: Sequence[Answer]) -> bool:
    """Return whether a request is refused if it comes second: by its status, or by another body with status 200."""
    has_other_body = if_second.status == if_first[0].status and not is_like(if_second, if_first)
    return if_second.is_refusal or has_other_body


SAME_ANSWER = AnomalyType(
    "same answer",
    "{sent}: both got the same answer. Without a race, each gets its own.",
    "May two users get the same answer?",
)


def answers_unique(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """If all users get different answers in the reference runs, the two users of a race get different answers too."""
    if analysis.trial.race != "two-users" or not analysis.runs_held_first:
        return None
    held, other = analysis.trial.answers
    if held != other or any(analysis.has_failed):
        return None
    runs = analysis.runs_held_first + analysis.reference.runs_of([analysis.request.name])
    answers = [answer for run in runs for answer in run.answers]
    digests = {answer.digest for answer in answers if (answer.status, answer.shape) == (held.status, held.shape)}
    are_always_different = len(digests) == len(answers)
    return BrokenInvariant(SAME_ANSWER, ["answers"]) if are_always_different else None


OTHER_ANSWER = AnomalyType(
    "other answer",
    "{sent}: the answers were {statuses}, and one has a status or fields that no order gives.",
    "The data is right. Can a client go on after that answer?",
)


def answers_serializable(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """Each answer with a status of success is an answer that the request also gets in some serial order.

    An unfamiliar answer may be a refusal in disguise, such as status 200 with an error in the body.
    """
    if not analysis.knows_both_orders:
        return None
    with_all_work = [diff for diff in analysis.diffs if diff.ending in (Ending.ONCE, Ending.SERIAL)]
    is_work_done = any(diff.is_match or diff is analysis.closest for diff in with_all_work)
    for position, answer in enumerate(analysis.trial.answers):
        if answer.status == "202" and is_work_done:  # "Accepted" promises the work, and no more.
            continue
        has_success_status = not (answer.is_error or answer.is_refusal)
        is_unfamiliar = analysis.has_failed[position]
        if has_success_status and is_unfamiliar and not analysis.has_lost_lock(position):
            return BrokenInvariant(OTHER_ANSWER, ["answers"])
    return None


# Other requests.

OTHERS_HARMED = AnomalyType("harms others", "{sent}: the data of earlier requests changed. There, {difference}")
OTHERS_CHANGED = AnomalyType("touches others", OTHERS_HARMED.title, is_weak=True)


def no_collateral_writes(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """Rows of earlier requests change only as without a fault. `RequestScope.of_others` finds the exceptions."""
    rows = analysis.scope.of_others(analysis.trial.changes)
    if not rows:
        return None
    may_be_harmless = all(_may_be_maintenance(row, analysis) for row in rows)
    return BrokenInvariant(OTHERS_CHANGED if may_be_harmless else OTHERS_HARMED, rows=Mismatch(rows, []))


def _may_be_maintenance(row: Change, analysis: TrialAnalysis) -> bool:
    """Return whether an expiry, a timer or the start of a program may have made this change on purpose."""
    if row.expires:
        return True
    fault = analysis.trial.fault
    if fault.is_crash:
        if row.verb == "gone":
            return False  # Rows that vanish with a crash were not durable.
        has_program_restarted = analysis.warm_up.role_of(fault.failed_service) != "server"
        if row.verb == "changed" and has_program_restarted:
            return True
    return is_among(row.table, analysis.warm_up.polled)


LATER_WRONG = AnomalyType("stays wrong", "After a fault in {request}, later requests differ: {difference}")


def later_requests_unaffected(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """After the fault, new requests do what they did before it."""
    diff = analysis.later_diff
    if diff is None or diff.is_match:
        return None
    return BrokenInvariant(LATER_WRONG, rows=diff.wrong, expected=diff.expected)


# Liveness, and the user's own assertions. The runner measures these, in the module that each docstring names.

NO_TIMEOUT = AnomalyType(
    "hangs", "{request}: {program} still waited for {subjects} after {seconds:.0f} s. It needs a timeout."
)


def calls_time_out(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """No program waits for ever for the answer of a stub (`execution/holds.py`)."""
    trial = analysis.trial
    if not trial.hold.hung_s:
        return None
    stub, program = (name or "a service" for name in trial.fault.link)
    return BrokenInvariant(NO_TIMEOUT, [stub], facts={"program": program, "seconds": trial.hold.hung_s})


IN_DOUBT = AnomalyType(
    "in doubt", "{request} left a transaction in doubt: it was still prepared on {subjects} after {seconds:.0f} s."
)


def no_transaction_in_doubt(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """Each prepared branch of a two-phase commit is committed or rolled back (`execution/branches.py`)."""
    in_doubt = analysis.trial.in_doubt
    if in_doubt is None:
        return None
    details = [
        "A prepared branch keeps its locks until a program commits it or rolls it back. chaosctl rolled it back.",
        "If the application's recovery takes longer, shorten its timers, or raise expect.deadline.",
    ]
    doubt = "" if in_doubt.is_proven else "chaosctl waited only briefly, because no recovery came in an earlier trial."
    return BrokenInvariant(
        IN_DOUBT, in_doubt.servers, facts={"seconds": in_doubt.waited_s}, details=details, doubt=doubt
    )


STUCK = AnomalyType("stuck", "After a fault in {request}, the application {outage}.")
WORK_STUCK = AnomalyType("stuck", "{sent}: {difference} That work was stuck until a restart of the programs.")
STUCK_BEFORE = AnomalyType("stuck", "The application {outage}, after an earlier trial.")


def application_recovers(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """After the fault, the application serves new requests (`execution/probes.py` and `late_work.py`)."""
    outage = analysis.trial.outage
    if outage is None:
        return None
    facts = {"outage": "was stuck until restarted" if outage.did_restart_help else "did not recover"}
    if analysis.trial.not_injected_reason:
        return BrokenInvariant(STUCK_BEFORE, facts=facts, details=[outage.what], doubt="No probe showed which one.")
    doubt = "" if outage.is_proven else f"It may have sold out, or its work may be late. {LATE_ADVICE}"
    if outage.changes is not None:
        observation = replace(analysis.trial.observation, changes=outage.changes)
        before = TrialAnalysis(replace(analysis.trial, observation=observation), analysis.reference).closest
        if before and not before.is_match:
            details = [outage.what, "Either a worker had stopped working, or only its start takes up abandoned work."]
            return _wrong_rows(WORK_STUCK, before)._replace(rows=before.mismatch, details=details, doubt=doubt)
    return BrokenInvariant(STUCK, facts=facts, details=[outage.what], doubt=doubt)


SCENARIO_FAILS = AnomalyType("scenario fails", "The scenario fails: {assertion}")


def scenario_passes(analysis: TrialAnalysis) -> BrokenInvariant | None:
    """The assertions of the user's scenario hold (`execution/scenario_check.py`)."""
    output = analysis.trial.scenario.failure_output
    if output is None:
        return None
    pending = analysis.trial.waiting.pending
    doubt = f"It may have looked too early: {pending}. {LATE_ADVICE}" if pending else ""
    return BrokenInvariant(SCENARIO_FAILS, facts={"assertion": failed_assertion(output)}, details=output, doubt=doubt)
