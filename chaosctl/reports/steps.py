"""The fault table of a stepwise run, which applies one fault at a time and waits for the system to recover.

fault      at      clients saw        afterwards
crash n1   2.0 s   31 ok, 4 failed    recovered within 1.2 s
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.history.calls import Call, calls_of
from chaosctl.history.downtimes import NEVER
from chaosctl.history.event_types.runner import NotRecovered, NotTried, StepEnded, UnlabelledTraffic
from chaosctl.history.events import events_of
from chaosctl.history.recording import Recording
from chaosctl.metrics.demand import demand_of
from chaosctl.text import printable


class StepRow(NamedTuple):
    """One fault, and the operations that were due from its start until the system had recovered."""

    fault: str
    at: str
    clients: str
    recovery: str


RESULTS = ("ok", "refused", "late", "failed", "indeterminate")
"""What a client can see, in display order."""

HEADINGS = StepRow("fault", "at", "clients saw", "afterwards")


def step_rows(recording: Recording) -> Iterator[StepRow]:
    """Yield a row for each fault that had an effect."""
    ends = {event.fault: event for event in events_of(recording, StepEnded)}
    if not ends:
        return
    demand, ineffective = demand_of(recording), _without_traffic(recording)
    unreadable_ns = _unreadable_since_ns(recording)
    for fault in demand.phases.occurrences:
        end = ends.get(fault.row.name)
        if end is None or fault.row.name in ineffective:
            continue
        calls = [call for call in demand.calls if fault.start_ns <= demand.charged_at(call) < end.time]
        yield StepRow(
            fault=printable(fault.row.name),
            at=f"{fault.start_ns / 1e9:.1f} s",
            clients=_results_text(calls),
            recovery=_recovery_text(end, fault.end_ns, unreadable_ns),
        )


def not_tried(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each reason why faults, operations or traffic were left out."""
    faults_by_reason: defaultdict[str, list[str]] = defaultdict(list)
    for event in events_of(recording, NotTried):
        faults_by_reason[event.why].append(event.fault)
    for name in _without_traffic(recording):
        faults_by_reason["chaosctl saw no traffic between these nodes"].append(name)
    for why, faults in faults_by_reason.items():
        yield printable(f"Not tried: {', '.join(faults)} ({why.removesuffix('.')}).")
    for traffic in events_of(recording, UnlabelledTraffic):
        yield printable(f"Not seen: {traffic.why}")
    if steps := events_of(recording, StepEnded):
        for f in steps[0].held_back:
            yield printable(f"Not tried: {f} during faults. Availability there is that of the other operations.")


def _recovery_text(end: StepEnded, fault_end_ns: int, unreadable_ns: int) -> str:
    waited = f"{(end.time - fault_end_ns) / 1e9:.1f} s"
    if not end.has_recovered:
        return f"not recovered after {waited}"
    return "old data stayed unreadable" if unreadable_ns <= end.time else f"recovered within {waited}"


def _unreadable_since_ns(recording: Recording) -> int:
    """Return since when some read failed every time, up to and including the final reads; otherwise NEVER.

    The runner goes on to the next fault once new data is served. Only the end shows that old data never came back.
    """
    nodes = {gap.node for outage in events_of(recording, NotRecovered) for gap in outage.unserved}
    failures: defaultdict[tuple[str, str, str], list[Call]] = defaultdict(list)
    for call in calls_of(recording):
        request = call.invoked.node, call.invoked.f, repr(call.invoked.value)
        if call.is_answered:
            failures.pop(request, None)
        elif call.invoked.node in nodes:
            failures[request].append(call)

    failed_to_the_end = [calls for calls in failures.values() if calls[-1].invoked.final]
    return min((calls[0].invoked.time for calls in failed_to_the_end), default=NEVER)


def _without_traffic(recording: Recording) -> list[str]:
    """Return the names of the faults that met no traffic."""
    return [row.name for row in recording.faults if recording.info.is_stepwise and row.met_no_traffic]


def _results_text(calls: list[Call]) -> str:
    """Count calls by their result: "31 ok, 4 failed"."""
    if not calls:
        return "no operation"
    counts = Counter(map(_result, calls))
    return ", ".join(f"{counts[result]} {result}" for result in RESULTS if counts[result])


def _result(call: Call) -> str:
    if not call.is_answered:
        return "failed" if call.outcome == "fail" else "indeterminate"
    if not call.in_time:
        return "late"
    return "ok" if call.outcome == "ok" else "refused"
