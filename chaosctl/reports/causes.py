"""Hints at why a user's program got its verdict, such as a broadcast storm or an error on stderr."""

import json
import math
import re
from collections.abc import Iterator

from chaosctl.experiment.promises import PROMISES, promises_for
from chaosctl.history.calls import Call, calls_of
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
    """Yield a sentence for each likely cause. Built-in patterns get none."""
    if run.recording.info.pattern or run.verdict is None:
        return
    calls = calls_of(run.recording)
    refused = sorted({call.invoked.f for call in calls if call.error == "not-supported"})
    if refused:
        yield f"Not tested, because the program does not support it: {', '.join(refused)}."
    if run.verdict.verdict == "pass":
        if effects := run.verdict.checks.get("effects"):
            yield effects.why  # It says how long chaosctl waited for late duplicates.
        return
    if run.recording.info.is_service and not run.verdict.as_expected and "effects" not in run.verdict.checks:
        yield from _weaker_promises(run, run.verdict)
    yield from _broadcast_storm(run)
    checks = run.verdict.checks
    may_lag = "counter-current" not in checks
    if may_lag and any(checks[name].valid == "fail" for name in FINAL_READ_CHECKS if name in checks):
        yield from _stale_final_reads(run, calls)
    yield from _stderr_of_suspects(run, run.verdict)


def _broadcast_storm(run: StoredRun) -> Iterator[str]:
    links = len(run.recording.info.nodes) ** 2
    sent = value_of(run, "messages-per-operation")
    if sent is not None and sent.value is not None and sent.value > MAX_MESSAGES_PER_LINK * links:
        rate = f"Nodes sent {brief(sent.value, '')} messages per operation"
        yield f"{rate}. They may pass on the same messages without end (a broadcast storm)."


def _stderr_of_suspects(run: StoredRun, verdict: Findings) -> Iterator[str]:
    """Quote the last error of each node that appears in the evidence or exited on its own."""
    suspects = {evidence.node for check in verdict.checks.values() for evidence in check.evidence}
    suspects |= {event.node for event in events_of(run.recording, Exited) if not event.expected}
    for node in run.recording.info.nodes:
        if node in suspects and (line := _last_error(run, node)):
            yield f"{node} wrote to stderr: {line}"


def _weaker_promises(run: StoredRun, verdict: Findings) -> Iterator[str]:
    """Suggest weaker `promise` values that would allow the behaviour which the checks rejected."""
    info = run.recording.info
    failed = {name for name, check in verdict.checks.items() if check.valid == "fail"}
    disks = _crashed_disks(run, verdict)
    may_be_loss = bool(disks and failed - {"progress", "answers"})
    may_help = {
        "eventual": bool(failed & {"linearizable", "cache-reads", "counter-current"}),
        "cache": bool(failed & {"linearizable", "eventual-reads"}),
        "at-least-once": "single-delivery" in failed,
        "no-fsync": may_be_loss and "lose-unsynced" in disks,
        "no-durability": may_be_loss,
    }
    for name in promises_for(info.workload):
        if may_help[name] and name not in info.promises:
            value = json.dumps([*info.promises, name] if info.promises else name)
            yield f"If {PROMISES[name].allows}, write promise = {value} in [expect]."
    if "mutual-exclusion" in failed and not info.workload_options.get("lease"):
        yield 'If the lock expires, write its time in [workload.options], such as lease = "2s".'


def _crashed_disks(run: StoredRun, verdict: Findings) -> set[str | None]:
    """Return the `disk` setting of each crash up to the last violation. Only stepwise runs can blame a crash."""
    if not run.recording.info.is_stepwise:
        return set()
    failed = [check for check in verdict.checks.values() if check.valid == "fail"]
    times_ns = [evidence.time_ns for check in failed for evidence in check.evidence if evidence.time_ns]
    last_ns = max(times_ns, default=math.inf)
    return {row.details.get("disk") for row in run.recording.faults if row.kind == "crash" and row.time <= last_ns}


def _stale_final_reads(run: StoredRun, calls: list[Call]) -> Iterator[str]:
    """Explain why final reads may be stale: seq-kv returns old values, or the settle time was short."""
    last_ns = max((call.last.time for call in calls if not call.invoked.final), default=0)
    first_ns = min((call.invoked.time for call in calls if call.invoked.final), default=0)
    reads = (row for row in run.recording.messages() if row.dest == "seq-kv" and row.type == "read")
    if first_ns and any(row.time >= first_ns for row in reads):
        yield "Nodes read from seq-kv, which may return old values. After a write there, a node reads the newest ones."
    elif first_ns > last_ns:
        yield f"Clients waited {(first_ns - last_ns) / 1e9:.1f} s before the final reads. To wait longer, use `settle`."


def _last_error(run: StoredRun, node: str) -> str:
    """Return the last line that names an error, or else the last line; empty if there is none."""
    lines = [line for line in last_lines(below(run.folder, "nodes", node, "stderr.log")) if line.strip()]
    errors = [line for line in lines if ERROR_LINE.search(line)]
    return (errors or lines or [""])[-1].strip()[:MAX_LINE_CHARS]
