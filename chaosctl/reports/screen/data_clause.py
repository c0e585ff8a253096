"""The part of an answer that says what became of the data: its gravest damage, or how much the checks have proven."""

from enum import Enum, auto

from chaosctl.analysis.checks import DURABILITY, STAYS_READABLE
from chaosctl.analysis.checks.consensus.stale_leaders import Fencing
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import vanished_writes
from chaosctl.analysis.facts.visibility.counters import final_shortfall
from chaosctl.analysis.facts.visibility.unreplicated import ANY_REPLICA
from chaosctl.analysis.findings.blame import blame_of
from chaosctl.analysis.metrics import measures_damage
from chaosctl.analysis.verdict.checking import skipped_checks
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import (
    CheckResult,
    Damage,
    Rank,
    ThresholdResult,
    Verdict,
)
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.anomalies import (
    denied_anomalies,
    failed_checks,
    found_anomalies,
    is_about_consistency,
    is_data_intact,
    main_anomaly,
    may_hide_loss,
)
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.screen.cause_clause import with_causes
from chaosctl.reports.screen.clients import brief_clauses
from chaosctl.reports.screen.values import measured_text
from chaosctl.support.text import as_clause

ELECTION_DATA_TYPES = ("leadership", "none")
"""They store no data. What they must keep consistent is who the leader is."""

STATELESS_DATA_TYPES = ("echo", "unique-ids")
"""Clients store nothing in them, so only the responses can be wrong."""

CONSISTENT = "the data stayed consistent"
NOTHING_WRONG = "no wrong data was seen"
LOSS_NOT_RULED_OUT = "no response was wrong, but a lost write could have gone unnoticed"


def data_clause(run: StoredRun) -> str:
    """Return what happened to the data: its gravest damage, or a violated invariant, or what the checks have shown.

    It is "" if they have found nothing, but are undecided.
    """
    if unreadable := main_unreadable(run):
        return as_clause(unreadable.claim)
    anomaly = main_anomaly(run)
    if anomaly and anomaly.damage and anomaly.counted_as == "unreplicated-writes":
        return _disagreement_clause(run, anomaly.damage)
    if anomaly and anomaly.damage and anomaly.counted_as == "lost-writes" and run.recording.info.has_real_programs:
        return anomaly.damage.clause + _extent_of_loss(run.recording)
    if anomaly and anomaly.damage:
        return with_causes(run.recording, blame_of(run, anomaly.check), anomaly.damage.clause)
    if finding := first_failed(run, is_about_data=True):
        return f"{finding}, but no check found wrong data" if is_data_intact(run) else finding
    return _tolerated_clause(run) or _intact_data_clause(run)


def brief_pass(run: StoredRun) -> str:
    parts = [f"checks passed (allowed: {anomaly.text})" for anomaly in found_anomalies(run)[:1]]
    if not parts and _proof_of(run) is _Proof.DATA:
        parts = ["ended consistent" if _fractured_reads(run) else "data consistent"]
    return ", ".join([*parts, *brief_clauses(run)]) or data_clause(run)


def main_unreadable(run: StoredRun) -> CheckResult | None:
    """Return the finding of unreadable records if it is the gravest damage. Its claim names the versions."""
    anomaly = main_anomaly(run)
    return failed_checks(run)[STAYS_READABLE] if anomaly and anomaly.check == STAYS_READABLE else None


def _disagreement_clause(run: StoredRun, missing: Damage) -> str:
    """Return that some nodes lack writes in the end. If no node outranks them, those may only serve stale reads."""
    visibility = visibility_of(run.recording)
    stale = next((each.damage for each in found_anomalies(run) if each.counted_as == "stale-reads"), None)
    if stale and visibility.holders == ANY_REPLICA:
        return f"{stale.clause}, and the nodes still disagreed at the end"
    return f"{missing.clause}, although present on {visibility.holders}"


def _extent_of_loss(recording: Recording) -> str:
    """Return the words that show how much more a lower bound of the lost writes may stand for, or ""."""
    visibility = visibility_of(recording)
    if shortfall := final_shortfall(visibility):
        at_least = "at least " if shortfall.is_lower_bound else ""
        return f", which left the counter {at_least}{shortfall.amount} short"
    if not visibility.may_hide_losses or not visibility.reads_whole_keys:
        return ""
    vanished = vanished_writes(visibility.reads).keys() - visibility.missing_at_end
    return f", and perhaps {len(vanished)} more that reads missed" if vanished else ""


def first_failed(run: StoredRun, *, is_about_data: bool) -> str:
    """Return the finding of the gravest failed check of the data, or else of progress, or "" if none has failed."""
    for name, check in failed_checks(run).items():
        if is_about_consistency(check) == is_about_data:
            return as_clause(check.claim) or f"the check {name} failed"
    return ""


def _tolerated_clause(run: StoredRun) -> str:
    """Return the gravest damage that fails no check. A pass first says what held, or it would read as a failure."""
    anomaly = next(iter(found_anomalies(run)), None)
    if anomaly is None or anomaly.damage is None:
        return ""
    clause = anomaly.damage.clause
    if run.verdict is None or run.verdict.verdict is not Verdict.PASS:
        return clause
    if any(threshold.metric == anomaly.counted_as for threshold in run.thresholds):
        return f"every limit was met: {clause}, which the file allows"
    caveat = ", and a lost write could have gone unnoticed" if may_hide_loss(run) else ""
    if promises := run.recording.info.contract.promises:
        return f'the promise "{", ".join(promises)}" was kept: {clause}, which it allows{caveat}'
    return f"every check passed: {clause}, which the checks allow{caveat}"


class _Proof(Enum):
    """What the checks of a run without any anomaly have shown."""

    NOT_CHECKED = auto()
    UNDECIDED = auto()
    """Some check of the data, or a limit on its damage, has not passed."""
    ELECTIONS = auto()
    """The system stores no data."""
    PROTOCOL = auto()
    """Only rules of the protocol were checked."""
    RESPONSES = auto()
    """No response was wrong. Either there is no data, or a lost write could have gone unnoticed."""
    DATA = auto()


def _proof_of(run: StoredRun) -> _Proof:
    recording = run.recording
    checks = run.verdict.checks.values() if run.verdict else []
    results = [check.result for check in checks if is_about_consistency(check) or check.rank is Rank.DATA]
    if not results:
        return _Proof.NOT_CHECKED
    results += [threshold.result for threshold in run.thresholds if _limits_damage(threshold)]
    has_waived_checks = run.verdict is not None and bool(run.verdict.waived)
    if set(results) != {Verdict.PASS} or has_waived_checks or not recording.complete:
        return _Proof.UNDECIDED
    if recording.info.data_type in ELECTION_DATA_TYPES:
        return _Proof.ELECTIONS
    if all(check.rank is not Rank.DATA for check in checks):
        return _Proof.PROTOCOL
    return _Proof.DATA if _would_show_loss(run) else _Proof.RESPONSES


def _would_show_loss(run: StoredRun) -> bool:
    if run.recording.info.data_type in STATELESS_DATA_TYPES:
        return False
    return not may_hide_loss(run) and DURABILITY not in skipped_checks(run.recording)


def _limits_damage(threshold: ThresholdResult) -> bool:
    return measures_damage(threshold.metric) and threshold.max is not None


def _intact_data_clause(run: StoredRun) -> str:
    """Return what a run without any anomaly has proven, or ""."""
    match _proof_of(run):
        case _Proof.NOT_CHECKED:
            return "the data was not checked"
        case _Proof.UNDECIDED:
            return ""
        case _Proof.ELECTIONS:
            return _leaders_clause(run)
        case _Proof.PROTOCOL:
            is_undeclared = run.recording.info.semantics is None and DURABILITY in skipped_checks(run.recording)
            return _leaders_clause(run) or (LOSS_NOT_RULED_OUT if is_undeclared else NOTHING_WRONG)
        case _Proof.RESPONSES:
            is_stateless = run.recording.info.data_type in STATELESS_DATA_TYPES
            return "no response was wrong" if is_stateless else LOSS_NOT_RULED_OUT
        case _Proof.DATA:
            fractured = _fractured_reads(run)
            return partial_reads_clause(measured_text(run, "fractured-reads", fractured)) if fractured else CONSISTENT


def _fractured_reads(run: StoredRun) -> MeasuredValue | None:
    """Return the ratio of the reads that saw a partial commit, or None if none did."""
    fractured = overall_value(run, "fractured-reads")
    return fractured if fractured and fractured.value else None


def partial_reads_clause(share: str) -> str:
    """Return what happened to the data of a design that passes although it shows partial commits."""
    return f"the data ended consistent, but {share} of the reads saw a partial commit, as designed"


def _leaders_clause(run: StoredRun) -> str:
    overlap = overall_value(run, "dual-leader-time")
    if overlap and overlap.value:
        if any(threshold.result is Verdict.FAIL for threshold in run.thresholds):  # It would seem to be the cause.
            return NOTHING_WRONG
        outcome = "but the stale one did no work" if has_idle_stale_leader(run) else "which no check forbids"
        return f"two nodes claimed to be leader for {measured_text(run, 'dual-leader-time', overlap)}, {outcome}"
    return "there were never two leaders at once" if overlap and not overlap.is_lower_bound else ""


def has_idle_stale_leader(run: StoredRun) -> bool:
    return Fencing.anomaly in denied_anomalies(run)
