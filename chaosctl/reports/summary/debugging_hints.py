"""Hints at why a user's program got its verdict, such as a broadcast storm or an error on stderr.

A check says what went wrong. A hint guesses why, from mistakes that are common, and never changes the verdict. Reports
show the hints below the reasons for the verdict:

    n2 wrote to stderr: KeyError: 'messages'
    Clients waited 0.5 s before the final reads. To wait longer, use `settle`.

Only a user's own program gets hints. The protocols that come with chaosctl (patterns) do not.
"""

import re
from collections.abc import Iterable, Iterator

from chaosctl.analysis.facts.visibility import visibility_of
from chaosctl.analysis.facts.visibility.accesses import kept_somewhere
from chaosctl.analysis.verdict.gravity import Gravity, gravity_of
from chaosctl.experiment.guarantees import PROMISES, promises_for
from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.runner import Exited
from chaosctl.recording.events import events_of
from chaosctl.recording.files.folder import read_log_tail, safe_join
from chaosctl.recording.files.node_logs import has_timed_logs
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult, VerdictDocument
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.wording.formatting import format_rounded
from chaosctl.support.units import NS_PER_S

ERROR_LINE = re.compile(r"^(?!\s).*(error|exception|panic|fatal|abort|killed)", re.IGNORECASE)
"""Matches a line of stderr that names an error. Indented lines are stack frames, and do not match."""

MAX_LINE_CHARS = 200

MAX_MESSAGES_PER_LINK = 10
"""More messages than this per operation and link suggest a broadcast storm."""

FINAL_READ_CHECKS = ("set-full", "counter-bounds", "eventual-consistency")
"""Checks of the final reads, which can fail because the nodes had too little time to converge."""


def likely_causes(run: StoredRun) -> Iterator[str]:
    """Yield a sentence for each likely cause. Built-in patterns and unfinished runs get none."""
    verdict = run.verdict
    if run.recording.info.subject_kind == "pattern" or verdict is None:
        return
    yield from _unsupported_operations(run)
    if verdict.verdict != "pass":
        yield from _failures_by_design(run, verdict)
        yield from _broadcast_storm_hint(run)
        yield from _why_final_reads_were_stale(run, verdict)
        # For a failed run whose log lines have times, `details/log_quotes.py` chooses better lines to quote.
        if verdict.verdict != "fail" or not has_timed_logs(run):
            yield from _stderr_of_suspects(run, verdict)


def _unsupported_operations(run: StoredRun) -> Iterator[str]:
    operations = {call.invoked.f for call in calls_of(run.recording) if call.error == "not-supported"}
    if operations:
        yield f"Not tested, because the program does not support it: {', '.join(sorted(operations))}."


def _broadcast_storm_hint(run: StoredRun) -> Iterator[str]:
    """Point out far more messages than it would take for every node to tell every other."""
    messages = overall_value(run, "messages-per-operation")
    if messages is None or messages.value is None:
        return
    links = len(run.recording.info.nodes) ** 2
    if messages.value > MAX_MESSAGES_PER_LINK * links:
        yield (
            f"Nodes sent {format_rounded(messages.value, '')} messages per operation. "
            "They may forward the same messages endlessly (a broadcast storm)."
        )


def _stderr_of_suspects(run: StoredRun, verdict: VerdictDocument) -> Iterator[str]:
    """Quote the last error of each node that appears in the evidence or exited unexpectedly."""
    in_evidence = {evidence.node for check in verdict.checks.values() for evidence in check.evidence}
    exited = {event.node for event in events_of(run.recording, Exited) if not event.expected}
    for node in run.recording.info.nodes:
        if node not in in_evidence and node not in exited:
            continue
        if line := _last_error(run, node):
            yield f"{node} wrote to stderr: {line}"


def _last_error(run: StoredRun, node: str) -> str | None:
    """Return the last line of stderr that names an error, or else its last line. Return None if it is empty."""
    log = safe_join(run.folder, "nodes", node, "stderr.log")
    lines = [line for line in read_log_tail(log) if line.strip()]
    if not lines:
        return None
    errors = [line for line in lines if ERROR_LINE.search(line)]
    quoted = errors[-1] if errors else lines[-1]
    return quoted.strip()[:MAX_LINE_CHARS]


def _why_final_reads_were_stale(run: StoredRun, verdict: VerdictDocument) -> Iterator[str]:
    """Explain why the final reads may have returned old values, if a check of them failed."""
    has_failed = any(check.result == "fail" for name, check in verdict.checks.items() if name in FINAL_READ_CHECKS)
    # The check `counter-no-stale-reads` demands that every read is up to date. If it ran, waiting longer is no remedy.
    if not has_failed or "counter-no-stale-reads" in verdict.checks:
        return
    visibility = visibility_of(run.recording)
    if not visibility.is_guess and visibility.lost - kept_somewhere(visibility.lost, visibility.reads):
        return  # No node has the write any more, so no wait would bring it back.

    calls = calls_of(run.recording)
    workload_end_ns = max((call.last.time for call in calls if not call.invoked.final), default=0)
    final_reads_ns = min((call.invoked.time for call in calls if call.invoked.final), default=None)
    if final_reads_ns is None:
        return

    if _reads_seq_kv(run, since_ns=final_reads_ns):
        yield "Nodes read from seq-kv, which may return stale values. After a write there, a node reads fresh ones."
    elif final_reads_ns > workload_end_ns:
        waited_s = (final_reads_ns - workload_end_ns) / NS_PER_S
        yield f"Clients waited {waited_s:.1f} s before the final reads. To wait longer, use `settle`."


def _reads_seq_kv(run: StoredRun, since_ns: int) -> bool:
    """Return whether a node read from Maelstrom's sequentially consistent store."""
    reads = (row for row in run.recording.messages() if row.dest == "seq-kv" and row.type == "read")
    return any(read.time >= since_ns for read in reads)


# Failures by design. A service may guarantee less than chaosctl assumes. With a *promise* such as "eventual", the user
# declares the weaker guarantee, and chaosctl checks that instead.


def _failures_by_design(run: StoredRun, verdict: VerdictDocument) -> Iterator[str]:
    """Yield what the user could declare in the experiment file to accept the failure."""
    info = run.recording.info
    failed = {name: check for name, check in verdict.checks.items() if check.result == "fail"}
    if not failed:
        return
    is_black_box = not info.sees_messages and "effects" not in verdict.checks  # Only its answers to clients are known.
    if is_black_box and not verdict.as_expected:
        # A lost write is rarely by design, and a user who silenced it with a promise would hide the worst kind of bug.
        promises = _available_promises(info)
        if promises and not _may_have_lost_writes(run.recording, failed.values()):
            yield f"If this is by design, set a promise in [expect]: {', '.join(promises)}."
        # A lock that expires seems to have two holders, unless the check knows its lease.
        if "mutual-exclusion" in failed and not info.workload_options.get("lease"):
            yield 'If the lock expires, set its TTL in [workload.options], such as lease = "2s".'
    yield from _crashed_servers_that_forget(run.recording)


def _available_promises(info: RunInfo) -> list[str]:
    """Return the promises that the file may still set. Those about leaders need a service that has one."""
    names = [name for name in promises_for(info.workload) if name not in info.contract.promises]
    if info.leader_event:
        return names
    return [name for name in names if not PROMISES[name].is_about_leaders]


def _may_have_lost_writes(recording: Recording, failed: Iterable[CheckResult]) -> bool:
    """Return whether a check has found a loss, or some node lacks an acknowledged write at the end."""
    if any(gravity_of(check) is Gravity.LOST_DATA for check in failed):
        return True
    visibility = visibility_of(recording)
    return bool(visibility.lost or visibility.unreplicated or visibility.pending)


def _crashed_servers_that_forget(recording: Recording) -> Iterator[str]:
    """Yield a hint for each server that was crashed, and that is known not to keep all its data through a crash."""
    crashes = [row for row in recording.faults if row.is_crash_start]
    for name, why in recording.info.service.forgetful_servers.items():
        if any(name in crash.targets for crash in crashes):
            yield why
