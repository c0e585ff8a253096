"""Decides whether a run shows only that the system was *overloaded*: it got more work than it could do in time.

Such a run cannot pass, because checks pass easily while little is served. Nor does the overload fail it, because every
system has a limit. A threshold can.

The queue of a simulated node is recorded (`history/overloads.py`). The run may overload it on purpose, and can still
pass if the system recovers while clients send.

Of a service, chaosctl sees only the answers, so it recognizes an overload by those that are late without any fault.
Queues take time to grow, so the short window of `steady_state.py` may not show that. Here all *calm* times count:
before the first fault, and in a stepwise run from each recovery to the next fault.
"""

from statistics import mean

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.calls import Call, calls_of, workload_calls
from chaosctl.analysis.history.event_types.runner import IterationFailed, ScenarioLearned, StepEnded
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.overloads import overloads_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import NOT_SENT
from chaosctl.analysis.history.spans import Span
from chaosctl.analysis.verdict.advice import capacity_advice, error_text, load_key, timeout_advice
from chaosctl.support.units import END_OF_TIME, NS_PER_S, round_rate

MIN_CALLS = 10
"""With fewer operations in the calm times, their shares show nothing."""

MIN_AVAILABILITY = 0.5
"""In the calm times, the best node must serve this share of its operations."""

MAX_LATE_SHARE = 0.2
"""If more operations than this get no answer in time, the service is overloaded."""

LOAD_SHARE = 0.4
"""A rate should be this share of what a service can serve. Operations come at random times, and form queues."""

MIN_BUSY_SHARE = 0.5
"""A simulated node that drops messages while it is less busy than this lacks a longer queue, and not speed."""

OVERLOADED = "overloaded"
"""The cause of the verdict on a run that ended with an overloaded node."""


def why_still_overloaded(recording: Recording) -> str | None:
    """Return which simulated node had not recovered from an overload when the load ended, if any."""
    overloads = overloads_of(recording)
    if not overloads or not overloads[0].is_lasting:
        return None
    advice = capacity_advice(recording)
    if recording.faults or "stages" in recording.info.load_keys:  # The cause of the overload may be over.
        advice += " To give it more time to recover, raise `grace`."
    return f"{describe_overloads(recording)} {advice}"


def describe_overloads(recording: Recording) -> str:
    """Return sentences about the worst overload of a simulated node, or "" if there was none."""
    overloads = overloads_of(recording)
    if not overloads:
        return ""
    worst = overloads[0]
    until = "until the load ended" if worst.is_lasting else f"to {worst.end_ns / NS_PER_S:.1f} s"
    queue = f"up to {count_text(worst.queue, 'message')} in its queue"
    dropped = f", {worst.dropped} dropped" if worst.dropped else ""
    text = (
        f"{worst.node} was overloaded from {worst.start_ns / NS_PER_S:.1f} s {until}: "
        f"{100 * worst.busy_share:.0f} % busy, {queue}, waits of up to {worst.wait_ns / NS_PER_S:.3g} s{dropped}."
    )
    if worst.busy_share < MIN_BUSY_SHARE and worst.dropped:
        text += " It was mostly idle, so cpu.queue is too short for its bursts of messages."
    others = sorted({overload.node for overload in overloads} - {worst.node})
    return f"{text} Also overloaded: {', '.join(others)}." if others else text


# Services.


def why_service_was_overloaded(recording: Recording) -> str | None:
    """Return why a service did not serve its workload in the calm times, if it did not."""
    info = recording.info
    if info.sees_messages or info.is_lossy or info.is_scripted:
        return None
    spans = _calm_spans(recording)
    calls = [
        call
        for call in workload_calls(recording)
        if any(start <= call.due_ns and call.ended_ns < end for start, end in spans)
    ]

    if len(calls) >= MIN_CALLS:
        unserved = [call for call in calls if not call.is_in_time]
        summary = f"Without any fault, only {len(calls) - len(unserved)} of {len(calls)} operations were served"
        late_count = sum(call.error == "net-timeout" or call.is_answered for call in unserved)
        if late_count > MAX_LATE_SHARE * len(calls):
            return f"{summary} in time. {_rate_advice(recording)}"
        if _best_availability(calls) < MIN_AVAILABILITY:
            failure = next((call for call in unserved if call.error != NOT_SENT), unserved[0])
            return f"{summary} ({error_text(failure)}). Remove the cause. {_rate_advice(recording)}"

    _, first_fault_ns = spans[0]
    for iteration in events_of(
        recording, IterationFailed
    ):  # Under load, clients run iterations of the user's scenario.
        if iteration.time < first_fault_ns:
            return f"Under load, the scenario failed without any fault ({iteration.why}). {_rate_advice(recording)}"
    return None


def _calm_spans(recording: Recording) -> list[Span]:
    fault_starts_ns = [row.time for row in recording.faults if row.phase == "applied"]
    recoveries_ns = [step.time for step in events_of(recording, StepEnded) if step.has_recovered]
    spans = []
    for start_ns in (0, *recoveries_ns):
        next_fault_ns = min((time_ns for time_ns in fault_starts_ns if time_ns >= start_ns), default=END_OF_TIME)
        spans.append((start_ns, next_fault_ns))
    return spans


def _best_availability(calls: list[Call]) -> float:
    """Return the availability of the best node. A follower may refuse all that its leader serves."""
    nodes = {call.node for call in calls}
    return max(mean(int(call.is_in_time) for call in calls if call.node == node) for node in nodes)


def _rate_advice(recording: Recording) -> str:
    """Advise a rate from the fastest answers, which have not waited in a queue. It is at most half of the run's."""
    answered = [call for call in calls_of(recording) if call.is_answered]
    if recording.info.is_closed_loop or "stages" in recording.info.load_keys:
        return f"Reduce {load_key(recording)}."
    if not answered:
        return timeout_advice(recording)

    fastest_ns: dict[str, int] = {}  # By kind of operation.
    for call in answered:
        latency_ns = call.elapsed_ns - call.last.waited  # The rows of the warm-up were moved to time 0.
        fastest_ns[call.invoked.f] = min(latency_ns, fastest_ns.get(call.invoked.f, END_OF_TIME))
    servable_per_s = LOAD_SHARE * NS_PER_S / max(mean(fastest_ns.values()), 1)
    sent_per_s = len(workload_calls(recording)) * NS_PER_S / max(recording.info.end_ns, 1)
    requests_per_s = min(servable_per_s, sent_per_s / 2)

    # With a scenario, the rate counts its iterations, and each of them sends several requests.
    requests_per_iteration = next((learned.request_count for learned in events_of(recording, ScenarioLearned)), 1)
    return f"Set workload.rate = {round_rate(requests_per_s / max(requests_per_iteration, 1)):g}."
