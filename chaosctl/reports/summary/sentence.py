"""The one sentence that tells what happened in a run: its faults, how the system reacted, and the outcome.

    n2 crashed before sending delivered, so n1 retried, and 1 of 1 transfers was applied twice.
    n2 (leader) crashed, then n5 took over, and all 10 checks passed.
    chaosctl injected 20 faults (crash, partition, pause), and then all 4 checks passed.

Each part is a recorded fact. The word "so" follows only faults to which the evidence leads (`details/blame.py`),
because it claims a cause. Other faults are followed by "then", which claims only an order.
"""

from collections import Counter
from collections.abc import Sequence

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.files.findings import Verdict
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.reports.details.blame import blame_of
from chaosctl.reports.details.harms import failed_checks, found_harms
from chaosctl.reports.summary.reasons import unmet_threshold
from chaosctl.reports.timeline.facts import roles_at
from chaosctl.reports.wording.fault_text import past_fault_clause
from chaosctl.support.text import abbreviate, as_clause, printable

MAX_TOLD_FAULTS = 3
"""A sentence with more clauses is hard to read, so further faults are only counted."""


def sentence_of(run: StoredRun) -> str:
    """Return the sentence for a run with any verdict, or without one. It is printable."""
    recording = run.recording
    faults: Sequence[FaultPeriod] = _effective_faults(recording)
    link = "and then"
    if failed_checks(run):
        blame = blame_of(run)
        faults = blame.causes or blame.earlier
        link = "so" if blame.causes else link
    text = _outcome(run)
    if faults:
        text = f"{_faults_clause(recording, faults)}, {link} {text}"
    if not text.startswith(recording.info.nodes):
        text = text[0].upper() + text[1:]
    return printable(f"{text}.")


def _effective_faults(recording: Recording) -> list[FaultPeriod]:
    ineffective = {row.occurrence for row in recording.faults if row.phase == "healed" and not row.touched}
    return [fault for fault in Phases.of(recording).faults if fault.row.occurrence not in ineffective]


def _faults_clause(recording: Recording, faults: Sequence[FaultPeriod]) -> str:
    if len(faults) > MAX_TOLD_FAULTS:
        kinds = [kind for kind, _ in Counter(fault.row.kind for fault in faults).most_common()]
        return f"{len(faults)} faults were injected ({abbreviate(kinds)})"
    nodes = recording.info.nodes
    return ", ".join(past_fault_clause(each.row, nodes, roles_at(recording, each.start_ns)) for each in faults)


def _outcome(run: StoredRun) -> str:
    verdict = run.verdict
    if verdict is None:
        return "the run ended without a verdict"
    if verdict.verdict == Verdict.UNKNOWN:
        return "the run proved neither a pass nor a failure"
    harms = found_harms(run)
    if failed := failed_checks(run):
        return f"the checks found {harms[0].text}" if harms else f"{next(iter(failed))} failed"
    for threshold in verdict.thresholds:
        if threshold.result == Verdict.FAIL:
            return as_clause(unmet_threshold(run, threshold))
    if verdict.verdict == Verdict.FAIL:
        return "the run failed"
    passed = f"{count_text(len(verdict.checks), 'check')} passed"
    return f"{passed}, with {harms[0].text}" if harms else passed
