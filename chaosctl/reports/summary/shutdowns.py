"""Sentences and rows about what happened when chaosctl stopped real programs.

A *graceful shutdown* sends SIGTERM, as a deployment of a new version does. We tell what such stops cost the clients,
and which programs ignored the signal.

A *step* is a group of faults after which the run waits for the system to recover.
"""

import math
from collections.abc import Iterator

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.drains import Drain, drains_of, refused_connection_count
from chaosctl.analysis.facts.steps import RecordedStep, recorded_steps
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.event_types.runner import Killed, StepRepeated
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.reports.summary.rows import SummaryRow, number_text
from chaosctl.support.text import abbreviate
from chaosctl.support.units import NS_PER_MS, to_ns


def deployment_rows(run: StoredRun) -> list[SummaryRow]:
    """Return what it cost the clients that nodes were stopped cleanly, one at a time."""
    spans = []
    nodes = set()
    nodes_by_fault: dict[str, set[str]] = {}
    for step, _stop in _graceful_shutdowns(run.recording):
        fault = step.faults[0]
        if len(fault.row.targets) == 1:
            spans.append((fault.start_ns, step.end.time))
            nodes.add(fault.row.targets[0])
            nodes_by_fault.setdefault(step.end.fault, set()).update(fault.row.targets)

    calls = []
    for call in workload_calls(run.recording):
        if any(start_ns <= call.ended_ns and call.due_ns < end_ns for start_ns, end_ns in spans):
            calls.append(call)
    if not calls or not run.metrics:
        return []

    failed_count = sum(not call.is_in_time for call in calls)
    downtimes = [value for value in run.metrics.values_of("downtime") if value.fault in nodes_by_fault]
    note = ""
    if downtimes:
        longest = max(downtimes, key=lambda downtime: downtime.value or 0)
        note = "downtime " + number_text(run, "downtime", longest)
        if longest.value and len(nodes) > 1:
            note += f" at the restart of {name_nodes(sorted(nodes_by_fault[longest.fault]))}"
    restart = "a rolling restart" if len(nodes) > 1 else "a graceful restart"
    return [SummaryRow("deployment", f"{restart} failed {failed_count} of {len(calls)} operations", note)]


def drain_rows(recording: Recording) -> list[SummaryRow]:
    """Return whether the programs finished their requests after SIGTERM, apart from the connections they refused."""
    drains = drains_of(recording)
    if not (drains and recording.info.load.has_clients):
        return []
    refused_count = sum(refused_connection_count(recording, drain) for drain in drains)
    note = f"{count_text(refused_count, 'new connection')} refused" if refused_count else ""
    return [SummaryRow("draining", _drain_text(drains), note)]


def _drain_text(drains: list[Drain]) -> str:
    if not any(drain.is_watched for drain in drains):
        return "not tested: chaosctl cannot see this program's requests in flight"
    in_flight_count = sum(drain.in_flight_count for drain in drains)
    if not in_flight_count:
        return "not tested: no request was caught in flight at SIGTERM"
    requests = count_text(in_flight_count, "request")
    if dropped_count := sum(drain.dropped_count for drain in drains):
        return f"SIGTERM dropped {dropped_count} of {requests} in flight"
    longest_ns = max(max(drain.finished_after_ns, default=0) for drain in drains)
    return f"{requests} in flight finished within {math.ceil(longest_ns / NS_PER_MS)} ms of SIGTERM"


def ignored_signals(recording: Recording) -> Iterator[str]:
    """Yield a sentence if a node was killed because it had not stopped in time."""
    grace_by_node = {}
    for step, stop in _graceful_shutdowns(recording):
        fault = step.faults[0]
        deadline_ns = fault.start_ns + to_ns(stop.kill_after)
        for kill in events_of(recording, Killed):
            if kill.node in fault.row.targets and deadline_ns <= kill.time <= step.end.time and step.end.has_recovered:
                grace_by_node[kill.node] = stop.kill_after
    if grace_by_node:
        nodes = abbreviate(sorted(grace_by_node))
        grace_s = min(grace_by_node.values())
        yield f"{nodes} did not exit within {grace_s:g} s of SIGTERM, and had to be killed."


def repeated_steps(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each step that was repeated, because the system stood still at the first try."""
    for step in events_of(recording, StepRepeated):
        yield (
            f"The system made no progress in {step.faults[0]}. It may still have been recovering from the previous"
            " step, so only a second attempt after a cool-down counts."
        )


def _graceful_shutdowns(recording: Recording) -> Iterator[tuple[RecordedStep, Crash]]:
    """Yield the steps whose only fault is a SIGTERM."""
    for step in recorded_steps(recording):
        fault = step.faults[0].row.fault
        if len(step.faults) == 1 and isinstance(fault, Crash) and fault.is_graceful_shutdown():
            yield step, fault
