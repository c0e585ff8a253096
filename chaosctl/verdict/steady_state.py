"""Decides whether the system worked just before the first fault: the "steady state" of chaos engineering.

If it did not, the run cannot show what the faults did to it, and `coverage` makes the verdict unknown. The system is
steady if most operations succeed and, where the system has a leader, some node leads. Only a short *window* before the
fault counts, and no time before the first success, when the nodes are still starting:

    0          first success                            first fault
    | start-up |                     |----- window -----|
"""

from collections.abc import Iterator
from math import ceil

from chaosctl.checkers.evidence import at_time
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.events import events_of, was_emitted
from chaosctl.history.leadership import leader_sets_between
from chaosctl.history.recording import Recording
from chaosctl.history.records import ORDINARY_REFUSALS, FaultRow
from chaosctl.history.spans import Span
from chaosctl.history.trials import TrialEnded
from chaosctl.units import NS_PER_MS, NS_PER_S
from chaosctl.verdict.advice import advice_on_failures, error_text, timeout_advice

STEADY_WINDOW_NS = 500 * NS_PER_MS
"""The system must be steady for this long before the first fault."""

FROM_THE_START_NS = 20 * NS_PER_MS
"""A fault applied by then was there from the start: in real time nothing happens exactly at time 0."""

MIN_SUCCESS_SHARE = 0.9
"""Minimum share of the operations in that window that must have succeeded."""


def why_not_steady(recording: Recording) -> Iterator[str]:
    """Yield each reason why the system was not steady before the first fault; nothing if it was."""
    applied = [row for row in recording.faults if row.phase == "applied"]
    first_fault = min(applied, key=lambda row: row.time, default=None)
    if first_fault is None:
        return
    if events_of(recording, TrialEnded):
        # A trial sends a single request with one fault, so there is no load to measure. The runner starts trials only
        # after a request without a fault has succeeded.
        return

    first_ok_ns = min((row.time for row in recording.operations if row.type == "ok"), default=0)
    startup_end_ns = min(first_ok_ns, first_fault.time - 1)  # Even if nothing succeeded before, the window has 1 ns.
    window_start_ns = max(first_fault.time - STEADY_WINDOW_NS, startup_end_ns)
    calls = _ended_between(recording, window_start_ns, first_fault.time)

    # In two cases even a healthy system may fail in the window. It is then enough that it worked at some time.
    has_success = any(call.outcome == "ok" for call in calls)
    hit_startup = _may_hit_startup(recording, first_fault) and not has_success
    worked_on_lossy_network = recording.info.is_lossy and first_ok_ns < first_fault.time
    if hit_startup or worked_on_lossy_network:
        yield from _never_worked(recording)
    else:
        start_later = _advice_to_start_later(recording, first_fault.time, first_ok_ns)
        yield from _problems_in_window(recording, calls, (window_start_ns, first_fault.time), start_later)


def _may_hit_startup(recording: Recording, fault: FaultRow) -> bool:
    """Return whether the experiment lets a fault start before the system serves.

    Such a fault is there from time 0, or it was "armed": it waited for a trigger, which can come at any time.
    """
    was_armed = any(row.phase == "armed" and row.occurrence == fault.occurrence for row in recording.faults)
    return fault.time <= FROM_THE_START_NS or was_armed


def _problems_in_window(recording: Recording, calls: list[Call], window: Span, start_later: str) -> Iterator[str]:
    """Yield what did not work in the window. `calls` ended in it, and `start_later` is the usual advice."""
    start_ns, fault_ns = window
    when = f"in the {STEADY_WINDOW_NS // NS_PER_MS} ms before the first fault {at_time(fault_ns)}"

    # An empty window alone shows nothing: at a low rate, clients may have sent no operation in it.
    if not calls and _has_hung_operation(recording, fault_ns):
        yield f"No operation finished {when}. {start_later}"

    failed = [call for call in calls if call.outcome != "ok"]
    successes = len(calls) - len(failed)
    if successes < MIN_SUCCESS_SHARE * len(calls):
        advice = timeout_advice(recording) if failed[-1].error == "net-timeout" else start_later
        yield f"Only {successes} of {len(calls)} operations succeeded {when} ({error_text(failed[-1])}). {advice}"

    if recording.info.leader_event is not None and not any(leader_sets_between(recording, start_ns, fault_ns - 1)):
        yield f"No node led {when}. {start_later}"


def _never_worked(recording: Recording) -> Iterator[str]:
    """Yield reasons if the system did not work at any time in the run."""
    if not any(row.type == "ok" for row in recording.operations):
        yield f"No operation succeeded in the whole run. {advice_on_failures(recording)}".strip()
    leader_event = recording.info.leader_event
    if leader_event is not None and not was_emitted(recording, leader_event):
        yield "No node became leader in the whole run. Start the faults later."


def _ended_between(recording: Recording, start_ns: int, end_ns: int) -> list[Call]:
    """Return the operations that ended in an interval, except for refusals that a healthy system also gives."""
    invoked = [call for call in calls_of(recording) if call.invoked.time < end_ns]
    finished = _without_follower_refusals([call for call in invoked if call.completed and call.ended_ns < end_ns])
    return [call for call in finished if call.ended_ns >= start_ns and call.error not in ORDINARY_REFUSALS]


def _without_follower_refusals(calls: list[Call]) -> list[Call]:
    """Leave out the operations that a node always refused while another node served them.

    A follower that refuses all writes is healthy if its leader accepts them. A timeout is no refusal, and stays in.
    """
    served_by_node = {(call.invoked.node, call.invoked.f) for call in calls if call.outcome == "ok"}
    served_anywhere = {f for _, f in served_by_node}

    def is_refusal_of_follower(call: Call) -> bool:
        is_served_here = (call.invoked.node, call.invoked.f) in served_by_node
        return call.invoked.f in served_anywhere and not is_served_here and call.error != "net-timeout"

    return [call for call in calls if not is_refusal_of_follower(call)]


def _has_hung_operation(recording: Recording, fault_ns: int) -> bool:
    """Return whether an unsuccessful operation was pending from before the full window until the fault started."""
    return any(
        call.invoked.time < fault_ns - STEADY_WINDOW_NS and call.outcome != "ok" and call.ended_ns >= fault_ns
        for call in calls_of(recording)
    )


def _advice_to_start_later(recording: Recording, fault_ns: int, first_ok_ns: int) -> str:
    """Advise how to let the system become steady before the first fault."""
    if recording.info.is_stepwise:
        # chaosctl runs the faults one at a time, and may have chosen them itself. The file then has no time to change.
        return "Reduce workload.rate, or let `ready` answer only when the node can serve."
    # Double the time before the fault, wait at least for the first success, and add a second for the window.
    later_s = ceil(max(2 * fault_ns, first_ok_ns) / NS_PER_S) + 1
    return f'Start the faults later, such as at = "{later_s}s".'
