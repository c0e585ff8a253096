"""The table of a run: what clients got in each phase, the downtime, and what the design costs.

Here is one:

                              before   during faults     whole run
    availability               100 %            52 %          83 %
    latency-p50                 6 ms            6 ms          6 ms
    latency-p95                 6 ms       timed out          8 ms
    downtime        longest outage of the majority     0.21–0.24 s
    failover-time   from a fault to the next leader         0.18 s
"""

from chaosctl.analysis.facts.run.phases import ALL, BEFORE, FAULTS, Phases
from chaosctl.analysis.findings.shown_outages import kinds_down_longest
from chaosctl.analysis.metrics.failover import is_failover_time_from_fault, returning_leader
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.screen.blocks import ValueTable
from chaosctl.reports.screen.clients import downtime_subject
from chaosctl.reports.screen.values import PHASE_HEADINGS, measured_text
from chaosctl.reports.timeline.outage_words import kinds_text
from chaosctl.support.text import printable

METRICS_BY_PHASE = ("availability", "latency-p50", "latency-p95")

NO_VALUE = "-"


def table_of(run: StoredRun) -> ValueTable | None:
    """Return the table without its empty rows and columns, or None if nothing was measured."""
    phases = [ALL]
    if Phases.of(run.recording).faults:
        phases = [phase for phase in (BEFORE, FAULTS, ALL) if phase == ALL or overall_value(run, "availability", phase)]
    names = [*METRICS_BY_PHASE, "downtime", "dropped-requests", "lease-overrun"]
    names += [*run.recording.info.contract.cost_metrics, *run.experiment.highlight]
    rows = []
    for name in dict.fromkeys(names):
        cells = [_cell(run, name, phase) for phase in phases]
        if set(cells) - {"", NO_VALUE}:
            rows.append([printable(name), *cells])
    words = {"downtime": _meaning_of_downtime(run), "dropped-requests": "cut off in flight by SIGTERM"}
    words["lease-overrun"] = "lock refused after its lease"
    words |= run.recording.info.contract.cost_metrics
    if "failover-time" in names and not is_failover_time_from_fault(run.recording):
        words["failover-time"] = "longest time without a leader"
    elif "failover-time" in names and (leader := returning_leader(run.recording)):
        words["failover-time"] = f"until {leader} was the leader again"
    meanings = {name: printable(text) for name, text in words.items()}
    return ValueTable([PHASE_HEADINGS[phase] for phase in phases], rows, meanings) if rows else None


def _meaning_of_downtime(run: StoredRun) -> str:
    recording, downtime = run.recording, overall_value(run, "downtime")
    if downtime and downtime.region:
        return f"longest outage in {downtime.region}" if downtime.value else "longest outage in any region"
    if kinds := kinds_down_longest(recording):
        return f"longest outage for {kinds_text(kinds)}"
    return f"longest outage of {downtime_subject(recording)}"


def _cell(run: StoredRun, metric: str, phase: str) -> str:
    if phase != ALL and metric not in METRICS_BY_PHASE:
        return ""
    measured = overall_value(run, metric, phase)
    if metric not in METRICS_BY_PHASE and measured and measured.is_lower_bound and not measured.value:
        return NO_VALUE  # "At least 0" says nothing.
    return measured_text(run, metric, measured) or NO_VALUE
