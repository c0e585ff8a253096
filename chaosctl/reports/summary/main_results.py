"""Was data harmed, which fault did it, and for how long was the system down? Every report begins with these answers.

    ✗ consistency  36 acknowledged writes lost (2 of 5 checks failed)
      fault        a partition isolates n2 (leader) from 1.000 s to 2.000 s
      downtime     0.22 s for the majority
                   1.00 s for the clients of n2

An *anomaly* is what clients suffered, such as lost writes. It is *forbidden* if a check has failed for it, and
`anomaly.check` then names that check. Otherwise it is *tolerated*: only a metric has counted it, and
`anomaly.counted_as` names that one.

An answer claims only what was checked. `details/anomalies.py` defines the anomaly and its faults, and
`metrics/outages.py` the downtime. This module only puts them into rows.
"""

from collections import Counter
from collections.abc import Sequence

from chaosctl.analysis.checks import DURABILITY
from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.phases import FaultPeriod, Phases
from chaosctl.analysis.facts.steps import fatal_last_restart
from chaosctl.analysis.verdict.checking import skipped_checks
from chaosctl.analysis.verdict.losses import are_one_cause
from chaosctl.experiment.model import SIDES
from chaosctl.faults.wording import NO_ROLES
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult, ThresholdResult, Verdict
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.anomalies import (
    FoundAnomaly,
    causes_of_metric,
    failed_checks,
    found_anomalies,
    has_several_cases,
    is_about_consistency,
    may_hide_loss,
    ruled_out_anomalies,
)
from chaosctl.reports.details.blame import Acquittal, Blame, blame_of, causes_of_anomaly
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.summary.rows import SummaryRow, row_of, threshold_on, thresholds_of
from chaosctl.reports.timeline.facts import roles_at
from chaosctl.reports.timeline.outage_words import (
    further_outages,
    longest_outage_phrase,
    resolution_text,
    wider_gap,
    with_bounds_of_longest,
)
from chaosctl.reports.timeline.shown_outages import faults_behind_downtime
from chaosctl.reports.wording.fault_text import fault_clause, time_phrase
from chaosctl.reports.wording.formatting import format_measured, join_nonempty
from chaosctl.support.text import abbreviate, as_clause, printable
from chaosctl.support.units import NS_PER_S

CONSISTENCY, FAULT, DOWNTIME = "consistency", "fault", "downtime"

MAX_RULED_OUT = 2
MAX_FAULTS = 3
MAX_NAMED_FAULTS = 12
"""More different faults than this are only counted by their kind."""

NO_OUTAGE = "no outage seen"
REMARKS_ON_EARLIER_FAULTS = {
    Acquittal.NONE: "cause not proven",
    Acquittal.EACH: "not needed: the failure also happens without {them}",
    Acquittal.ALL: "not the cause",
}


# Anomalies.


def anomaly_rows(run: StoredRun) -> list[SummaryRow]:
    """Return the anomalies that the run has found, each followed by its faults, or else those that it rules out."""
    results = [check.result for check in _checks(run) if is_about_consistency(check)]
    is_proven = Verdict.worst(results) is Verdict.PASS and run.recording.complete
    anomalies = found_anomalies(run)

    rows = []
    for anomaly in anomalies:
        if not anomaly.check:
            rows.append(SummaryRow(CONSISTENCY, printable(anomaly.text), _why_tolerated(run, anomaly)))
    if forbidden := [anomaly for anomaly in anomalies if anomaly.check]:
        return _above_last_faults(_forbidden_anomaly_rows(run, forbidden), rows + _overlap_of_leaders(run))

    if may_hide_loss(run):
        rows.append(SummaryRow(CONSISTENCY, "writes may be lost", "later writes would mask it"))
    if is_proven:
        rows += _ruled_out_rows(run, has_anomaly=bool(anomalies), has_checks=bool(results))
    else:
        result = Verdict.UNKNOWN if Verdict.UNKNOWN in results else ""
        rows.append(SummaryRow(CONSISTENCY, "not proven", _tally(run), result))
    if run.recording.complete and (why := skipped_checks(run.recording).get(DURABILITY)):
        rows.append(SummaryRow(CONSISTENCY, "durability was not tested", as_clause(why[0].lower() + why[1:])))
    return rows + _overlap_of_leaders(run)


def _above_last_faults(rows: list[SummaryRow], further: list[SummaryRow]) -> list[SummaryRow]:
    """Insert further rows of consistency after the last one, so that they need no second heading."""
    end = max(number for number, row in enumerate(rows, 1) if row.name == CONSISTENCY)
    return [*rows[:end], *further, *rows[end:]]


def _forbidden_anomaly_rows(run: StoredRun, anomalies: list[FoundAnomaly]) -> list[SummaryRow]:
    """Return a row for each anomaly. Those with the same causes stand together above them, and other faults follow."""
    blame = blame_of(run)
    texts_by_faults: dict[tuple[SummaryRow, ...], list[str]] = {}
    for anomaly in anomalies:
        fault_rows = tuple(_fault_rows(run.recording, Blame(causes_of_anomaly(run, anomaly))))
        texts_by_faults.setdefault(fault_rows, []).append(printable(anomaly.text))

    rows = []
    # Anomalies without a known cause come last, because they would seem to share the cause of an anomaly below them.
    for fault_rows, texts in sorted(texts_by_faults.items(), key=lambda item: not item[0]):
        rows += [SummaryRow(CONSISTENCY, text, result=Verdict.FAIL) for text in texts]
        rows += fault_rows
    scope = "in the whole run" if has_several_cases(run) else ""
    rows[0] = rows[0]._replace(note=join_nonempty("; ", scope, _tally(run)))
    if not (blame.causes or blame.earlier):
        return [*rows, _no_fault_row(run.recording)]
    return rows + _fault_rows(run.recording, blame._replace(causes=()))


def _why_tolerated(run: StoredRun, anomaly: FoundAnomaly) -> str:
    """Return the remark on an anomaly that was counted but failed no check, such as "allowed by the experiment".

    Return "" if a threshold or a check on this anomaly has not passed, because the anomaly may then be forbidden after
    all.
    """
    if any(each.metric == anomaly.counted_as and each.result != Verdict.PASS for each in thresholds_of(run)):
        return ""
    durability = run.verdict.checks.get(DURABILITY) if run.verdict else None
    if anomaly.counted_as == "lost-writes" and run.verdict and DURABILITY in run.verdict.waived:
        return "allowed by the experiment"
    if anomaly.counted_as == "lost-writes" and durability and durability.result is Verdict.PASS:
        return "in conflicts, which the promise allows"
    for check in _checks(run):
        if check.result is not Verdict.PASS and check.anomaly and anomaly.counted_as in check.anomaly.counted_as:
            return ""
        if any(anomaly.counted_as in damage.counted_as for damage in check.damage):
            return ""  # The check has failed for a part of this count.
    return "violates no check"


def _ruled_out_rows(run: StoredRun, *, has_anomaly: bool, has_checks: bool) -> list[SummaryRow]:
    """Return the row that says what the checks have proven, such as "no write lost, no stale read"."""
    phrases = ruled_out_anomalies(run)[:MAX_RULED_OUT]
    if phrases:
        return [SummaryRow(CONSISTENCY, printable(", ".join(phrases)), _tally(run))]
    if has_anomaly:
        return []  # "no violation" would seem to deny the tolerated anomaly in the row above.
    return [SummaryRow(CONSISTENCY, "no violation" if has_checks else "not checked", _tally(run))]


def _overlap_of_leaders(run: StoredRun) -> list[SummaryRow]:
    """Return a row that says for how long two nodes claimed to lead, or that they never did.

    A pattern that stores data gets no such row, because the checks of its data tell whether an overlap did any damage.
    """
    info = run.recording.info
    overlap = overall_value(run, "dual-leader-time")
    if overlap is None:
        return []
    is_election = info.workload in ("leadership", "none")
    if overlap.value and (is_election or info.has_real_programs):
        length = format_measured(overlap, "s", at_least="at least")
        return [SummaryRow(CONSISTENCY, f"two nodes claimed to be leader for {length}")]
    # "At least 0 s" does not rule out an overlap. Below "2 leaders elected in term 2", the row would seem to deny it.
    if is_election and not overlap.is_lower_bound and not failed_checks(run):
        return [SummaryRow(CONSISTENCY, "never two leaders at once")]
    return []


def _checks(run: StoredRun) -> list[CheckResult]:
    return list(run.verdict.checks.values()) if run.verdict else []


def _tally(run: StoredRun) -> str:
    """Return a remark such as "2 of 5 checks failed", or "" for a run without checks."""
    results = [check.result for check in _checks(run)]
    total = count_text(len(results), "check")
    if Verdict.FAIL in results:
        return f"{results.count(Verdict.FAIL)} of {total} failed"
    if Verdict.UNKNOWN in results:
        return f"{results.count(Verdict.PASS)} of {total} passed"
    return f"{total} passed" if results else ""


# Downtime.


def downtime_rows(run: StoredRun) -> list[SummaryRow]:
    """Return a row for the longest outage, followed by rows for the outages that this number leaves out.

    A run without clients has no outages to measure. Its row gives the time without a leader instead.
    """
    info = run.recording.info
    if info.setup.is_counterexample:
        return [SummaryRow(DOWNTIME, "not measured", "a counterexample has no real timing")]
    if measured := threshold_on(run, DOWNTIME) or overall_value(run, DOWNTIME):
        others = [*wider_gap(run.recording, measured), *further_outages(run.recording)]
        rows = [SummaryRow(DOWNTIME, printable(text), remark) for text, remark in others]
        return [_longest_outage_row(run, measured), *rows]

    failover = overall_value(run, "failover-time")
    failover_s = failover.value if failover and failover.value else 0
    leaderless_s = max((check.leaderless_ns for check in _checks(run)), default=0) / NS_PER_S
    # `failover-time` covers only some faults of a plan, so a check may have seen a longer time without a leader.
    if leaderless_s > failover_s:
        return [SummaryRow(DOWNTIME, f"at least {leaderless_s:.1f} s without a leader")]
    if failover and not info.load.is_scripted:
        row = row_of(run, "failover-time", failover)
        return [row._replace(name=DOWNTIME, value=f"{row.value} until failover to a new leader")]
    return [SummaryRow(DOWNTIME, "not measured", _why_not_measured(run))]


def _longest_outage_row(run: StoredRun, measured: MeasuredValue | ThresholdResult) -> SummaryRow:
    """Return the row that gives one outage with its own bounds, or says that none was seen."""
    recording = run.recording
    whom = longest_outage_phrase(recording)
    if measured.bounds and not measured.value and not measured.is_lower_bound:
        value = join_nonempty(" ", NO_OUTAGE, whom, f"({resolution_text(recording)})")
        return row_of(run, DOWNTIME, measured)._replace(value=printable(value), number=NO_OUTAGE)
    row = row_of(run, DOWNTIME, with_bounds_of_longest(recording, measured))
    return row._replace(value=printable(join_nonempty(" ", row.value, whom)))


def _why_not_measured(run: StoredRun) -> str:
    if not run.metrics:
        return ""
    if run.recording.info.load.is_scripted:
        return f"only {count_text(len(workload_calls(run.recording)), 'request')}"
    if run.recording.info.load.has_clients:
        return "there was no load"
    return "no fault deposed a leader"


# Faults.


def fault_rows_without_anomaly(run: StoredRun) -> list[SummaryRow]:
    """Return the faults behind a run that has failed although its data is whole: it stopped, or missed a threshold."""
    recording = run.recording
    if restart := fatal_last_restart(recording):
        nodes = abbreviate(list(restart.nodes))
        return [SummaryRow(FAULT, printable(f"a {restart.stop} of {nodes} after the final reads"))]
    if failed_checks(run) or run.controls:
        blame = blame_of(run)
    else:
        faults = tuple(_behind_threshold(run))
        is_cause = recording.info.has_real_programs and are_one_cause(recording, faults)
        blame = Blame(causes=faults) if is_cause else Blame(earlier=faults)
    return _fault_rows(recording, blame) or [_no_fault_row(recording)]


def _no_fault_row(recording: Recording) -> SummaryRow:
    has_faults = bool(Phases.of(recording).faults)
    return SummaryRow(FAULT, "this failure could not be attributed to a fault" if has_faults else "none was injected")


def _fault_rows(recording: Recording, blame: Blame) -> list[SummaryRow]:
    rows = []
    if blame.causes:
        rows.append(SummaryRow(FAULT, _faults_text(recording, blame.causes)))
    if blame.earlier:
        is_one_fault = len({fault.row.name for fault in blame.earlier}) == 1
        remark = REMARKS_ON_EARLIER_FAULTS[blame.acquittal].format(them="it" if is_one_fault else "any one of them")
        rows.append(SummaryRow(FAULT, _faults_text(recording, blame.earlier), remark))
    return rows


def _faults_text(recording: Recording, faults: Sequence[FaultPeriod]) -> str:
    """Describe a few faults with their times. Of more, give only the names, or what they do if they have none."""
    if len(faults) <= MAX_FAULTS:
        return printable("; ".join(_describe(recording, fault) for fault in faults))
    counts: Counter[str] = Counter()
    for fault in faults:
        row = fault.row
        counts[row.name if row.fault.name else fault_clause(row, recording.info.nodes, NO_ROLES)] += 1
    if len(counts) > MAX_NAMED_FAULTS:
        counts = Counter(fault.row.kind for fault in faults)
    return printable("; ".join(name if count == 1 else f"{name} ({count} times)" for name, count in counts.items()))


def _describe(recording: Recording, fault: FaultPeriod) -> str:
    text = fault_clause(fault.row, recording.info.nodes, roles_at(recording, fault.row, fault.start_ns))
    if not recording.info.setup.is_counterexample:
        text += time_phrase(fault, Phases.of(recording).end_ns)
    has_own_name = fault.row.name != fault.row.kind
    return f"{fault.row.name}: {text}" if has_own_name else text


def _behind_threshold(run: StoredRun) -> Sequence[FaultPeriod]:
    """Return the faults that may have made the run miss its first failed threshold.

    If the threshold names a fault, we return that fault. For downtime, lost writes and stale reads, we return the
    faults behind the longest outage or the anomaly. For other metrics, any fault of the run may be the cause.
    """
    faults = Phases.of(run.recording).faults
    missed = next((each for each in thresholds_of(run) if each.result == Verdict.FAIL), None)
    if missed is None:
        return ()
    if missed.fault:
        return [each for each in faults if each.row.name == missed.fault]
    if missed is threshold_on(run, DOWNTIME):
        return faults_behind_downtime(run.recording)
    if causes := causes_of_metric(run.recording, missed.metric):
        return [fault for cause in causes for fault in cause.faults]

    # No fault is to blame if the system already missed the threshold before the first fault.
    return () if _was_missed_before_faults(run, missed) else faults


def _was_missed_before_faults(run: StoredRun, threshold: ThresholdResult) -> bool:
    before = _value_before_faults(run, threshold)
    if before is None or before.value is None:
        return False
    was_too_low = threshold.min is not None and before.value < threshold.min
    was_too_high = threshold.max is not None and before.value > threshold.max
    return was_too_low or was_too_high


def _value_before_faults(run: StoredRun, threshold: ThresholdResult) -> MeasuredValue | None:
    """Return the value that the operations which a threshold selects had before the first fault."""
    if not run.metrics:
        return None
    # `side` names a node or a side of a partition. There are no sides before the faults, so all clients stand in.
    node = "" if threshold.side in SIDES else threshold.side
    return run.metrics.find(
        threshold.metric,
        phase="before",
        f=threshold.f or "",
        node=node or "",
        region=threshold.region or "",
        type=threshold.type or "",
    )
