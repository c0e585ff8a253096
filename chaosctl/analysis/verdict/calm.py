"""Decides whether a service was available without faults. If it was not, its availability says nothing about them.

The *calm* times of a run are those before its first fault, and in a stepwise run those from a recovery to the next
fault. `steady_state.py` looks only at the last moment before the first fault, when an overload may not show yet.
"""

from statistics import mean

from chaosctl.analysis.history.calls import Call, calls_of, workload_calls
from chaosctl.analysis.history.event_types.runner import CopyFailed, ScenarioLearned, StepEnded
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import END_OF_TIME, NOT_SENT
from chaosctl.analysis.verdict.advice import error_text, load_key, timeout_advice
from chaosctl.support.units import NS_PER_S, round_rate

MIN_CALLS = 10
"""Fewer operations show no share."""

MIN_AVAILABILITY = 0.5

MAX_LATE_SHARE = 0.2
"""If more operations than this get no answer in time, the service is overloaded."""

LOAD_SHARE = 0.4
"""A rate should be this share of what a service can serve. Operations come at random times, and form queues."""


def why_unavailable(recording: Recording) -> list[str]:
    """Return why a service did not serve its workload in the calm times; nothing if it did."""
    info = recording.info
    if info.sees_messages or info.is_lossy or info.is_scripted:
        return []
    spans = _calm_spans(recording)
    calls = [
        call
        for call in workload_calls(recording)
        if any(start <= call.due_ns and call.ended_ns < end for start, end in spans)
    ]
    late = [call for call in calls if call.error == "net-timeout" or (call.is_answered and not call.is_in_time)]
    served_count = sum(call.is_in_time for call in calls)
    summary = f"Without any fault, only {served_count} of {len(calls)} operations were served"
    if len(calls) >= MIN_CALLS and len(late) > MAX_LATE_SHARE * len(calls):
        return [f"{summary} in time. {_rate_advice(recording)}"]
    if len(calls) >= MIN_CALLS and _best_availability(calls) < MIN_AVAILABILITY:
        failures = [call for call in calls if not call.is_in_time]
        failure = next((call for call in failures if call.error != NOT_SENT), failures[0])
        return [f"{summary} ({error_text(failure)}). Remove the cause. {_rate_advice(recording)}"]

    _, first_fault_ns = spans[0]
    for copy in events_of(recording, CopyFailed):
        if copy.time < first_fault_ns:
            return [f"Under load, the scenario failed without any fault ({copy.why}). {_rate_advice(recording)}"]
    return []


def _calm_spans(recording: Recording) -> list[tuple[int, int]]:
    fault_times = [row.time for row in recording.faults if row.phase == "applied"]
    recoveries = [step.time for step in events_of(recording, StepEnded) if step.has_recovered]
    return [
        (start, min((time for time in fault_times if time >= start), default=END_OF_TIME)) for start in (0, *recoveries)
    ]


def _best_availability(calls: list[Call]) -> float:
    """Return the availability of the best node. A follower may refuse all that its leader serves."""
    nodes = {call.invoked.node for call in calls}
    return max(mean(int(call.is_in_time) for call in calls if call.invoked.node == node) for node in nodes)


def _rate_advice(recording: Recording) -> str:
    """Advise a rate from the fastest answers, which have not waited in a queue. It is at most half of the run's."""
    answered = [call for call in calls_of(recording) if call.is_answered]
    if recording.info.is_closed_loop:
        return f"Reduce {load_key(recording)}."
    if not answered:
        return timeout_advice(recording)
    fastest_ns: dict[str, int] = {}
    for call in answered:
        latency_ns = call.elapsed_ns - call.last.waited  # The rows of the warm-up were moved to time 0.
        fastest_ns[call.invoked.f] = min(latency_ns, fastest_ns.get(call.invoked.f, END_OF_TIME))
    sent_per_s = len(workload_calls(recording)) * NS_PER_S / max(recording.info.end_ns, 1)
    requests_per_s = min(sent_per_s / 2, LOAD_SHARE * NS_PER_S / max(mean(fastest_ns.values()), 1))
    per_copy = next((learned.request_count for learned in events_of(recording, ScenarioLearned)), 1)
    return f"Set workload.rate = {round_rate(requests_per_s / max(per_copy, 1)):g}."
