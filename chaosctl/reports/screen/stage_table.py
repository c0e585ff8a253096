"""The table of a release: what clients got in each stage.

Here is one:

                     old   migrated   mixed     new   mixed again   rolled back
    errors             0          0      14       0            31            52
    unreadable         0          0      23       0            81            97
    dropped            -          -       0       1             0             0
    downtime (s)   < 0.1    1.9–2.1   < 0.2   < 0.1         < 0.1         < 0.1

The names are short and the times have one decimal, so that six stages fit into 80 columns.
"""

import math
from collections.abc import Callable

from chaosctl.analysis.facts.records.records import RecordHistory
from chaosctl.analysis.facts.records.unreadable_records import unreadable_records
from chaosctl.analysis.facts.requests.drains import drains_of
from chaosctl.analysis.facts.requests.error_responses import is_error_response
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.outages import outages_of, parts_within
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.event_types.runner import StageBegan
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.spans import Span
from chaosctl.reports.screen.blocks import ValueTable
from chaosctl.reports.screen.table import NO_VALUE
from chaosctl.support.units import END_OF_TIME


def stage_table_of(run: StoredRun) -> ValueTable | None:
    """Return a column for each stage that began, or None if the run is no release."""
    stages = events_of(run.recording, StageBegan)
    if not stages:
        return None
    starts_ns = [stage.time for stage in stages]
    spans = list(zip(starts_ns, [*starts_ns[1:], END_OF_TIME], strict=True))
    cell_by_row: dict[str, Callable[[StoredRun, Span], str]] = {"errors": _errors}
    if any(_failed_requests(run, span) != "0" for span in spans if _errors(run, span) == "0"):
        cell_by_row["failed"] = _failed_requests  # The zeros would seem to deny the count in the answer.
    if unreadable_records(run.recording):
        cell_by_row["unreadable"] = _unreadable
    cell_by_row |= {"dropped": _dropped_requests, "downtime (s)": _downtime}
    rows = [[name, *(cell(run, span) for span in spans)] for name, cell in cell_by_row.items()]
    return ValueTable([stage.stage for stage in stages], rows)


def _is_within(time_ns: int, span: Span) -> bool:
    start_ns, end_ns = span
    return start_ns <= time_ns < end_ns


def _errors(run: StoredRun, span: Span) -> str:
    """Count the error responses to the load. chaosctl repeats its own requests, so they would inflate the count."""
    calls = [call for call in workload_calls(run.recording) if _is_within(call.ended_ns, span)]
    return str(sum(is_error_response(call.last) for call in calls)) if calls else NO_VALUE


def _failed_requests(run: StoredRun, span: Span) -> str:
    """Count all failed requests of the load, also those that timed out or lost their connection."""
    calls = [call for call in demand_of(run.recording).calls if _is_within(call.ended_ns, span)]
    return str(sum(not call.is_in_time for call in calls)) if calls else NO_VALUE


def _unreadable(run: StoredRun, span: Span) -> str:
    records: set[RecordHistory] = set()
    for reads in unreadable_records(run.recording):
        records |= {record for record, errors in reads.unreadable.items() if _is_within(errors[0].ended_ns, span)}
    return str(len(records))


def _dropped_requests(run: StoredRun, span: Span) -> str:
    """There is no value unless a SIGTERM has met a request in flight."""
    drains = [drain for drain in drains_of(run.recording) if _is_within(drain.start_ns, span)]
    if not any(drain.in_flight_count for drain in drains):
        return NO_VALUE
    return str(sum(drain.dropped_count for drain in drains))


def _downtime(run: StoredRun, span: Span) -> str:
    """Return the bounds of the longest outage. One that lasts into the next stage is divided between the two."""
    estimates = parts_within(outages_of(run.recording).counted_for_slice(Slice()), [span])
    if not estimates:
        return NO_VALUE
    at_least_s = math.floor(10 * max(each.proven_s for each in estimates)) / 10
    at_most_s = math.ceil(10 * max(each.gap_s for each in estimates)) / 10
    if any(each.is_open for each in estimates):
        return f"≥ {at_least_s:.1f}"
    return f"{at_least_s:.1f}–{at_most_s:.1f}" if at_least_s else f"< {at_most_s:.1f}"
