"""Explains a missed threshold by the operations that missed it: whose they were, whom they asked, when, and the error.

    40 of 200 operations did not succeed in time, only at clients of n2.
    38 timed out: clients of n2 called n2, which was down, from 1.020 s to 2.920 s.
    2 failed with "connection-broken": clients of n2 called n2 at 0.990 s.

The most striking event of a run, such as an election, is often not the cause. In this example, operations failed only
because their clients kept asking a node that was down.

A metric that does not count operations, such as `leader-changes`, gets no such evidence. Neither does a threshold that
was missed because the system did too well, as when an experiment demands an outage that did not happen.
"""

from collections.abc import Callable, Collection, Sequence
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import at_time, count_text, time_text
from chaosctl.analysis.facts.run.phases import AFTER, ALL, FaultPeriod
from chaosctl.analysis.findings.losses import faults_between
from chaosctl.analysis.metrics import load as load_metric
from chaosctl.analysis.metrics.clients import LatencyPercentile
from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.analysis.metrics.demand import Demand, Slice, calls_in, demand_of
from chaosctl.analysis.metrics.downtime import recoveries_of
from chaosctl.analysis.metrics.latencies import latencies_by_slice, waited_ns
from chaosctl.analysis.metrics.metric import Observed
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.files.verdict_document import Evidence, ThresholdResult
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import NOT_SENT
from chaosctl.recording.spans import Span
from chaosctl.support.grouping import grouped
from chaosctl.support.units import NS_PER_MS, to_ns

MAX_GROUPS = 3
"""Operations are grouped by how they ended, such as with a timeout. At most this many groups get a sentence."""

MAX_NAMES = 5
"""A sentence counts the nodes if there are more than this."""


class _Missed(NamedTuple):
    """The operations that missed a threshold, and the start of a sentence about them."""

    calls: list[Call]
    claim: str


def explain_missed(threshold: ThresholdResult, selection: Slice, recording: Recording) -> list[Evidence]:
    """Return a summary, and then a sentence for each way in which the operations ended, the most frequent first."""
    find = _finder_for(threshold)
    missed = find(threshold, selection, recording) if find else None
    if missed is None or not missed.calls:
        return []

    demand = demand_of(recording)
    homes = {call.home for call in missed.calls}
    has_other_clients = not selection.node and any(route.node not in homes for route in demand.calls_by_route)
    only = f", only at clients of {_names(homes)}" if has_other_clients else ""

    by_outcome = grouped(sorted(missed.calls, key=attrgetter("due_ns")), lambda call: _outcome_text(call, demand))
    outcomes = sorted(by_outcome, key=lambda outcome: -len(by_outcome[outcome]))
    groups = [_describe_group(outcome, by_outcome[outcome], demand) for outcome in outcomes[:MAX_GROUPS]]
    return [Evidence(f"{missed.claim}{only}."), *groups]


def missed_span(threshold: ThresholdResult, selection: Slice, recording: Recording) -> Span | None:
    """Return the time span of the failed or slow operations that missed a threshold, or None if there are none."""
    find = _finder_for(threshold)
    if find is None or find in (_stale, _lost):  # Those operations succeeded, and the damage was done at another time.
        return None
    missed = find(threshold, selection, recording)
    if missed is None or not missed.calls:
        return None
    return min(call.due_ns for call in missed.calls), max(call.last.time for call in missed.calls)


def faults_of_missed_requests(threshold: ThresholdResult, recording: Recording) -> tuple[FaultPeriod, ...]:
    """Return the faults at the time of the operations that missed a threshold, unless one missed it before them all."""
    if threshold.missed_span_ns is None:
        return ()
    first_due_ns, last_ended_ns = threshold.missed_span_ns
    faults = faults_between(recording, first_due_ns, last_ended_ns)
    first_deadline_ns = first_due_ns + to_ns(recording.info.timeout)
    return faults if any(fault.start_ns <= first_deadline_ns for fault in faults) else ()


# Which operations missed the threshold.

_Finder = Callable[[ThresholdResult, Slice, Recording], _Missed | None]


def _finder_for(threshold: ThresholdResult) -> _Finder | None:
    """Return the function that finds the operations, or None if the metric has none or the system did too well."""
    when_too_high: dict[str, _Finder] = {
        "latency-p50": _slow,
        "latency-p95": _slow,
        "latency-p99": _slow,
        "latency-max": _slow,
        "operations": _of_type,
        "downtime": _of_longest_outage,
        "recovery-after-fault": _after_faults,
        "stale-reads": _stale,
        "lost-writes": _lost,
        "rpo": _lost,
    }
    when_too_low: dict[str, _Finder] = {"availability": _unserved, "throughput": _unserved}
    if threshold.type == "ok":
        when_too_low["operations"] = _unserved

    is_too_high = threshold.value is not None and threshold.max is not None and threshold.value >= threshold.max
    finders = when_too_high if is_too_high else when_too_low
    return finders.get(threshold.metric)


def _unserved(_threshold: ThresholdResult, selection: Slice, recording: Recording) -> _Missed:
    samples = demand_of(recording).by_slice.get(selection, [])
    calls = calls_in(sample for sample in samples if not sample.is_available(selection))
    return _Missed(calls, f"{_share(calls, selection, recording)} {_why_unavailable(calls)}")


def _why_unavailable(calls: Sequence[Call]) -> str:
    in_time_count = sum(call.is_in_time for call in calls)
    if not in_time_count:
        return "did not succeed in time"
    if in_time_count == len(calls):
        return "had to wait for the end of a fault"
    return "failed, or had to wait for the end of a fault"


def _slow(threshold: ThresholdResult, selection: Slice, recording: Recording) -> _Missed | None:
    metric = load_metric(threshold.metric)
    assert isinstance(metric, LatencyPercentile), "only a percentile has slow operations"
    assert threshold.max is not None, "the latency was too high"
    percentile = latencies_by_slice(recording)[selection].percentile(metric.percent)
    if percentile is None:
        return None
    is_weighted = recording.info.load.is_closed_loop
    answers = [call for call in demand_of(recording).calls_of(selection) if call.has_result]
    calls = [call for call in answers + percentile.counted if waited_ns(call) > threshold.max * NS_PER_MS]
    claim = f"{_share(calls, selection, recording)} took longer than {threshold.max:g} ms"
    return _Missed(
        calls, f"Without a rate, each operation is weighted by its duration. {claim}" if is_weighted else claim
    )


def _of_type(threshold: ThresholdResult, selection: Slice, recording: Recording) -> _Missed:
    demand = demand_of(recording)
    # Unlike a share, the count for the whole run includes the grace period.
    slices = [selection, selection._replace(phase=AFTER)] if selection.phase == ALL else [selection]
    due = calls_in(chain.from_iterable(demand.by_slice.get(each, []) for each in slices))
    calls = [call for call in due if demand.result_of(call) == threshold.type]
    return _Missed(calls, f'{len(calls)} of {count_text(len(due), "operation")} ended as "{threshold.type}"')


def _of_longest_outage(threshold: ThresholdResult, selection: Slice, recording: Recording) -> _Missed:
    counted = outages_of(recording).counted_for(selection, threshold.fault or "")
    longest = max(counted, key=lambda outage: outage.seconds)
    calls = [call for call in longest.missed if call.due_ns <= longest.end_ns and longest.start_ns <= call.ended_ns]
    noun = f"{longest.f} operation" if longest.f else "operation"
    claim = f"In the longest outage, {count_text(len(calls), noun)} failed or waited"
    return _Missed(calls, claim)


def _after_faults(_threshold: ThresholdResult, _selection: Slice, recording: Recording) -> _Missed:
    missed: dict[int, Call] = {}  # Several recoveries may have the same operation.
    for recovery in recoveries_of(recording):
        missed |= {call.invoked.index: call for call in recovery.missed if call.due_ns >= recovery.start_ns}
    calls = list(missed.values())
    claim = f"After the end of a fault, {count_text(len(calls), 'operation')} still failed or hung"
    return _Missed(calls, claim)


def _stale(threshold: ThresholdResult, selection: Slice, recording: Recording) -> _Missed:
    observed = Observed(recording)
    calls = []
    for call, is_stale in checked_reads(recording):
        is_on_side = selection.side in ("", observed.phases.side_at(call.node, call.invoked.time))
        if is_stale and is_on_side and selection.phase in observed.phases_of_anomaly(call.invoked.time):
            calls.append(call)
    claim = f"{len(calls)} of {count_text(threshold.samples, 'read')} missed an acknowledged write"
    return _Missed(calls, claim)


def _lost(_threshold: ThresholdResult, selection: Slice, recording: Recording) -> _Missed:
    phases = demand_of(recording).phases
    writes = lost_writes(recording).writes
    indexes = {write.row_index for write in writes if selection.phase in (ALL, phases.phase_at(write.time_ns))}
    calls = [call for call in calls_of(recording) if any(row.index in indexes for row in call.rows)]
    return _Missed(calls, "The system lost what these operations had written")


def _share(calls: Sequence[Call], selection: Slice, recording: Recording) -> str:
    """Return a text such as "40 of 200 operations", where 200 operations were due in the slice."""
    return f"{len(calls)} of {count_text(len(demand_of(recording).calls_of(selection)), 'operation')}"


# What those operations have in common.


def _outcome_text(call: Call, demand: Demand) -> str:
    """Return how an operation ended, in words that fit one operation as well as several."""
    if call.error == NOT_SENT:
        detail = call.last.error[-1] if call.last.error else ""
        return f"never left the client ({detail})"
    if call.has_timed_out:
        return "timed out"
    result = demand.result_of(call)
    if result in ("fail", "info", "refused"):
        return f'failed with "{call.last.error_label}"' if call.error else "failed"
    if result == "after-fault":
        return "got a response only after the fault"
    if result == "late":
        return "got a response after the timeout"
    return "got a response"


def _describe_group(outcome: str, calls: Sequence[Call], demand: Demand) -> Evidence:
    """Describe a group of operations that ended alike, and cite the middle operation as an example.

    `outcome` says how they ended, such as "timed out". `calls` must be in the order in which they were due.
    """
    homes = {call.home for call in calls}
    whom = _describe_asked_nodes(calls, demand.phases.faults)
    first, last = time_text(calls[0].due_ns), time_text(calls[-1].due_ns)
    when = at_time(calls[0].due_ns) if first == last else f"from {first} to {last}"
    if calls[0].has_result:
        outcome += f", in up to {max(call.latency_ns for call in calls) / NS_PER_MS:.0f} ms"
    verb = "would have called" if calls[0].error == NOT_SENT else "called"
    text = f"{len(calls)} {outcome}: clients of {_names(homes)} {verb} {whom} {when}."
    typical = calls[len(calls) // 2]  # The first is often a special case, which the fault caught under way.
    return Evidence(text, operations=(typical.invoked.index,))


def _describe_asked_nodes(calls: Sequence[Call], faults: Sequence[FaultPeriod]) -> str:
    """Name the nodes that these operations asked, with their state if all found the same: "n2, which was down,"."""
    asked = set(chain.from_iterable(call.nodes for call in calls))
    is_each_at_home = all(call.nodes == {call.home} for call in calls)
    whom = _names(asked)
    if is_each_at_home and len(asked) > 1:
        whom = "their own nodes"

    state, *other_states = {_state_of_asked_node(call, faults) for call in calls}
    if other_states or not state:
        return whom
    verb = "was" if len(asked) == 1 else "were"
    return f"{whom}, which {verb} {state},"


def _state_of_asked_node(call: Call, faults: Sequence[FaultPeriod]) -> str:
    """Return "down" or "paused" if the node was so at some time while the client waited for it, and otherwise ""."""
    for fault in faults:
        overlaps = fault.start_ns <= call.ended_ns and call.invoked.time < fault.end_ns
        if overlaps and call.last.node in fault.row.targets and fault.row.fault.stops_node_as:
            return fault.row.fault.stops_node_as
    return ""


def _names(nodes: Collection[str]) -> str:
    return f"{len(nodes)} nodes" if len(nodes) > MAX_NAMES else ", ".join(sorted(nodes))
