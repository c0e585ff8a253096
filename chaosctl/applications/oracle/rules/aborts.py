"""Compares a trial with the endings in which a transaction is undone. `aborts.py` grades the rows that it leaves.

Take away the work of the attempts that were done, and the rest must be a clean abort. An attempt may be undone if its
client got an error. After an answer of success, the user is asked, unless the scenario has such an abort itself.
"""

from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.applications.oracle.rules.leftovers import Grade, Remains
from chaosctl.applications.oracle.rules.statuses import States
from chaosctl.applications.records.trials import Change, ReferenceRun
from chaosctl.applications.reference.comparison import Comparison, Mismatch, by_kind, kind_of

MAX_ROWS = 150
"""A larger difference is not searched for an abort, because each row is set against each other."""


class Abort(NamedTuple):
    """How an ending differs from a clean abort."""

    wrong: Mismatch
    doubtful: Mismatch
    name: str
    """All that it leaves, for a line of `[expect.accept]`."""
    is_evident: bool = False
    new_words: frozenset[tuple[str, str]] = frozenset()
    """Tables with a word at which no reference run ends. Recovery may still replace it."""


class Attempt(NamedTuple):
    """The sending of a request that may have been undone."""

    request: str
    states: States
    is_acknowledged: bool
    """Whether it got its usual answer."""
    is_internal: bool
    """Whether the work of each sending is done, so that the application must have tried again by itself."""


def abort_in(rows: Mismatch, attempt: Attempt, comparison: Comparison) -> Abort | None:
    """Return None if nothing in the difference from some ending suggests an abort."""
    if len(rows.changes) > MAX_ROWS:
        return None
    states = attempt.states
    noted = _noted_pairs(rows, states, comparison)
    left, missing = rows.without(noted.changes)
    remains = Remains(left, states)
    is_planned = attempt.request in states.aborting
    is_promised = attempt.is_acknowledged and not is_planned
    is_possible = remains.may_break_promise if is_promised else remains.is_possible
    if not (is_possible or any(map(states.had_given_up, noted.surplus))):
        return None
    if {kind_of(row) for row in remains.possible_records} & set(map(kind_of, missing)):
        return None  # The attempt that should be done has given up too.

    wrong, doubtful = _beside_reference_runs(remains, attempt)
    new_words = frozenset(_new_words(remains, states))
    if (is_promised and new_words) or ((is_promised or attempt.is_internal) and not remains.records):
        doubtful = Mismatch(left, []).without(wrong).surplus
    name = remains.name([*left, *noted.surplus])
    doubts = Mismatch(doubtful + noted.surplus, noted.missing)
    return Abort(Mismatch(wrong, missing), doubts, name, remains.is_evident, new_words)


def _noted_pairs(rows: Mismatch, states: States, comparison: Comparison) -> Mismatch:
    """Return the rows that a retry has brought to their usual end, with a trace of the attempt before it."""
    pairs, remains = Mismatch([], []), Remains([], states)
    for usual in rows.missing:
        for found in by_kind(rows.without(pairs.surplus).surplus)[kind_of(usual)]:
            if remains.are_notes(found, comparison.different_paths(found, usual)) and not states.other_signs(found):
                pairs.surplus.append(found)
                pairs.missing.append(usual)
                break
    return pairs


def _new_words(remains: Remains, states: States) -> Iterator[tuple[str, str]]:
    for row in remains.possible_records:
        for path in states.other_words(row) or states.other_signs(row):
            if states.is_state(row, path) and not states.has_reference_runs(row, path):
                yield row.table, str(row.cells[path][1])


def _beside_reference_runs(remains: Remains, attempt: Attempt) -> tuple[list[Change], list[Change]]:
    """Return the wrong and the doubtful rows. What an abort leaves without any fault is meant to stay."""
    states = attempt.states
    wrong, doubtful = remains.graded(Grade.WRONG), remains.graded(Grade.DOUBT)
    # Without a refusal, the request's own reference run may be another way to succeed. Then no record may be missing.
    is_unsure = attempt.request in states.aborting and not states.is_refused(attempt.request)
    must_match = is_unsure or (attempt.is_acknowledged and attempt.request in states.aborting)
    ours = remains.name(remains.rows if is_unsure else wrong + doubtful, with_amounts=False)
    for request in [attempt.request] if must_match else states.aborting:
        reference_run = Remains(states.rows_of(request), states.of(request))
        kept = reference_run.graded(Grade.WRONG)
        theirs = reference_run.rows if is_unsure else kept + reference_run.graded(Grade.DOUBT)
        if ours == reference_run.name(theirs, with_amounts=False) and _has_same_amounts(doubtful + wrong, states):
            return [], []
        # A request that is turned down anyway may have lost the mail that says so.
        asked = list(remains.rows) if must_match and theirs else doubtful + wrong
        wrong = _not_kept(wrong, kept, states)
        doubtful = Mismatch(asked, []).without(wrong).surplus
    return wrong, doubtful


def _not_kept(rows: list[Change], kept: list[Change], states: States) -> list[Change]:
    kinds = {kind_of(row) for row in kept if row.verb == "new"}
    return [row for row in rows if kind_of(row) not in kinds or states.unfinished(row)]


def _has_same_amounts(rows: list[Change], states: States) -> bool:
    """The reference run is of a request with other amounts. So a refund must have those of this request's own work."""
    for row in rows:
        for path in filter(row.step_at, row.cells):
            usual = states.done[row.table, path]
            is_usual = not usual or row.step_at(path) in usual or states.is_state(row, path)
            if row.verb == "changed" or not is_usual:
                return False
    return True


# A request that cancels another.


def overtaken_work(
    rows: Mismatch, order: ReferenceRun, found: list[Change], states: States, by: Comparison
) -> Abort | None:
    """Judge a race in which the second request has stopped the first before its work, and so had nothing to undo.

    One after the other, there are a charge and a refund. Here both are missing, and the state is the second's.
    """
    stopped = Remains(found, states).records if len(found) <= MAX_ROWS else []
    surplus, missing = rows
    for row in (row for row in rows.surplus if row in stopped):  # It lacks what the work fills in, such as an ID.
        alike = [each for each in missing if kind_of(each) == kind_of(row) and _lacks_only_work(row, each, states, by)]
        surplus, missing = Mismatch(surplus, missing).without([row, alike[0]] if alike else [])
    if surplus or not stopped or any(row.verb != "new" for row in missing):
        return None
    return _skipped_work(missing, order, states, by)


def _skipped_work(missing: list[Change], order: ReferenceRun, states: States, by: Comparison) -> Abort | None:
    """Work that never began has no log and no receipt either. But the request's first commit must be whole."""
    first = min((row.stage for row in states.rows if row.stage), default=0)
    at_once = {kind_of(row) for row in states.rows if row.stage == first}
    undoing = by.without(missing, order.first_changes)
    doing = Mismatch(missing, []).without(undoing).surplus
    skipped = [row for row in doing if kind_of(row) not in at_once]
    paired = _pairs(doing, undoing, states)
    rest = Mismatch([], missing).without(paired)
    replaced = [row for row in rest.missing if row.passed and states.other_words(row)]  # "captured", then "refunded"
    rest = rest.without(replaced).without(skipped if paired or replaced else [])
    if not (paired or replaced or _puts_amount_back(order)):
        return None
    return Abort(Mismatch([], []), rest, f"none of {Remains([], states).name(missing)}")


def _puts_amount_back(order: ReferenceRun) -> bool:
    moved = [row for row in order.first_changes if row.verb == "changed" and any(map(row.step_at, row.cells))]
    return not set(map(kind_of, moved)) <= set(map(kind_of, order.changes))


def _lacks_only_work(found: Change, usual: Change, states: States, comparison: Comparison) -> bool:
    unfinished = states.unfinished(found)
    return all(path not in found.cells or path in unfinished for path in comparison.different_paths(found, usual))


def _pairs(doing: list[Change], undoing: list[Change], states: States) -> list[Change]:
    """Return the rows of the first request for which the second has one at the same stub, or with the same amount."""
    paired: list[Change] = []
    for row in doing:
        amounts = {abs(row.step_at(path)) for path in row.cells if states.done[row.table, path]} - {0}
        for other in Mismatch(undoing, []).without(paired).surplus:
            has_amount = any(abs(other.step_at(path)) in amounts for path in other.cells)
            if row.store == other.store != "mail" and (row.table == other.table if row.store == "call" else has_amount):
                paired += [row, other]
                break
    return paired
