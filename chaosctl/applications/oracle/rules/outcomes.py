"""How do the requests of one route end without a fault: which is the success, and which are undone on purpose?

A scenario may send one route, such as `POST /orders`, twice. Its reference runs then leave these rows in `orders`:

    request       product    status
    the first     "pen"      "trying", and then "paid"        the success
    the second    "ink"      "trying", and then "sold out"    a *planned abort*

A planned abort shows what a correct abort leaves behind. To see an intermediate value such as "trying", the runner
reads the data after each commit of one reference run, which then `has_stages`.
"""

from collections import Counter
from itertools import chain
from typing import NamedTuple

from chaosctl.applications.oracle.rules.column_values import (
    Column,
    ValuesByColumn,
    final_values_of,
    has_text,
    intermediate_values_of,
    moves_amount,
)
from chaosctl.applications.records.changes import Cell, Change
from chaosctl.applications.records.warm_up import route_of
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.comparison import tables_of


class UsualOutcome(NamedTuple):
    """How one request ends without a fault."""

    rows: list[Change]
    """The changes of its reference run with stages."""
    final_values: ValuesByColumn
    """The values of the columns that end the same in all its reference runs."""
    is_refused: bool


class RouteOutcomes(NamedTuple):
    """How the requests of one route end, as far as they have a reference run with stages."""

    by_request: dict[str, UsualOutcome]
    success: UsualOutcome
    planned_aborts: dict[str, UsualOutcome]
    intermediate_values: ValuesByColumn


def route_outcomes(request: str, reference: ReferenceBehavior) -> RouteOutcomes | None:
    """Return the outcomes of a request's route, or None if the request has no reference run with stages.

    Without such a run, an unfinished status would be mistaken for an abort.
    """
    route = route_of(request)
    by_request = {}
    for each in reference.warm_up.requests:
        if route_of(each.name) == route and (outcome := _usual_outcome(each.name, reference)):
            by_request[each.name] = outcome
    if request not in by_request:
        return None

    intermediate = intermediate_values_of(chain.from_iterable(each.rows for each in by_request.values()))
    # Nobody tells us which request of the route succeeds, so we take the likeliest, and compare the others with it.
    success = max(by_request.values(), key=_success_rank)
    planned_aborts = {name: each for name, each in by_request.items() if _is_abort(each, success, intermediate)}
    return RouteOutcomes(by_request, success, planned_aborts, intermediate)


def outcome_if_done(request: str, route: RouteOutcomes) -> UsualOutcome:
    """Return how a request ends if its transaction is done.

    A planned abort never gets there, so it borrows the outcome of the success, but keeps its own arguments. The second
    order above would end with the status "paid", and with the product "ink".
    """
    if request not in route.planned_aborts:
        return route.by_request[request]
    values = route.success.final_values | _own_arguments(route.planned_aborts[request], route)
    return route.success._replace(final_values=ValuesByColumn(values))


def aborts_in_place(abort: UsualOutcome, success: UsualOutcome, table: str) -> bool:
    """Return whether an abort leaves one row in this table, and needs no table of its own, such as `refunds`."""
    written = [row.table for row in abort.rows if row.store == "table"]
    return written.count(table) == 1 and set(written) <= {table, *tables_of(success.rows)}


def _usual_outcome(request: str, reference: ReferenceBehavior) -> UsualOutcome | None:
    runs = reference.runs_of([request])
    with_stages = next((run for run in runs if run.has_stages), None)
    if with_stages is None:
        return None
    scope = reference.scope([request])
    first, *others = [final_values_of(scope.own(run.changes)) for run in runs]
    constant = ValuesByColumn()
    for column, values in first.items():
        if all(other[column] == values for other in others):
            constant[column] = values
    return UsualOutcome(scope.own(with_stages.changes), constant, runs[0].answers[0].is_refusal)


def _success_rank(outcome: UsualOutcome) -> tuple[bool, int]:
    """Return a key that is highest for a success. An abort may add more rows, but it changes fewer old ones."""
    changed_old_rows = sum(row.verb != "new" for row in outcome.rows)
    return not outcome.is_refused, changed_old_rows


def _is_abort(outcome: UsualOutcome, success: UsualOutcome, intermediate_values: ValuesByColumn) -> bool:
    """Return whether a request differs from the success by a refusal, or by what follows a text such as "trying"."""
    if outcome.is_refused:
        return not success.is_refused
    if any(moves_amount(row) for row in outcome.rows):
        return False  # An abort leaves balances as they were, so this request is another kind of success.
    for column, intermediate in intermediate_values.items():
        done = success.final_values[column]
        other_values = outcome.final_values[column] - done
        if has_text(intermediate) and done and other_values:
            return True
    return False


def _own_arguments(abort: UsualOutcome, route: RouteOutcomes) -> dict[Column, set[Cell]]:
    """Return the values in which a planned abort differs from the success only because it asks for something else.

    The second order above differs in "ink" and "sold out". The latter is a status, because it has replaced "trying".
    """
    different = {}
    for column, values in abort.final_values.items():
        done = route.success.final_values[column]
        if done and values.isdisjoint(done):
            different[column] = values
    text_counts = Counter(table for (table, _path), values in different.items() if has_text(values))

    arguments = {}
    for (table, path), values in different.items():
        if (table, path) in route.intermediate_values:
            continue
        # If a single row differs in just one text, that text is its status, even without an intermediate value.
        is_only_text = has_text(values) and text_counts[table] == 1
        if not (is_only_text and aborts_in_place(abort, route.success, table)):
            arguments[table, path] = values
    return arguments
