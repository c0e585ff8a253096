"""Hints at why a user's program got its verdict, such as a broadcast storm or an error on stderr.

A check says what went wrong. A hint guesses why, from mistakes that are common, and never changes the verdict:

    n2 wrote to stderr: KeyError: 'messages'
    Clients waited 0.5 s before the final reads. To wait longer, use `settle`.

The final reads follow the workload, and show what the nodes hold in the end. A promise is the guarantee that a service
is held to (`promise` in `[expect]`). A service that fails may simply promise less than chaosctl assumes.
"""

import json
import math
import re
from collections.abc import Iterator

from chaosctl.experiment.promises import PROMISES, promises_for
from chaosctl.history.calls import calls_of
from chaosctl.history.event_types.runner import Exited
from chaosctl.history.events import events_of
from chaosctl.history.findings import Findings
from chaosctl.history.folder import StoredRun, below, last_lines
from chaosctl.reports.run_summary import value_of
from chaosctl.reports.words import brief

ERROR_LINE = re.compile(r"^(?!\s).*(error|exception|panic|fatal|abort|killed)", re.IGNORECASE)
"""Matches a line of stderr that names an error. Indented lines are stack frames, and do not match."""

MAX_LINE_CHARS = 200

MAX_MESSAGES_PER_LINK = 10
"""More messages than this per operation and link suggest a broadcast storm."""

FINAL_READ_CHECKS = ("set-full", "counter-sums", "eventual-reads")
"""Checks of the final reads, which can fail because the nodes had too little time to converge."""


def causes(run: StoredRun) -> Iterator[str]:
    """Yield a sentence for each likely cause. Built-in patterns and unfinished runs get none."""
    findings = run.verdict
    if run.recording.info.pattern or findings is None:
        return
    yield from _unsupported_operations(run)

    is_application = "effects" in findings.checks
    if findings.verdict == "pass":
        if is_application:
            yield findings.checks["effects"].why  # It says how long chaosctl waited for late duplicates.
        return

    failed = {name for name, check in findings.checks.items() if check.valid == "fail"}
    if run.recording.info.is_service and not is_application and not findings.as_expected:
        yield from _weaker_promises(run, findings, failed)
        yield from _undeclared_lease(run, failed)
    yield from _broadcast_storm(run)

    reads_may_lag = "counter-current" not in findings.checks
    if reads_may_lag and failed.intersection(FINAL_READ_CHECKS):
        yield from _stale_final_reads(run)
    yield from _stderr_of_suspects(run, findings)


def _unsupported_operations(run: StoredRun) -> Iterator[str]:
    operations = {call.invoked.f for call in calls_of(run.recording) if call.error == "not-supported"}
    if operations:
        yield f"Not tested, because the program does not support it: {', '.join(sorted(operations))}."


def _broadcast_storm(run: StoredRun) -> Iterator[str]:
    """Point out far more messages than it would take for every node to tell every other."""
    messages = value_of(run, "messages-per-operation")
    if messages is None or messages.value is None:
        return
    links = len(run.recording.info.nodes) ** 2
    if messages.value > MAX_MESSAGES_PER_LINK * links:
        yield (
            f"Nodes sent {brief(messages.value, '')} messages per operation. "
            "They may pass on the same messages without end (a broadcast storm)."
        )


def _stderr_of_suspects(run: StoredRun, findings: Findings) -> Iterator[str]:
    """Quote the last error of each node that appears in the evidence or exited on its own."""
    in_evidence = {evidence.node for check in findings.checks.values() for evidence in check.evidence}
    exited = {event.node for event in events_of(run.recording, Exited) if not event.expected}
    for node in run.recording.info.nodes:
        if node not in in_evidence and node not in exited:
            continue
        if line := _last_error(run, node):
            yield f"{node} wrote to stderr: {line}"


def _weaker_promises(run: StoredRun, findings: Findings, failed: set[str]) -> Iterator[str]:
    """Suggest each `promise` that would allow the behaviour which the `failed` checks rejected."""
    info = run.recording.info
    helpful = set(_promises_that_allow(failed, _disk_modes_of_crashes(run, findings)))
    for name in promises_for(info.workload):
        if name in helpful and name not in info.promises:
            value = [*info.promises, name] if info.promises else name
            yield f"If {PROMISES[name].allows}, write promise = {json.dumps(value)} in [expect]."


def _promises_that_allow(failed: set[str], disk_modes: set[str | None]) -> Iterator[str]:
    """Yield the promises under which the `failed` checks might pass. `disk_modes` is empty without a crash."""
    if failed & {"linearizable", "cache-reads", "counter-current"}:
        yield "eventual"
    if failed & {"linearizable", "eventual-reads"}:
        yield "cache"
    if "single-delivery" in failed:
        yield "at-least-once"

    failed_on_data = failed - {"progress", "answers"}
    if disk_modes and failed_on_data:
        yield "no-durability"
        if "lose-unsynced" in disk_modes:
            yield "no-fsync"


def _undeclared_lease(run: StoredRun, failed: set[str]) -> Iterator[str]:
    """Point out that a lock which expires seems to have two holders, unless the check knows its lease."""
    if "mutual-exclusion" in failed and not run.recording.info.workload_options.get("lease"):
        yield 'If the lock expires, write its time in [workload.options], such as lease = "2s".'


def _disk_modes_of_crashes(run: StoredRun, findings: Findings) -> set[str | None]:
    """Return the `disk` setting, such as "lose-unsynced", of each crash up to the last violation.

    Only a stepwise run can blame a crash, because it has one fault at a time. For other runs, the set is empty.
    """
    if not run.recording.info.is_stepwise:
        return set()

    violations_ns = []
    for check in findings.checks.values():
        if check.valid == "fail":
            violations_ns += [evidence.time_ns for evidence in check.evidence if evidence.time_ns]
    last_violation_ns = max(violations_ns, default=math.inf)

    crashes = [fault for fault in run.recording.faults if fault.kind == "crash"]
    return {crash.details.get("disk") for crash in crashes if crash.time <= last_violation_ns}


def _stale_final_reads(run: StoredRun) -> Iterator[str]:
    """Explain why the final reads may have returned old values."""
    calls = calls_of(run.recording)
    workload_end_ns = max((call.last.time for call in calls if not call.invoked.final), default=0)
    final_reads_ns = min((call.invoked.time for call in calls if call.invoked.final), default=None)
    if final_reads_ns is None:
        return

    if _reads_seq_kv(run, since_ns=final_reads_ns):
        yield "Nodes read from seq-kv, which may return old values. After a write there, a node reads the newest ones."
    elif final_reads_ns > workload_end_ns:
        waited_s = (final_reads_ns - workload_end_ns) / 1e9
        yield f"Clients waited {waited_s:.1f} s before the final reads. To wait longer, use `settle`."


def _reads_seq_kv(run: StoredRun, since_ns: int) -> bool:
    """Return whether a node read from Maelstrom's sequentially consistent store."""
    reads = (row for row in run.recording.messages() if row.dest == "seq-kv" and row.type == "read")
    return any(read.time >= since_ns for read in reads)


def _last_error(run: StoredRun, node: str) -> str:
    """Return the last line of stderr that names an error, or else its last line. Return "" if it is empty."""
    log = below(run.folder, "nodes", node, "stderr.log")
    lines = [line for line in last_lines(log) if line.strip()]
    if not lines:
        return ""
    errors = [line for line in lines if ERROR_LINE.search(line)]
    quoted = errors[-1] if errors else lines[-1]
    return quoted.strip()[:MAX_LINE_CHARS]
