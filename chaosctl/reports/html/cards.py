"""Sorts the rows of a summary into the three cards at the top of a run's page, and the line below them.

    Consistency                    Downtime                        Availability
    55 acknowledged writes lost    0.11 s for the majority         90.7 % during faults
    5 of 20 reads stale            1.00 s for the clients of n2    0 % on the minority side

    in-doubt-time 1.01 s     ✗ latency-p99 270 ms (threshold: at most 10 ms)

The words are those of the terminal. This module chooses only their place and their colour.
"""

from typing import Literal, NamedTuple

from chaosctl.analysis.facts.phases import Phases
from chaosctl.analysis.metrics import measures_damage
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.details.blame import blame_of
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.summary.main_results import CONSISTENCY, DOWNTIME, FAULT
from chaosctl.reports.summary.rows import SummaryRow
from chaosctl.reports.summary.summary import Summary
from chaosctl.reports.timeline.shown_outages import listed_outages

AVAILABILITY = "availability"

Tone = Literal["", "red", "amber", "violet"]
"""Red stands for damage or a failure, amber for unavailability, and violet for a fault."""


class AnswerCard(NamedTuple):
    """One answer: the `main` row in large type, and the `others` below it, missed thresholds first."""

    main: SummaryRow
    others: list[SummaryRow]
    tone: Tone


def cards_of(summary: Summary) -> list[AnswerCard]:
    """Return the cards for consistency, downtime and availability."""
    run = summary.run
    is_damaged = any(anomaly.damage for anomaly in found_anomalies(run))
    availability = overall_value(run, AVAILABILITY)
    has_failed_requests = availability is not None and availability.value is not None and availability.value < 1
    cards = [
        _card(summary, CONSISTENCY, "red" if is_damaged else ""),
        _card(summary, DOWNTIME, "amber" if _was_down(run) else ""),
    ]
    if not run.recording.info.setup.is_counterexample:  # The model checker has no load and no timeouts.
        cards.append(_card(summary, AVAILABILITY, "amber" if has_failed_requests else ""))
    return cards


def further_rows(summary: Summary) -> list[tuple[SummaryRow, Tone]]:
    """Return the rows below the cards: the faults behind a failure, missed thresholds, and the cost of the design."""
    run = summary.run
    always_shown = {*run.recording.info.contract.cost_metrics, *run.experiment.highlight}
    fault_count = len(Phases.of(run.recording).faults)
    rows = [] if fault_count or summary.fault else [SummaryRow(FAULT, "none was injected")]
    for row in dict.fromkeys(summary.rows):
        if row.name in (CONSISTENCY, DOWNTIME, AVAILABILITY):
            continue
        if row.name == FAULT and fault_count == 1 and blame_of(run).causes:
            continue  # The sentence and the picture name it.
        if row.result != Verdict.PASS:
            rows.append(row)
        elif row.name in always_shown:  # A threshold that was met is left to the table of thresholds.
            rows.append(row._replace(note=""))
    return [(row, _tone_of(row, run)) for row in _missed_first(rows)]


def _tone_of(row: SummaryRow, run: StoredRun) -> Tone:
    if row.name == FAULT:
        return "violet"
    measured = overall_value(run, row.name)
    is_damage = measures_damage(row.name) and measured is not None and bool(measured.value)
    return "red" if is_damage or row.result == Verdict.FAIL else ""


def _was_down(run: StoredRun) -> bool:
    """Return whether any clients had an outage, or in a run without clients, whether it was without a leader."""
    if overall_value(run, DOWNTIME):
        return bool(listed_outages(run.recording))
    failover = overall_value(run, "failover-time")
    return failover is not None and bool(failover.value) and not run.recording.info.load.is_scripted


def _card(summary: Summary, name: str, tone: Tone) -> AnswerCard:
    rows = [row for row in summary.rows if row.name == name]
    if not rows:
        return AnswerCard(SummaryRow(name, "not measured"), [], "")
    if any(row.result == Verdict.FAIL for row in rows):
        tone = "red"
    return AnswerCard(rows[0], _missed_first(rows[1:]), tone)


def _missed_first(rows: list[SummaryRow]) -> list[SummaryRow]:
    return sorted(rows, key=lambda row: row.result not in (Verdict.FAIL, Verdict.UNKNOWN))
