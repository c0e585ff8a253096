"""The part of an answer that says which threshold a run has missed, by how much, and with which faults."""

from chaosctl.analysis.findings.blame import blame_of
from chaosctl.analysis.metrics import measures_damage
from chaosctl.analysis.metrics.failover import returning_leader
from chaosctl.analysis.verdict.missed_thresholds import faults_of_missed_requests
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import (
    ThresholdResult,
    Verdict,
)
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.anomalies import (
    failed_checks,
)
from chaosctl.reports.details.tables import unit_of
from chaosctl.reports.screen.cause_clause import MAX_CAUSES, fault_with_victims, with_causes
from chaosctl.reports.screen.clients import clients_clause, requests_clause
from chaosctl.reports.screen.data_clause import data_clause, has_idle_stale_leader
from chaosctl.reports.screen.values import NOT_MEASURED, measured_text
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.threshold_text import (
    missed_threshold_clause,
)


def missed_limit(run: StoredRun) -> ThresholdResult | None:
    """Return the threshold that has failed a run whose checks have not. A limit on damage to the data comes first."""
    missed = [threshold for threshold in run.thresholds if threshold.result is Verdict.FAIL]
    if failed_checks(run) or run.verdict is None or run.verdict.verdict is not Verdict.FAIL:
        return None
    return min(missed, key=lambda threshold: not measures_damage(threshold.metric), default=None)


def disturbed_limit(run: StoredRun) -> ThresholdResult | None:
    """Return the measured threshold that a busy machine has left unknown, if the verdict is so for that reason."""
    verdict = run.verdict
    if verdict is None or verdict.verdict is not Verdict.UNKNOWN:
        return None
    disturbed = [threshold for threshold in run.thresholds if threshold.disturbance and threshold.value is not None]
    if all(threshold.metric != verdict.cause for threshold in disturbed):
        return None
    return min(disturbed, key=lambda threshold: not threshold.is_suspected)  # A missed one comes first.


def clauses_of_missed_limit(run: StoredRun, missed: ThresholdResult) -> list[str]:
    """Tell the missed limit, and then what became of the data and the clients, unless the limit is about that."""
    clause = _missed_threshold_clause(run, missed)
    first_missed = next((threshold for threshold in run.thresholds if threshold.result is Verdict.FAIL), None)
    if missed.is_suspected or run.recording.info.has_real_programs:  # No control run has tested a fault.
        clause = _with_faults_of_its_time(run.recording, missed, clause)
    elif missed is first_missed:  # Control runs judge only that one.
        blame = blame_of(run)
        clause = with_causes(run.recording, blame, clause)
        if blame.needs_no_fault:
            clause += ", which a run without faults misses too"
    if missed.metric == "failover-time" and (leader := returning_leader(run.recording)):
        clause += f"; no other node took over before {leader} was the leader again"
    if missed.metric == "dual-leader-time" and has_idle_stale_leader(run):
        return [f"{clause}, but the stale leader did no work", clients_clause(run)]
    if measures_damage(missed.metric):
        return [clause, clients_clause(run)]
    if missed.metric == "downtime":
        return [join_nonempty(", and ", clause, requests_clause(run)), data_clause(run)]
    return [clause, join_nonempty("; ", data_clause(run), clients_clause(run))]


def _with_faults_of_its_time(recording: Recording, missed: ThresholdResult, clause: str) -> str:
    """Begin with "with the pause of n2", which does not claim that the fault is the cause."""
    faults = faults_of_missed_requests(missed, recording)
    if not faults or len(faults) > MAX_CAUSES:
        return clause
    nouns = map(fault_with_victims, faults)
    return f"with {' and '.join(dict.fromkeys(nouns))}, {clause}"


def _missed_threshold_clause(run: StoredRun, threshold: ThresholdResult) -> str:
    value = measured_text(run, threshold.metric, threshold) or NOT_MEASURED
    return missed_threshold_clause(threshold, unit_of(run, threshold.metric), value)
