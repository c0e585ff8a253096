"""Decides whether a busy machine can explain why a service did not recover in time.

A service gets `start_timeout` to restart, and `recovery_timeout` to serve again. Both are generous, so half of such a
*wait* is enough if the machine leaves the service alone. So we look at the second half of a wait that timed out:

    a node has exited                                           it fails
    a node responded promptly, with errors                      it fails, because it had the CPU that it needed
    the machine took more than a twentieth of that half         unknown
    otherwise                                                   it fails, because the node hangs or is slow by itself

The machine takes time when a program waits for a CPU (`WaitedForCpu`), or when chaosctl itself stalls (`MachineBusy`).
A program that hangs does not wait for a CPU, so it fails even beside other programs.

We cannot measure programs in containers, those that the user runs, or any outside Linux. For them, we assume that they
were slowed down if chaosctl was late throughout the run.
"""

from collections import Counter
from collections.abc import Collection

from msgspec.structs import replace

from chaosctl.analysis.findings.busy_machine import (
    MAX_LOST_SHARE,
    describe_busy_machine,
    describe_disturbance,
    time_lost_ns,
)
from chaosctl.analysis.findings.liveness import as_suspected
from chaosctl.analysis.findings.result import Advice, CheckResult, Reason
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.runner import MessagesLate, RateNotKept, WaitedForCpu
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import NO_REPLY_ERRORS, NOT_SENT
from chaosctl.recording.spans import Span, intersect_spans, total_length_ns
from chaosctl.support.units import NS_PER_S, duration_words, to_ns


def answers_with_errors(recording: Recording, nodes: Collection[str], wait: Span) -> bool:
    """Return whether most requests that one of these nodes failed in the second half of a wait got a prompt error.

    An error is prompt if it came within half of the clients' timeout. A later one may report a timeout in the service.
    """
    start_ns, end_ns = _second_half(wait)
    failures: Counter[str] = Counter()
    prompt_errors: Counter[str] = Counter()
    for call in calls_of(recording):
        has_failed = call.error and not call.has_result and call.error != NOT_SENT
        if has_failed and start_ns <= call.ended_ns <= end_ns:
            failures[call.node] += 1
            prompt_errors[call.node] += _is_prompt_error(call, recording)
    return any(prompt_errors[node] > failures[node] / 2 for node in nodes)


def delay_by_machine(recording: Recording, wait: Span) -> Reason | None:
    """Describe how the machine held up a service in the second half of a wait. Return None if it hardly did."""
    start_ns, end_ns = half = _second_half(wait)
    harmless_ns = MAX_LOST_SHARE * (end_ns - start_ns)
    waits_ns = _cpu_waits_ns(recording, half)
    for node, waited_ns in waits_ns.most_common(1):
        if waited_ns > harmless_ns:
            symptom = f"{node} waited {duration_words(waited_ns / NS_PER_S, digits=2)} for a CPU"
            claim = f"The machine was busy: {symptom} in the last {(end_ns - start_ns) / NS_PER_S:.1f} s."
            return Reason(claim, advice="Stop other programs and repeat.")
    if time_lost_ns(recording, start_ns, end_ns) > harmless_ns:
        return describe_busy_machine(recording)
    were_programs_measured = bool(waits_ns)
    if not were_programs_measured and events_of(recording, MessagesLate, RateNotKept):
        return describe_disturbance(recording)
    return None


def suspected_for_delay(result: CheckResult, delay: Reason) -> CheckResult:
    """Return a failed result as suspected, because this delay by the machine can explain it."""
    return replace(as_suspected(result, delay.claim, Advice(delay.advice)), disturbance=delay.text)


def _second_half(wait: Span) -> Span:
    start_ns, end_ns = wait
    return (start_ns + end_ns) // 2, end_ns


def _is_prompt_error(call: Call, recording: Recording) -> bool:
    # A program on this machine may refuse connections because it starts slowly. Our load cannot close an endpoint.
    is_slow_start = call.last.no_connection and not recording.info.service.has_endpoints
    has_responded = call.error not in NO_REPLY_ERRORS and not is_slow_start
    return has_responded and call.ended_ns - call.invoked.time < to_ns(recording.info.timeout) / 2


def _cpu_waits_ns(recording: Recording, span: Span) -> Counter[str]:
    """Return how long each measured node has waited for a CPU in a span. Any of them may hold up the others."""
    waits_ns: Counter[str] = Counter()
    for event in events_of(recording, WaitedForCpu):
        overlap_ns = total_length_ns(intersect_spans([event.span], [span]))
        waits_ns[event.node] += event.waited_ns * overlap_ns // max(1, event.length_ns)
    return waits_ns
