"""The rows and calls of a saga that books a trip, from which tests build runs."""

from dataclasses import replace as replace_fields

from msgspec.structs import replace

from chaosctl.applications.records.changes import CALL_LABEL
from tests.applications.oracle.recordings import app, call, changed, new


def at(stage, row, **passed):
    """Return a row that this commit has written first, and that had these values on its way."""
    return replace(row, stage=stage, passed={path: list(values) for path, values in passed.items()})


def staged(run):
    return replace_fields(
        run, reference_runs=tuple(replace(each, has_stages=not each.race) for each in run.reference_runs)
    )


def saga(rows, *answer, **fields):
    return staged(app(rows, *answer, **fields))


def trip(status, *passed, **columns):
    return at(1, new("trips", status=status, currency="EUR", **columns), status=passed)


BOOKED, FAILED, STARTED = trip("booked", "started"), trip("failed"), trip("started")
ROOM, SEAT = at(3, changed("hotels", free=(9, 8))), at(3, new("seats", flight="LH"))
CHARGE, REFUND = call(amount=50), call(amount=50)
REFUND.cells[CALL_LABEL] = None, "POST /refunds"
