"""What must hold after every trial? Each invariant is a function, which returns an anomaly if it is violated.

Most anomalies come from `changes_match_an_ending`. Suppose that a payment raises a total by 1 without a fault. That is
one *ending*, or correct way to end. If the payment *fails*, by getting any answer but its usual one, "nothing
changes" is a second ending. A trial in which it succeeds, and raises the total by 2, gives:

    analysis.closest.ending           NO_FAULT, the ending that fits best
    analysis.closest.wrong.surplus    the change "+2", which only the trial has
    analysis.closest.wrong.missing    the change "+1", which only the ending has
    analysis.closest.abort            None, because nothing suggests that the application gave up midway
    analysis.has_failed               [False], with one item for each answer, so a retry or a race has several

Above each invariant stand the sentences that a report prints for it, so a search for the words of a finding ends at the
rule that decided it. `wording/symptoms.py` fills in their placeholders, which `AnomalyType` lists:

    {sent}: {difference}    POST /pay, with status 201: totals.paid rose by 2. Without a fault, it rises by 1.

`race_invariants.py` has further invariants for races, and `topics.py` says which apply to a trial.
"""

from msgspec.structs import replace

from chaosctl.applications.oracle.rules.anomalies import ANSWERS, AnomalyType, TrialAnomaly
from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.records.changes import Change
from chaosctl.applications.reference.behavior import is_like
from chaosctl.applications.reference.comparison import DataComparison, Mismatch, by_kind
from chaosctl.applications.reference.table_names import is_among
from chaosctl.services.requests.scenario_output import failed_assertion

LATE_ADVICE = "Shorten the application's timers, or set expect.deadline."

# The request's own work. `harm.py` puts a sentence such as "Acknowledged work is lost" before the first four titles.

TOO_MUCH = AnomalyType("doubled", "{sent}: {difference}")
TOO_LITTLE = AnomalyType("lost", "{sent}: {difference}")
UNFINISHED = AnomalyType("unfinished", "{sent}: {table}.{path} stays {cell_value}. {difference}")
NOT_UNDONE = AnomalyType("not undone", "{sent}: {gave_up}, but {difference}")
NO_REFERENCE = AnomalyType("lost", "{sent}: it has no reference runs.")
DIFFERENCES_FROM_ENDING = (TOO_MUCH, TOO_LITTLE, UNFINISHED, NOT_UNDONE)


def changes_match_an_ending(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """Atomicity and serializability: the trial has made exactly the changes of one ending.

    Some differences are harmless, so only the rows in `closest.wrong` count. They are the differences that no rule in
    `tolerances.py` explains. After an abort, `leftovers.py` decides which of the rows left behind are wrong.
    """
    closest = analysis.closest
    if closest is None:
        return TrialAnomaly(NO_REFERENCE, doubt="They are lost.")
    return difference_from(closest, analysis) if closest.wrong.changes else None


def difference_from(closest: EndingDiff, analysis: TrialAnalysis) -> TrialAnomaly:
    """Return the anomaly that best describes how a trial differs from its closest ending.

    The most specific description comes first: a row is stuck in a status such as "trying", or an abort has left work
    behind. Otherwise the trial has simply done too much or too little.
    """
    is_too_much = _is_too_much(closest.wrong, analysis)
    # If work is missing and nothing has aborted, that is TOO_LITTLE, even if a row is also left "trying".
    if is_too_much or closest.abort:
        for row in closest.wrong.surplus:
            if paths := analysis.unfinished_paths(row):  # Decided by `Statuses.unfinished_paths`.
                facts = {"table": row.table, "path": paths[0]}
                return _wrong_rows(UNFINISHED, closest, analysis)._replace(facts=facts, cell=(row, paths[0]))
    if closest.abort:
        leftovers = closest.abort.description
        details = [f"It left {leftovers}."] if leftovers else []
        return _wrong_rows(NOT_UNDONE, closest, analysis)._replace(details=details)
    return _wrong_rows(TOO_MUCH if is_too_much else TOO_LITTLE, closest, analysis)


def _wrong_rows(anomaly_type: AnomalyType, diff: EndingDiff, analysis: TrialAnalysis) -> TrialAnomaly:
    return TrialAnomaly(
        anomaly_type, rows=diff.wrong, ending=diff.ending, expected=diff.expected, actual=analysis.actual
    )


def _is_too_much(wrong: Mismatch, analysis: TrialAnalysis) -> bool:
    """Return whether the trial has done too much work, as opposed to too little.

    A missing change does not always mean lost work. If a total rose by 2 instead of 1, the change "+1" is missing only
    because the larger change "+2" took its place. So the trial has done too much if surplus changes outweigh the
    missing changes of each kind. A *kind* is a table with a verb, such as the new rows of `orders`.
    """
    if not wrong.missing:
        return True  # All that is wrong is surplus.
    surplus_by_kind = by_kind(wrong.surplus)
    for kind, missing in by_kind(wrong.missing).items():
        surplus = surplus_by_kind[kind]
        if len(surplus) == len(missing):  # As many rows have changed as expected, so their contents decide.
            has_larger_numbers = _have_moved_further(surplus, missing, analysis.comparison)
            is_outweighed = has_larger_numbers or _has_extra_entries(missing[0].table, wrong, analysis)
        else:
            is_outweighed = _has_extra_rows(surplus, missing, analysis)
        if not is_outweighed:
            return False
    return True


def _has_extra_rows(surplus: list[Change], missing: list[Change], analysis: TrialAnalysis) -> bool:
    """Return whether the number of changed rows of one kind shows extra work."""
    if is_among(missing[0].table, analysis.warm_up.polled):
        return False  # A table that the application polls may be a queue, whose extra rows are late work.
    return len(surplus) > len(missing)


def _has_extra_entries(table: str, wrong: Mismatch, analysis: TrialAnalysis) -> bool:
    """Return whether a query of the user that reads this table or key has surplus results.

    A list in Redis is one row, however many entries it gains. So only such a query shows that it has gained too many.
    """
    return is_among(table, _sources_of_effects(wrong.surplus, analysis))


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
        actual_steps = [row.delta_at(path) for row in actual_rows]
        expected_steps = [row.delta_at(path) for row in expected_rows]
        is_further = sum(map(abs, actual_steps)) > sum(map(abs, expected_steps))
        is_opposite = sum(actual_steps) * sum(expected_steps) < 0
        if is_opposite or not is_further:
            return False
    return True


DOUBTFUL_ABORT = AnomalyType(
    "undone", "{sent}: {gave_up}, and left {leftovers}.", question="Is that a valid way to abort?"
)


def no_doubtful_abort(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """An abort leaves no doubtful rows behind.

    A row is *doubtful* if `find_abort` cannot tell whether it compensates for the aborted work, so the user is asked.
    That holds even in a table that matters, because a correct refund is an extra row there too.
    """
    closest = analysis.closest
    if closest is None or closest.abort is None or not closest.doubtful.changes:
        return None
    if closest.wrong.changes:
        return None  # No answer of the user could make this abort right.
    facts = {"leftovers": closest.abort.description}
    return TrialAnomaly(
        DOUBTFUL_ABORT,
        facts=facts,
        rows=closest.doubtful,
        ending=closest.ending,
        expected=closest.expected,
        actual=analysis.actual,
    )


REPEATS_PART = AnomalyType("repeats a part", "{sent}: the retry added no row, but {difference}", is_weak=True)


def repeat_is_whole(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """A successful retry repeats either all of the request's work or none of it.

    For example, a payment adds a receipt and raises a total. A flawed retry sees that the receipt exists and skips it,
    but raises the total again. The reference run that sends the request twice has the same flaw, so the trial matches
    that ending. The flaw shows only in a comparison with the request sent once.
    """
    closest = analysis.closest
    ends_as_if_sent_twice = closest is not None and closest.ending is Ending.TWICE and closest.is_match
    if not ends_as_if_sent_twice or analysis.has_failed[-1]:
        return None
    if no_fault := analysis.diff_for(Ending.NO_FAULT):
        usually_adds_rows = any(row.verb == "new" for row in no_fault.expected)
        differs_only_in_updates = {row.verb for row in no_fault.wrong.changes} == {"changed"}
        if usually_adds_rows and differs_only_in_updates:
            return _wrong_rows(REPEATS_PART, no_fault, analysis)
    return None


NEEDS_RETRY = AnomalyType(
    "needs a retry",
    "{request} failed, and stayed partially committed until its client retried: {difference}",
    question="Does every client retry until it succeeds?",
)


def failure_is_atomic(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """A failed request leaves all of its work or none, even if a retry would complete it.

    We cannot know whether real clients retry, so the user is asked. A worker or a periodic job may complete the work
    without any client, and a call to an external service cannot be atomic, so neither gives a question.
    """
    first_attempt = analysis.before_retry()
    if first_attempt is None or first_attempt.closest is None or analysis.request.is_async or analysis.warm_up.polls:
        return None
    has_changed_own_data = any(row.store in ("table", "redis") for row in first_attempt.actual)
    if has_changed_own_data and first_attempt.closest.wrong.changes:
        return _wrong_rows(NEEDS_RETRY, first_attempt.closest, first_attempt)
    return None


CLAIMS_WORK = AnomalyType(
    "claims work",
    "{sent}: it got {statuses}, and changed nothing that is known to matter.",
    question="Does the last response tell the client that the request failed?",
)


def success_implies_work(analysis: TrialAnalysis) -> TrialAnomaly | None:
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
        return TrialAnomaly(CLAIMS_WORK, subjects=[ANSWERS])
    return None


# Other requests.

OTHERS_HARMED = AnomalyType("harms others", "{sent}: the data of earlier requests changed. There, {difference}")
OTHERS_CHANGED = AnomalyType("touches others", OTHERS_HARMED.title, is_weak=True)


def no_collateral_writes(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """Rows of earlier requests change only as without a fault. `RequestScope.of_others` finds the exceptions."""
    rows = analysis.scope.of_others(analysis.trial.changes)
    if not rows:
        return None
    may_be_harmless = all(_may_be_maintenance(row, analysis) for row in rows)
    return TrialAnomaly(OTHERS_CHANGED if may_be_harmless else OTHERS_HARMED, rows=Mismatch(rows, []))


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


def later_requests_unaffected(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """After the fault, new requests do what they did before it."""
    diff = analysis.later_diff
    if diff is None or diff.is_match:
        return None
    return TrialAnomaly(LATER_WRONG, rows=diff.wrong, expected=diff.expected)


# Liveness, and the user's own assertions. The runner measures these, in the module that each docstring names.

NO_TIMEOUT = AnomalyType(
    "hangs", "{request}: {program} still waited for {subjects} after {seconds:.0f} s. It needs a timeout."
)


def calls_time_out(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """No program waits for ever for the answer of a stub (`execution/injection/holds.py`)."""
    trial = analysis.trial
    if not trial.hold.hung_s:
        return None
    stub, program = (name or "a service" for name in trial.fault.link)
    return TrialAnomaly(NO_TIMEOUT, subjects=[stub], facts={"program": program, "seconds": trial.hold.hung_s})


IN_DOUBT = AnomalyType(
    "in doubt", "{request} left a transaction in doubt: it was still prepared on {subjects} after {seconds:.0f} s."
)


def no_transaction_in_doubt(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """Each prepared branch of a two-phase commit is committed or rolled back (`execution/branches.py`)."""
    in_doubt = analysis.trial.in_doubt
    if in_doubt is None:
        return None
    details = [
        "A prepared branch keeps its locks until a program commits it or rolls it back. chaosctl rolled it back.",
        "If the application's recovery takes longer, shorten its timers, or raise expect.deadline.",
    ]
    doubt = "" if in_doubt.is_proven else "chaosctl waited only briefly, because no recovery ran in an earlier trial."
    return TrialAnomaly(
        IN_DOUBT, subjects=in_doubt.servers, facts={"seconds": in_doubt.waited_s}, details=details, doubt=doubt
    )


STUCK = AnomalyType("stuck", "After a fault in {request}, the application {outage}.")
WORK_STUCK = AnomalyType("stuck", "{sent}: {difference} That work was stuck until a restart of the programs.")
STUCK_BEFORE = AnomalyType("stuck", "The application {outage}, after an earlier trial.")


def application_recovers(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """After the fault, the application serves new requests (`execution/follow_up/probes.py` and `late_work.py`)."""
    outage = analysis.trial.outage
    if outage is None:
        return None
    facts = {"outage": "was stuck until restarted" if outage.did_restart_help else "did not recover"}
    if analysis.trial.not_injected_reason:
        return TrialAnomaly(STUCK_BEFORE, facts=facts, details=[outage.what], doubt="No probe showed which one.")
    doubt = "" if outage.is_proven else f"It may have run out of stock, or its work may be delayed. {LATE_ADVICE}"
    if outage.changes is not None:
        # The trial's own work needed the restart. To show what was stuck, we judge the changes from before it.
        observation = replace(analysis.trial.observation, changes=outage.changes)
        before = TrialAnalysis(replace(analysis.trial, observation=observation), analysis.reference).closest
        if before and not before.is_match:
            details = [
                outage.what,
                "Either a worker had stopped working, or it resumes abandoned work only at startup.",
            ]
            return TrialAnomaly(
                WORK_STUCK,
                rows=before.wrong_or_doubtful,
                ending=before.ending,
                expected=before.expected,
                details=details,
                doubt=doubt,
            )
    return TrialAnomaly(STUCK, facts=facts, details=[outage.what], doubt=doubt)


SCENARIO_FAILS = AnomalyType("scenario fails", "The scenario fails: {assertion}")


def scenario_passes(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """The assertions of the user's scenario hold (`execution/follow_up/scenario_check.py`)."""
    output = analysis.trial.scenario.failure_output
    if output is None:
        return None
    pending = analysis.trial.waiting.pending
    doubt = f"It may have checked too early: {pending}. {LATE_ADVICE}" if pending else ""
    return TrialAnomaly(SCENARIO_FAILS, facts={"assertion": failed_assertion(output)}, details=output, doubt=doubt)
