"""The answer of a run: the reason for its verdict, and then one sentence on what else a reader would ask first.

    pass     The data stayed consistent. The system was down for 0.21–0.24 s, and 20 of 600 requests timed out.
    fail     A partition isolated n1 (leader), so 36 acknowledged writes were lost. Every request succeeded.
    fail     n1 exited unexpectedly at 0.517 s with status 1: 'ValueError: no peer to gossip with'.
    unknown  Fault "loss" had no effect: it affected no node and no message.
    unknown  The downtime was 6.1 s, against a limit of 5 s, but that proves nothing. The machine was busy: ...

So a failure begins with what has failed, and an unknown verdict with what is missing or in doubt.
Neither begins with good news.
The word "so" follows only a fault without which the failure does not happen (`findings/blame.py`).
For a real program, the second sentence says instead where the failure first showed (`origin.py`).
"""

from collections.abc import Sequence
from enum import Enum, auto

from chaosctl.analysis.checks import DURABILITY, STAYS_READABLE
from chaosctl.analysis.checks.consensus.stale_leaders import Fencing
from chaosctl.analysis.checks.data_types.readable_records import describe_first_error
from chaosctl.analysis.checks.evidence import at_time
from chaosctl.analysis.facts.requests.survivors import nodes_serving_through
from chaosctl.analysis.facts.run.fault_impact import effective_occurrences
from chaosctl.analysis.facts.run.node_lifetimes import downtimes_of, own_exits
from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.analysis.facts.run.steps import early_stop
from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import vanished_writes
from chaosctl.analysis.facts.visibility.counters import final_shortfall
from chaosctl.analysis.facts.visibility.unreplicated import ANY_REPLICA
from chaosctl.analysis.findings.blame import Blame, blame_of, fault_behind_command
from chaosctl.analysis.findings.onset import step_control_of
from chaosctl.analysis.metrics import measures_damage
from chaosctl.analysis.verdict.checking import skipped_checks
from chaosctl.analysis.verdict.missed_thresholds import faults_of_missed_requests
from chaosctl.experiment.suggestions import join_names
from chaosctl.faults.fault import Fault
from chaosctl.faults.node_faults import Crash, Pause
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import (
    CheckResult,
    Damage,
    Rank,
    ThresholdResult,
    Verdict,
    VerdictDocument,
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
from chaosctl.reports.details.tables import overall_value, unit_of
from chaosctl.reports.screen.clients import brief_clauses, clients_clause, requests_clause
from chaosctl.reports.screen.layout import COLUMNS, INDENT
from chaosctl.reports.screen.origin import origin_clauses
from chaosctl.reports.screen.values import NOT_MEASURED, measured_text
from chaosctl.reports.timeline.facts import leader_role_at
from chaosctl.reports.wording.fault_text import past_fault_clause
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.threshold_text import (
    missed_threshold_clause,
    threshold_text,
)
from chaosctl.support.text import as_clause, capitalized, printable
from chaosctl.support.units import END_OF_TIME

ELECTION_DATA_TYPES = ("leadership", "none")
"""They store no data. What they must keep consistent is who the leader is."""

STATELESS_DATA_TYPES = ("echo", "unique-ids")
"""Clients store nothing in them, so only the responses can be wrong."""

MAX_CAUSES = 2
"""More would not fit in the sentence, which then has only their names."""

CONSISTENT = "the data stayed consistent"
NOTHING_WRONG = "no wrong data was seen"
LOSS_NOT_RULED_OUT = "no response was wrong, but a lost write could have gone unnoticed"


def answer_of(run: StoredRun, *, names_all_damage: bool = False) -> str:
    """Return the printable answer of a run with any verdict, or without one.

    It names only the gravest damage. Where no list of the failed checks follows it, use `names_all_damage`.
    """
    verdict = run.verdict
    if verdict is None:
        clauses = [as_clause(note) for note in run.recording.notes[:1]] or ["the run has no verdict"]
    elif doubted := _limit_doubted_for_machine(run):
        measurement, *others = _clauses_of_missed_limit(run, doubted)
        clauses = [f"{measurement}, but that proves nothing", as_clause(doubted.claim), *others]
    elif verdict.verdict is Verdict.UNKNOWN:
        clauses = [as_clause(verdict.claim), "" if has_tested_nothing(run) else data_clause(run)]
    elif verdict.verdict is Verdict.FAIL:
        failure, *others = _clauses_of_failure(run)
        if step_control_of(run):  # Its result takes the room of the other clauses.
            others = [clause for clause in others if clause == _exit_clause(run)]
        further_damage = _further_damage_clause(run) if names_all_damage else ""
        clauses = [failure, *_origin_and_stop_clauses(run), further_damage, *others]
        if _main_unreadable(run):
            first_error = as_clause(describe_first_error(run.recording))
            clauses = [failure, first_error, _stop_clause(run), further_damage, _exit_clause(run)]
    else:
        clauses = [data_clause(run), clients_clause(run)]
    names = ("chaosctl", *run.recording.info.nodes)
    return printable(" ".join(f"{capitalized(clause, names)}." for clause in clauses if clause))


def _clauses_of_failure(run: StoredRun) -> list[str]:
    """Return the gravest thing that has failed, and then what it leaves open about the data or the clients."""
    if exception := _exception_clause(run):
        return [exception]
    if missed := _missed_limit(run):
        return _clauses_of_missed_limit(run, missed)
    if clauses := _clauses_of_fatal_start(run):
        return clauses
    if main_anomaly(run) or _first_failed(run, is_about_data=True):
        return [data_clause(run), _exit_clause(run) or clients_clause(run)]
    if exited := _exit_clause(run):
        return [exited, _down_for_good_clause(run.recording), data_clause(run)]
    return [_first_failed(run, is_about_data=False), data_clause(run)]


def _down_for_good_clause(recording: Recording) -> str:
    """Return which nodes of a service exited under load and were never started again, or ""."""
    if recording.info.subject_kind != "service" or early_stop(recording):
        return ""
    exited = {event.node for event in own_exits(recording) if not event.was_starting}
    down = [node for node, each in downtimes_of(recording).items() if each[-1].started_ns == END_OF_TIME]
    nodes = sorted(exited.intersection(down))
    return f"{name_nodes(nodes)} stayed down for the rest of the run" if nodes else ""


def _clauses_of_fatal_start(run: StoredRun) -> list[str]:
    """Tell a version that does not start, and who kept serving. That exit also fails `progress`, but is told once."""
    failed = failed_checks(run)
    rollout = failed.get("rolls-out")
    exits = next((check for check in failed.values() if check.has_exits), None)
    if len(failed) != 2 or not (rollout and rollout.evidence and exits and exits.evidence) or main_anomaly(run):
        return []
    exit_ns = exits.evidence[0].time_ns
    if exit_ns is None or exit_ns != rollout.evidence[0].time_ns:
        return []
    survivors = nodes_serving_through(run.recording, exit_ns)
    serving = f"{name_nodes(survivors)} kept serving" if survivors else ""
    data = "no check found wrong data" if is_data_intact(run) else ""
    return [as_clause(rollout.claim), join_nonempty(", and ", serving, clients_clause(run)), data]


def _origin_and_stop_clauses(run: StoredRun) -> list[str]:
    """Return where a failure first showed, unless it is the very failure to recover that has stopped the run."""
    stop = early_stop(run.recording)
    if stop and not stop.is_budget_spent and not _first_failed(run, is_about_data=True):
        return [_stop_clause(run)]
    return [*origin_clauses(run), _stop_clause(run)]


def _stop_clause(run: StoredRun) -> str:
    """Return that chaosctl has stopped a failed run to protect its cluster, or "" if it has not."""
    stop = early_stop(run.recording)
    if stop is None:
        return ""
    clause = f"chaosctl stopped the run {at_time(stop.time)}, because {stop.why}"
    return f"{clause}, so the outage is a lower bound" if stop.is_budget_spent else clause


def _main_unreadable(run: StoredRun) -> CheckResult | None:
    """Return the finding of unreadable records if it is the gravest damage. Its claim names the versions."""
    anomaly = main_anomaly(run)
    return failed_checks(run)[STAYS_READABLE] if anomaly and anomaly.check == STAYS_READABLE else None


def _further_damage_clause(run: StoredRun) -> str:
    """Return the damage of failed checks besides the gravest, or "". After an exception, it may be a mere effect."""
    main = main_anomaly(run)
    if main is None or _exception_clause(run):
        return ""
    others = [anomaly for anomaly in found_anomalies(run) if anomaly.check and anomaly != main]
    return ", and ".join(anomaly.damage.clause for anomaly in others if anomaly.damage)


def brief_answer(run: StoredRun) -> str:
    """Return the answer in a few words, for a list with one line for each run."""
    verdict = run.verdict
    if verdict is None:
        return as_clause(answer_of(run))
    if exception := _exception_clause(run):
        return printable(exception)
    if anomaly := main_anomaly(run):
        return printable(anomaly.text)
    if verdict.verdict is Verdict.PASS:
        return printable(_brief_pass(run))
    return printable(_brief_reason(run, verdict))


def _brief_reason(run: StoredRun, verdict: VerdictDocument) -> str:
    if missed := _missed_limit(run):
        return _brief_miss(run, missed)
    if (doubted := _limit_doubted_for_machine(run)) and doubted.is_suspected:
        return f"{_brief_miss(run, doubted)}, but the machine was busy"
    if verdict.verdict is Verdict.UNKNOWN:
        return as_clause(verdict.claim)
    return _first_failed(run, is_about_data=True) or _clauses_of_failure(run)[0]


def _brief_miss(run: StoredRun, missed: ThresholdResult) -> str:
    value = measured_text(run, missed.metric, missed) or NOT_MEASURED
    return f"missed {threshold_text(missed, unit_of(run, missed.metric))} with {value}"


def _brief_pass(run: StoredRun) -> str:
    parts = [f"checks passed (allowed: {anomaly.text})" for anomaly in found_anomalies(run)[:1]]
    if not parts and _proof_of(run) is _Proof.DATA:
        parts = ["ended consistent" if _fractured_reads(run) else "data consistent"]
    return ", ".join([*parts, *brief_clauses(run)]) or data_clause(run)


def has_tested_nothing(run: StoredRun) -> bool:
    """Return whether the verdict is unknown, and none of the run's faults had an effect."""
    if run.verdict is None or run.verdict.verdict is not Verdict.UNKNOWN or not run.recording.complete:
        return False
    return bool(run.recording.faults) and not effective_occurrences(run.recording)


def _exception_clause(run: StoredRun) -> str:
    """Return the exception that has ended a node, or "". It is the whole answer: other findings may be its effects."""
    return next((as_clause(check.why) for check in failed_checks(run).values() if check.has_exception), "")


def _exit_clause(run: StoredRun) -> str:
    return next((as_clause(check.claim) for check in failed_checks(run).values() if check.has_exits), "")


# The data.


def data_clause(run: StoredRun) -> str:
    """Return what happened to the data: its gravest damage, or a violated invariant, or what the checks have shown.

    It is "" if they have found nothing, but are undecided.
    """
    if unreadable := _main_unreadable(run):
        return as_clause(unreadable.claim)
    anomaly = main_anomaly(run)
    if anomaly and anomaly.damage and anomaly.counted_as == "unreplicated-writes":
        return _disagreement_clause(run, anomaly.damage)
    if anomaly and anomaly.damage and anomaly.counted_as == "lost-writes" and run.recording.info.has_real_programs:
        return anomaly.damage.clause + _extent_of_loss(run.recording)
    if anomaly and anomaly.damage:
        return _with_causes(run.recording, blame_of(run, anomaly.check), anomaly.damage.clause)
    if finding := _first_failed(run, is_about_data=True):
        return f"{finding}, but no check found wrong data" if is_data_intact(run) else finding
    return _tolerated_clause(run) or _intact_data_clause(run)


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
    return f", and reads missed {len(vanished)} more that never came back" if vanished else ""


def _first_failed(run: StoredRun, *, is_about_data: bool) -> str:
    """Return the finding of the gravest failed check of the data, or else of progress, or "" if none has failed."""
    for name, check in failed_checks(run).items():
        if is_about_consistency(check) == is_about_data:
            return as_clause(check.claim) or f"the check {name} failed"
    return ""


def _with_causes(recording: Recording, blame: Blame, outcome: str) -> str:
    """Tell a single fault before its outcome, or only name the faults if the sentence would not fit on a line."""
    faults = blame.causes
    if not blame.explains_all:
        return outcome
    if len(faults) > MAX_CAUSES:
        return _with_fault_names(faults, outcome)
    event = _past_event(recording, faults[0])
    if occasion := fault_behind_command(faults, recording):
        return f"{_past_event(recording, occasion)}, and then {event}, so {outcome}"
    if len(faults) == 1 and len(f"{INDENT}{event}, so {outcome}.") <= COLUMNS:
        return f"{event}, so {outcome}"
    return _with_named_causes(recording, faults, outcome)


def _with_named_causes(recording: Recording, faults: Sequence[FaultPeriod], outcome: str) -> str:
    """Name one or two faults by their kinds, or by their targets if their kind is the same."""
    nouns = [_noun_of(fault.row.fault) for fault in faults]
    if len(set(nouns)) == len(nouns):
        return f"because of {' and '.join(nouns)}, {outcome}"
    both = " and ".join(_past_event(recording, fault) for fault in faults)
    if faults[0].row.targets != faults[1].row.targets and len(f"{INDENT}{both}") <= COLUMNS:
        return f"{both}, so {outcome}"
    return _with_fault_names(faults, outcome)


def _with_fault_names(faults: Sequence[FaultPeriod], outcome: str) -> str:
    names = list(dict.fromkeys(f'"{fault.row.name}"' for fault in faults))  # A fault may repeat.
    noun = "fault" if len(names) == 1 else "faults"
    return f"because of the {noun} {join_names(names)}, {outcome}"


def _past_event(recording: Recording, fault: FaultPeriod) -> str:
    leaders = leader_role_at(recording, fault.row, fault.start_ns)
    return past_fault_clause(fault.row, recording.info.nodes, leaders)


def _noun_of(fault: Fault) -> str:
    if isinstance(fault, Pause):
        return "the pause"
    if not isinstance(fault, Crash):
        return fault.noun_phrase(None)
    return "the wiped disk" if fault.disk == "wipe" else f"the {fault.stop_kind}"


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
        outcome = "but the stale one did no work" if _has_idle_stale_leader(run) else "which no check forbids"
        return f"two nodes claimed to be leader for {measured_text(run, 'dual-leader-time', overlap)}, {outcome}"
    return "there were never two leaders at once" if overlap and not overlap.is_lower_bound else ""


def _has_idle_stale_leader(run: StoredRun) -> bool:
    return Fencing.anomaly in denied_anomalies(run)


# Thresholds.


def _missed_limit(run: StoredRun) -> ThresholdResult | None:
    """Return the threshold that has failed a run whose checks have not. A limit on damage to the data comes first."""
    missed = [threshold for threshold in run.thresholds if threshold.result is Verdict.FAIL]
    if failed_checks(run) or run.verdict is None or run.verdict.verdict is not Verdict.FAIL:
        return None
    return min(missed, key=lambda threshold: not measures_damage(threshold.metric), default=None)


def _limit_doubted_for_machine(run: StoredRun) -> ThresholdResult | None:
    """Return the measured threshold that a busy machine has left unknown, if the verdict is so for that reason."""
    verdict = run.verdict
    if verdict is None or verdict.verdict is not Verdict.UNKNOWN:
        return None
    doubted = [threshold for threshold in run.thresholds if threshold.disturbance and threshold.value is not None]
    if all(threshold.metric != verdict.cause for threshold in doubted):
        return None
    return min(doubted, key=lambda threshold: not threshold.is_suspected)  # A missed one comes first.


def _clauses_of_missed_limit(run: StoredRun, missed: ThresholdResult) -> list[str]:
    """Tell the missed limit, and then what became of the data and the clients, unless the limit is about that."""
    clause = _missed_threshold_clause(run, missed)
    first_missed = next((threshold for threshold in run.thresholds if threshold.result is Verdict.FAIL), None)
    if missed.is_suspected or run.recording.info.has_real_programs:  # No control run has tested a fault.
        clause = _with_faults_of_its_time(run.recording, missed, clause)
    elif missed is first_missed:  # Control runs judge only that one.
        clause = _with_causes(run.recording, blame_of(run), clause)
    if missed.metric == "dual-leader-time" and _has_idle_stale_leader(run):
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
    nouns = []
    for period in faults:
        victims = f" of {name_nodes(period.row.targets)}" if period.row.fault.stops_node_as else ""
        nouns.append(_noun_of(period.row.fault) + victims)
    return f"with {' and '.join(dict.fromkeys(nouns))}, {clause}"


def _missed_threshold_clause(run: StoredRun, threshold: ThresholdResult) -> str:
    value = measured_text(run, threshold.metric, threshold) or NOT_MEASURED
    return missed_threshold_clause(threshold, unit_of(run, threshold.metric), value)
