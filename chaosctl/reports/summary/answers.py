"""Was data harmed, for how long was it down, and which fault did it? Every report begins with these answers.

    ✗ consistency  36 acknowledged writes lost (2 of 5 checks failed)
      downtime     0.22 s for the majority, 1.00 s for the clients of n2
      fault        a partition isolates n2 (leader) from 1.000 s to 2.000 s

An answer claims only what was checked. So each of its phrases comes from one check, or from a metric that has samples.
"""

from collections.abc import Iterator, Sequence
from math import inf

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.checks.isolation.levels import LEVELS
from chaosctl.analysis.history.files.findings import Rank, Verdict
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.reports.details.harm import blamed_faults, doubled_count, failed_checks
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.summary.rows import Row, row_of, threshold_on
from chaosctl.reports.timeline.facts import roles_at
from chaosctl.reports.timeline.outages import downtime_notes, downtime_phrases, fault_behind_downtime
from chaosctl.reports.wording.fault_text import fault_clause, time_phrase
from chaosctl.reports.wording.formatting import format_measured, join_nonempty
from chaosctl.support.text import printable

MAX_PHRASES = 2
MAX_FAULTS = 3

OF_LIVENESS = ("answers", "leader-replaced")
"""Like the checks of `Rank.PROGRESS`, these say nothing about data."""

HARMS_OF_WORKLOAD = {
    "{assets} lost or created": ("conservation",),
    "transaction half done": ("atomic-commit", "eventual-atomicity"),
    "order lost": ("orders-kept",),
    "item oversold": ("never-oversold",),
    "task lost": ("no-task-lost",),
    "lock held twice": ("mutual-exclusion",),
    "ID given twice": ("unique-ids",),
    "message lost or skipped": ("kafka",),
    "effect applied twice": ("single-effect", "sold-once", "one-effect-a-task"),
}
"""What a workload is about, with the checks that look for it. After a pass, the answer is "no" and these words."""

OTHER_HARMS = {
    "message delivered twice": ("single-delivery",),
    "work lost or doubled": ("effects", "changes"),
    "wrong answer": ("linearizable", "echo", "ack-truth", "statement-order", "counter-sums", "cache-reads"),
    "account overdrawn": ("no-overdraft", "never-overdrawn"),
    "forbidden anomaly of isolation": (*LEVELS, "long-fork"),
    "two values chosen": ("agreement",),
    "replicas that stay different": ("convergence", "log-agreement"),
    "two leaders in one term": ("election-safety",),
    "two leaders at work": ("one-effective-leader", "leases-disjoint", "one-leader-serves"),
    "lasting split brain": ("leader-steps-down",),
    "crash overlooked": ("strong-completeness",),
}
"""These say less than a count of lost writes or stale reads, so they are used only if no such harm was found."""


def consistency_row(run: StoredRun) -> Row:
    """Return the harm that the run has found, or else the harm that it has ruled out."""
    checks = run.verdict.checks if run.verdict else {}
    of_safety = {
        name: check for name, check in checks.items() if check.rank is not Rank.PROGRESS and name not in OF_LIVENESS
    }
    result = Verdict.worst([check.result for check in of_safety.values()])
    findings = [*_checked(run, HARMS_OF_WORKLOAD), *_counted(run)]
    if not any(is_harm for _, is_harm in findings):
        findings += _checked(run, OTHER_HARMS)
    harms = [text for text, is_harm in findings if is_harm]
    leaders = list(_overlap_of_leaders(run))
    is_data_harmed = any(check.rank is Rank.DATA for check in failed_checks(run).values())
    is_open = any(check.result == "unknown" for check in of_safety.values()) or not run.recording.complete

    if is_data_harmed or is_open:
        phrases = harms or ["data harmed" if is_data_harmed else "not proven"]
    elif harms:  # The first finding is about the worst harm, so a reader wants to know if that is absent.
        phrases = [*harms, *(f"but {text}" for text, is_harm in findings[:1] if not is_harm)][:MAX_PHRASES]
    else:
        phrases = [text for text, _ in findings[: MAX_PHRASES - len(leaders)]]
    if result is Verdict.FAIL and not harms:
        phrases.insert(0, f"{next(name for name in failed_checks(run) if name in of_safety)} violated")

    note = _tally([check.result for check in checks.values()])
    if harms and result is Verdict.PASS and not failed_checks(run):
        note += ", which allow that"
    value = ", ".join([*phrases, *leaders]) or ("no violation" if of_safety else "not checked")
    return Row("consistency", printable(value), note if checks else "", "" if result is Verdict.PASS else result)


def downtime_row(run: StoredRun) -> Row:
    """Return the longest outage, and what other clients suffered. Without clients, a takeover is all there is."""
    info = run.recording.info
    if info.is_counterexample:
        return Row("downtime", "not measured", "a counterexample has no true times")
    if measured := threshold_on(run, "downtime") or overall_value(run, "downtime"):
        phrases = list(downtime_phrases(run.recording, row_of(run, "downtime", measured).value))
        row = row_of(run, "downtime", measured, list(downtime_notes(run.recording)), "first" if phrases[1:] else "")
        return row._replace(value=printable(", ".join(phrases)))
    takeover = overall_value(run, "takeover-time")
    checks = run.verdict.checks.values() if run.verdict else ()
    leaderless_s = max((check.counts.get("leaderless_ms", 0) / 1000 for check in checks), default=0)
    if leaderless_s > ((takeover and takeover.value) or 0):  # The metric covers only some faults of a plan.
        return Row("downtime", f"at least {leaderless_s:.1f} s without a leader")
    if takeover and not info.is_scripted:
        row = row_of(run, "takeover-time", takeover)
        return row._replace(name="downtime", value=f"{row.value} until the takeover by a new leader")
    why = (
        "a script asks too rarely"
        if info.is_scripted
        else "there was no load"
        if info.has_clients
        else "no fault has ended a leader's term"
    )
    return Row("downtime", "not measured", why if run.metrics else "")


def fault_row(run: StoredRun) -> Row:
    """Return the fault behind a failure. It says so if the run has none to blame."""
    recording, phases = run.recording, Phases.of(run.recording)
    blamed = blamed_faults(run) if failed_checks(run) else _behind_threshold(run)
    clauses = []
    for fault in blamed[:MAX_FAULTS]:
        name = "" if fault.row.name == fault.row.kind else fault.row.name
        clause = fault_clause(fault.row, recording.info.nodes, roles_at(recording, fault.start_ns))
        time = "" if recording.info.is_counterexample else time_phrase(fault, phases.end_ns)
        clauses.append(join_nonempty(": ", name, clause + time))
    without = "the run does not tie this failure to one fault" if phases.faults else "none was injected"
    note = f"any or all of {len(blamed)} faults" if blamed[1:] and not recording.info.is_stepwise else ""
    return Row("fault", printable("; ".join(clauses)) or without, note)


def _behind_threshold(run: StoredRun) -> Sequence[FaultPeriod]:
    """Return the fault behind the first missed threshold: its own, that of the longest outage, or the only one."""
    faults = Phases.of(run.recording).faults
    missed = next((each for each in (run.verdict.thresholds if run.verdict else ()) if each.result == "fail"), None)
    if missed is None:
        return ()
    if missed.fault:
        return [each for each in faults if each.row.name == missed.fault]
    if missed is threshold_on(run, "downtime"):
        return list(filter(None, [fault_behind_downtime(run.recording)]))
    before = overall_value(run, missed.metric, "before")
    was_met = before is None or (missed.min or -inf) <= (before.value or 0) <= (
        inf if missed.max is None else missed.max
    )
    return faults if was_met and len(faults) == 1 else ()


def _tally(results: list[Verdict]) -> str:
    total = count_text(len(results), "check")
    if Verdict.FAIL in results:
        return f"{results.count(Verdict.FAIL)} of {total} failed"
    return f"{results.count(Verdict.PASS)} of {total} passed" if Verdict.UNKNOWN in results else f"{total} passed"


def _checked(run: StoredRun, harms: dict[str, tuple[str, ...]]) -> Iterator[tuple[str, bool]]:
    """Yield a phrase for each harm that the checks have decided, and whether they found it."""
    checks = run.verdict.checks if run.verdict else {}
    for harm, names in harms.items():
        results = [checks[name].result for name in names if name in checks]
        if results and (result := Verdict.worst(results)) is not Verdict.UNKNOWN:
            words = harm.format(assets="money" if run.recording.info.workload == "bank" else "money or goods")
            yield (words, True) if result is Verdict.FAIL else (f"no {words}", False)


def _counted(run: StoredRun) -> Iterator[tuple[str, bool]]:
    """Yield the same for the metrics. They also show harm that the design allows, and so no check looks for."""
    noun = "message" if run.recording.info.workload in ("queue", "bank", "order") else "write"
    lost, stale = overall_value(run, "lost-writes"), overall_value(run, "stale-reads")
    if lost and lost.value:
        yield f"{'at least ' * lost.is_lower_bound}{count_text(int(lost.value), f'acknowledged {noun}')} lost", True
    elif lost and lost.is_lower_bound and stale and stale.value:  # Later writes have covered what those reads missed.
        yield f"{noun}s may be lost", True
    elif lost and lost.samples:
        yield f"no lost {noun} seen" if lost.is_lower_bound else f"no {noun} lost", False
    if doubled := doubled_count(run):
        yield f"{count_text(doubled, noun)} doubled", True
    if stale and stale.value:
        yield f"{round(stale.value * stale.samples)} of {stale.samples} reads stale", True
    elif stale and stale.samples:
        yield "no stale read", False
    if (damaging := overall_value(run, "damaging-writes")) and damaging.value:
        yield f"{count_text(int(damaging.value), 'write')} of an old leader accepted", True


def _overlap_of_leaders(run: StoredRun) -> Iterator[str]:
    """Yield for how long two nodes led. In a pattern with data, its checks of that data tell whether it mattered."""
    info, overlap = run.recording.info, overall_value(run, "dual-leader-time")
    is_election = info.workload in ("leadership", "none") and not info.is_counterexample
    if overlap and overlap.value and (is_election or info.has_real_programs):
        yield f"two nodes claimed to lead for {format_measured(overlap, 's', at_least='at least')}"
    elif overlap and is_election and not overlap.is_lower_bound:
        yield "never two leaders at once"
