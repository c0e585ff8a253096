"""The table of a run: what clients got in each phase, the downtime, and what the design costs.

before     faults   whole run
availability     100 %       52 %        83 %
latency-p50       6 ms       6 ms        6 ms
latency-p95       6 ms   ≥ 902 ms        8 ms
downtime                          0.21–0.24 s
failover-time                          0.18 s
"""

from chaosctl.analysis.facts.phases import ALL, BEFORE, FAULTS, Phases
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.screen.blocks import ValueTable
from chaosctl.reports.screen.values import PHASE_HEADINGS, measured_text
from chaosctl.support.text import printable

METRICS_BY_PHASE = ("availability", "latency-p50", "latency-p95")


def table_of(run: StoredRun) -> ValueTable | None:
    """Return the table without its empty rows and columns, or None if nothing was measured."""
    phases = [ALL]
    if Phases.of(run.recording).faults:
        phases = [phase for phase in (BEFORE, FAULTS, ALL) if phase == ALL or overall_value(run, "availability", phase)]
    names = [*METRICS_BY_PHASE, "downtime", "dropped-requests"]
    names += [*run.recording.info.contract.cost_metrics, *run.experiment.highlight]
    rows = []
    for name in dict.fromkeys(names):
        cells = [_cell(run, name, phase) for phase in phases]
        if any(cells):
            rows.append([printable(name), *cells])
    return ValueTable([PHASE_HEADINGS[phase] for phase in phases], rows) if rows else None


def _cell(run: StoredRun, metric: str, phase: str) -> str:
    if phase != ALL and metric not in METRICS_BY_PHASE:
        return ""
    return measured_text(run, metric, overall_value(run, metric, phase))
