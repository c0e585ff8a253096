"""The answer of a run: one sentence on what happened to the data, and one on what happened to the clients.

    The data stayed consistent. The majority was down for 0.21–0.24 s, and the minority for 2.00–2.04 s.
    A partition isolated n1 (leader), so 36 acknowledged writes were lost. The system was down for 0.36–0.41 s.

A missed threshold, a lack of progress or the reason of an unknown verdict takes the place of the second sentence.
The word "so" follows only a fault without which the failure does not happen (`details/blame.py`).
"""

from collections.abc import Sequence
from math import isclose

from msgspec.structs import replace

from chaosctl.analysis.checks import DURABILITY
from chaosctl.analysis.facts.drains import drains_of
from chaosctl.analysis.facts.phases import ALL, FAULTS, FaultPeriod, Phases
from chaosctl.analysis.facts.steps import recorded_steps
from chaosctl.analysis.metrics import measures_damage
from chaosctl.analysis.metrics.degradation import DegradedPeriod, degraded_periods
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate
from chaosctl.analysis.verdict.checking import skipped_checks
from chaosctl.analysis.verdict.losses import losses_of
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.calls import Call
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Damage, Rank, ThresholdResult, Verdict, VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.anomalies import (
    failed_checks,
    found_anomalies,
    is_about_consistency,
    main_anomaly,
    may_hide_loss,
)
from chaosctl.reports.details.blame import blame_of, causes_of_anomaly
from chaosctl.reports.details.failed_requests import failures_at_startup, failures_without_fault
from chaosctl.reports.details.tables import overall_value, unit_of
from chaosctl.reports.screen.layout import COLUMNS, INDENT
from chaosctl.reports.screen.strip import has_many_faults
from chaosctl.reports.screen.values import NOT_MEASURED, measured_text
from chaosctl.reports.timeline.facts import roles_at
from chaosctl.reports.timeline.outage_words import outage_text
from chaosctl.reports.timeline.shown_outages import (
    ListedOutage,
    counted_outages,
    cut_off_outages,
    faults_behind_downtime,
    outages_of_some_clients,
)
from chaosctl.reports.wording.fault_text import past_fault_clause
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.reports.wording.threshold_text import missed_limit_text, scope_text
from chaosctl.support.text import as_clause, printable
from chaosctl.support.units import NS_PER_S

ELECTION_WORKLOADS = ("leadership", "none")
"""They store no data. What they must keep consistent is who the leader is."""

CONSISTENT = "the data stayed consistent"
NOTHING_WRONG = "no wrong data was seen"
CONSISTENT_IN_THE_END = "the data ended consistent, but some reads saw a partial commit, as designed"

LATENCY_RISE = 2
"""The answer mentions a latency that is this many times as high during faults as before them."""


def answer_of(run: StoredRun) -> str:
    """Return the printable answer of a run with any verdict, or without one."""
    verdict = run.verdict
    if verdict is None:
        clauses = [first_clause(note) for note in run.recording.notes[:1]] or ["the run has no verdict"]
    elif has_tested_nothing(run):
        clauses = [_why_unknown(verdict)]
    elif exception := _exception_clause(run):
        clauses = [exception]
    elif missed := _missed_limit_on_damage(run):
        clauses = [_missed_threshold_clause(run, missed), clients_clause(run)]
    else:
        clauses = [data_clause(run), _decisive_clause(run, verdict) or clients_clause(run)]
    return printable(" ".join(_sentence(run.recording, clause) for clause in clauses if clause))


def brief_answer(run: StoredRun) -> str:
    """Return the answer in a few words, for a list with one line for each run."""
    verdict = run.verdict
    if verdict is None:
        return as_clause(answer_of(run))
    if exception := _exception_clause(run):
        return printable(exception)
    if anomaly := main_anomaly(run):
        return printable(anomaly.text)
    if verdict.verdict is not Verdict.PASS:
        return printable(_first_failed(run, is_about_data=True) or _brief_reason(run, verdict))
    parts = [anomaly.text for anomaly in found_anomalies(run)[:1]]
    if data_clause(run) in (CONSISTENT, CONSISTENT_IN_THE_END):
        parts = ["data consistent"]
    metric = "downtime" if counted_outages(run.recording) else "availability"
    if value := measured_text(run, metric, overall_value(run, metric)):
        parts.append(f"{metric} {value}")
    return printable(", ".join(parts) or data_clause(run))


def _brief_reason(run: StoredRun, verdict: VerdictDocument) -> str:
    missed = [threshold for threshold in verdict.thresholds if threshold.result is Verdict.FAIL]
    if missed and not failed_checks(run):
        return _missed_threshold_clause(run, missed[0])
    return _decisive_clause(run, verdict)


def has_tested_nothing(run: StoredRun) -> bool:
    """Return whether the verdict is unknown, and none of the run's faults had an effect."""
    rows = run.recording.faults
    if run.verdict is None or run.verdict.verdict is not Verdict.UNKNOWN or not run.recording.complete:
        return False
    return bool(rows) and not any(row.phase == "healed" and row.touched for row in rows)


def first_clause(text: str) -> str:
    """Return the first sentence of a text without its full stop. What follows it is detail or advice."""
    return as_clause(text.partition(". ")[0])


def _exception_clause(run: StoredRun) -> str:
    """Return the exception that has ended a node, or "". It is the whole answer: other findings may be its effects."""
    return next((check.why.removesuffix(".") for check in failed_checks(run).values() if check.has_exception), "")


def _sentence(recording: Recording, clause: str) -> str:
    first_word = clause.partition(" ")[0]
    if clause.startswith(recording.info.nodes) or "." in first_word:  # The name of a node or a file keeps its case.
        return f"{clause}."
    return f"{clause[:1].upper()}{clause[1:]}."


# The data.


def data_clause(run: StoredRun) -> str:
    """Return what happened to the data: its gravest damage, or a violated invariant, or what the checks have shown."""
    anomaly = main_anomaly(run)
    if anomaly and anomaly.damage:
        causes = causes_of_anomaly(run, anomaly)
        if len(causes) == 1 and _explains_all(run, anomaly.damage, anomaly.counted_as):
            return _with_cause(run.recording, causes[0], _damage_clause(anomaly.damage))
        return _damage_clause(anomaly.damage)
    return _first_failed(run, is_about_data=True) or _tolerated_clause(run) or _intact_data_clause(run)


def _missed_limit_on_damage(run: StoredRun) -> ThresholdResult | None:
    """Return a threshold that has failed the run for its data, such as a limit on lost writes."""
    missed = [threshold for threshold in run.thresholds if threshold.result is Verdict.FAIL]
    on_damage = [threshold for threshold in missed if measures_damage(threshold.metric)]
    return on_damage[0] if on_damage and not failed_checks(run) else None


def _explains_all(run: StoredRun, damage: Damage, counted_as: str | None) -> bool:
    """Return whether the causes explain all damage. For a real program, each fault is blamed only for its own part."""
    if not run.recording.info.has_real_programs:
        return True
    blame = blame_of(run)
    if damage.is_total and counted_as != "lost-writes":  # Only its first case was traced to a fault.
        return blame.causes == Phases.of(run.recording).faults
    return not blame.earlier and all(loss.candidates == blame.causes for loss in losses_of(run.recording))


def _first_failed(run: StoredRun, *, is_about_data: bool) -> str:
    """Return the finding of the gravest failed check of the data, or else of progress, or "" if none has failed."""
    for name, check in failed_checks(run).items():
        if is_about_consistency(check) == is_about_data:
            return first_clause(check.why) or f"the check {name} failed"
    return ""


def _with_cause(recording: Recording, fault: FaultPeriod, outcome: str) -> str:
    """Tell the fault before its outcome, or only name it if the sentence would not fit on a line."""
    roles = roles_at(recording, fault.row, fault.start_ns)
    leaders = {node: "leader" for node, role in roles.items() if role.startswith("leader")}
    event = past_fault_clause(fault.row, recording.info.nodes, leaders)
    if len(f"{INDENT}{event}, so {outcome}.") <= COLUMNS:
        return f"{event}, so {outcome}"
    cause = fault.row.fault
    noun = f"the {cause.stop_kind}" if isinstance(cause, Crash) else cause.noun_phrase(None)
    return f"because of {noun}, {outcome}"


def _tolerated_clause(run: StoredRun) -> str:
    """Return the gravest damage that fails no check, and why the run may pass all the same."""
    anomaly = next(iter(found_anomalies(run)), None)
    if anomaly is None or anomaly.damage is None:
        return ""
    clause = _damage_clause(anomaly.damage)
    if run.verdict is None or run.verdict.verdict is not Verdict.PASS:
        return clause
    if any(threshold.metric == anomaly.counted_as for threshold in run.thresholds):
        return f"{clause}, which the file allows"
    return f"{clause}, which no check forbids"


def _damage_clause(damage: Damage) -> str:
    """Return "1 transfer was applied twice", or "2 final reads had a wrong sum"."""
    predicate = f"was {damage.effect}" if damage.amount == 1 else f"were {damage.effect}"
    if damage.effect.startswith("with "):
        predicate = damage.effect.replace("with", "had", 1)
    out_of = None if damage.out_of == damage.amount else damage.out_of
    return replace(damage, effect=predicate, out_of=out_of).text


def _intact_data_clause(run: StoredRun) -> str:
    """Return what a run without any anomaly has proven."""
    recording = run.recording
    checks = run.verdict.checks.values() if run.verdict else []
    results = [check.result for check in checks if is_about_consistency(check)]
    if not results:
        return "the data was not checked"
    if Verdict.UNKNOWN in results or not recording.complete:
        return "no anomaly was found, but the checks could not rule one out"
    if recording.info.workload in ELECTION_WORKLOADS:
        return _leaders_clause(run)
    if all(check.rank is not Rank.DATA for check in checks):
        return _leaders_clause(run) or NOTHING_WRONG
    return _consistent_data_clause(run)


def _consistent_data_clause(run: StoredRun) -> str:
    if may_hide_loss(run) or DURABILITY in skipped_checks(run.recording):
        return "no response was wrong, but a lost write could have gone unnoticed"
    if (fractured := overall_value(run, "fractured-reads")) and fractured.value:
        return CONSISTENT_IN_THE_END
    return CONSISTENT


def _leaders_clause(run: StoredRun) -> str:
    overlap = overall_value(run, "dual-leader-time")
    if overlap and overlap.value:
        if any(threshold.result is Verdict.FAIL for threshold in run.thresholds):  # It would seem to be the cause.
            return NOTHING_WRONG
        return f"two nodes claimed to be leader for {measured_text(run, 'dual-leader-time', overlap)}"
    return "there were never two leaders at once" if overlap and not overlap.is_lower_bound else ""


# The clients.


def _decisive_clause(run: StoredRun, verdict: VerdictDocument) -> str:
    """Return what has decided the verdict if that is not about the data, and otherwise ""."""
    if verdict.verdict is Verdict.UNKNOWN:
        return _why_unknown(verdict)
    if not main_anomaly(run) and (stall := _first_failed(run, is_about_data=False)):
        return _stall_clause(run, stall)
    missed = [threshold for threshold in verdict.thresholds if threshold.result is Verdict.FAIL]
    if not missed or failed_checks(run):
        return ""
    clause = _missed_threshold_clause(run, missed[0])
    if missed[0].metric == "downtime":
        return clause
    failures = "" if missed[0].metric == "availability" else _failures_clause(run)  # It would be a second percentage.
    return join_nonempty("; ", _outage_clause(run) or failures, clause)


def _stall_clause(run: StoredRun, finding: str) -> str:
    """Return a finding about progress without its details, which are in a note, and an outage that never ended."""
    clause = finding.partition(": ")[0]
    if any(outage.is_open for outage in counted_outages(run.recording)) and len(clause) <= COLUMNS // 2:
        return f"{clause}, and {_outage_clause(run)}"
    return clause


def _why_unknown(verdict: VerdictDocument) -> str:
    return first_clause((verdict.why_without_advice or verdict.why).removeprefix(f"{verdict.cause}: "))


def _missed_threshold_clause(run: StoredRun, threshold: ThresholdResult) -> str:
    quantity = join_nonempty(" ", threshold.metric, scope_text(threshold))
    if unit_of(run, threshold.metric) not in ("", "s", "ms", "share", "1/s"):  # Any other unit names what is counted.
        quantity = f"number of {quantity}"
    value = measured_text(run, threshold.metric, threshold) or NOT_MEASURED
    return (
        f"the {quantity} was {value}, but the limit is {missed_limit_text(threshold, unit_of(run, threshold.metric))}"
    )


def clients_clause(run: StoredRun) -> str:
    """Return what the clients suffered: an outage, or else failed requests, or else slow ones. It may be ""."""
    info = run.recording.info
    calls = demand_of(run.recording).calls
    if info.setup.is_counterexample:
        return ""
    if not calls:
        return _failover_clause(run)
    if info.load.is_scripted:
        return _script_clause(calls)
    return _outage_clause(run) or _failures_clause(run) or _success_clause(run)


def _script_clause(calls: Sequence[Call]) -> str:
    """Count the few requests of a script, because "0 %" may mean just one."""
    if len(calls) == 1:
        return "the only request succeeded" if calls[0].is_in_time else "the only request did not succeed"
    return f"{sum(call.is_in_time for call in calls)} of {len(calls)} requests succeeded"


def _failover_clause(run: StoredRun) -> str:
    failover = overall_value(run, "failover-time")
    return f"the failover took {measured_text(run, 'failover-time', failover)}" if failover else ""


def _outage_clause(run: StoredRun) -> str:
    """Return the longest outage of the system, and what else was worse for some clients. It may be ""."""
    recording = run.recording
    outages = counted_outages(recording)
    longest_s = max((outage.seconds for outage in outages), default=0)
    local = max(outages_of_some_clients(recording), key=lambda listed: listed.outage.seconds, default=None)
    is_minority = local is not None and _is_of_minority(recording, local.outage)
    system = "the majority" if is_minority and not has_many_faults(recording) else "the system"

    # Amid many failures, some come in a row by chance. That is no outage of its own.
    partial_s = max(map(_lost_seconds, degraded_periods(recording)), default=0)
    if local and local.outage.seconds > max(longest_s, partial_s):
        return _local_outage_clause(run, system, local)
    if not outages:
        return ""

    if not _failures_clause(run):
        return f"{_all_succeeded(run)}, but some had to wait out {_downtime_text(run)} of downtime"
    clause = f"{system} {_downtime_predicate(run, outages)}"
    if partial_s > longest_s:
        return f"{clause}, and {_failures_clause(run)}"
    return clause


def _local_outage_clause(run: StoredRun, system: str, local: ListedOutage) -> str:
    """Return the outage of some clients after what the others saw. `system` is the name for those others."""
    recording = run.recording
    homes = [home for home in (*recording.info.nodes, *recording.info.regions) if home in local.homes]
    victims = "the minority" if _is_of_minority(recording, local.outage) else f"the clients of {name_nodes(homes)}"
    length = outage_text(recording, [local.outage])
    if outages := counted_outages(recording):
        link = "for" if len(outages) == 1 else "one of"
        return f"{system} {_downtime_predicate(run, outages)}, and {victims} {link} {length}"
    if all(call.is_in_time for call in local.outage.missed):
        return f"{system} stayed up, but {victims} stalled for {length}"
    return f"{system} stayed up, but {victims} saw an outage of {length}"


def _is_of_minority(recording: Recording, outage: OutageEstimate) -> bool:
    has_sides = recording.info.has_quorum and bool(Phases.of(recording).named_sides)
    return has_sides and outage in cut_off_outages(recording)


def _downtime_predicate(run: StoredRun, outages: Sequence[OutageEstimate]) -> str:
    longest = max(outages, key=lambda outage: outage.seconds)
    length = join_nonempty(" ", _downtime_text(run), _step_of_longest_outage(run.recording))
    if len(outages) > 1:
        kind = f' for "{longest.f}"' if longest.f else ""
        return f"had {len(outages)} outages, the longest{kind} of {length}"
    return f'served no "{longest.f}" request for {length}' if longest.f else f"was down for {length}"


def _step_of_longest_outage(recording: Recording) -> str:
    """Return 'in step "crash-all"' for a stepwise run with more faults than the strip can tell apart, or else ""."""
    faults = faults_behind_downtime(recording)
    if not (faults and recording.info.setup.waits_for_recovery and has_many_faults(recording)):
        return ""
    steps = [step for step in recorded_steps(recording) if faults[-1] in step.faults]
    return f'in step "{steps[0].end.fault}"' if steps else ""


def _downtime_text(run: StoredRun) -> str:
    return measured_text(run, "downtime", overall_value(run, "downtime"))


def _lost_seconds(period: DegradedPeriod) -> float:
    """Return the length of a full outage in which as many requests would have failed as in this partial one."""
    return (period.end_ns - period.start_ns) / NS_PER_S * len(period.unserved) / period.due_count


def _failures_clause(run: StoredRun) -> str:
    for phase, words in ((FAULTS, " during the faults"), (ALL, "")):
        availability = overall_value(run, "availability", phase)
        if availability and availability.value is not None and not isclose(availability.value, 1):
            share = measured_text(run, "availability", availability)
            if run.recording.info.load.is_closed_loop:
                return f"clients were served for {share} of the time{words}"
            return f"{share} of the requests succeeded{words}"
    return ""


def _success_clause(run: StoredRun) -> str:
    before, during = (overall_value(run, "latency-p95", phase) for phase in ("before", FAULTS))
    if before and during and (during.value or 0) >= LATENCY_RISE * (before.value or 0) > 0:
        low, high = (measured_text(run, "latency-p95", each) for each in (before, during))
        return f"{_all_succeeded(run)}, but latency-p95 rose from {low} to {high}"
    return _all_succeeded(run)


def _all_succeeded(run: StoredRun) -> str:
    if failures_without_fault(run.recording) or failures_at_startup(run.recording):  # The metrics leave those out.
        return "after the startup, every request succeeded"
    if any(drain.has_dropped_probes for drain in drains_of(run.recording)):
        return "every request of the load succeeded"
    return "every request succeeded"
