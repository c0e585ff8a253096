"""Whether the system worked just before the first fault: the "steady state" of chaos engineering.

If it did not, the run cannot show what the faults did to it.
"""

from collections.abc import Iterator
from math import ceil

from chaosctl.checkers.check import at
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.events import events_of, was_emitted
from chaosctl.history.leadership import leading_between
from chaosctl.history.recording import Recording
from chaosctl.history.records import ORDINARY_REFUSALS
from chaosctl.history.trials import TrialEnded
from chaosctl.verdict.advice import advice_on_failures, error_text, timeout_advice

STEADY_NS = 500_000_000
"""The system must be steady for this long before the first fault."""

FROM_THE_START_NS = 20_000_000
"""A fault applied by then was there from the start: in real time nothing happens exactly at time 0."""

STEADY_SHARE = 0.9
"""Minimum share of the operations in that window that must have succeeded."""


def reasons_unsteady(recording: Recording) -> Iterator[str]:
    """Yield reasons if the system did not work in the last STEADY_NS before the first fault.

    The time until the first success is start-up, and does not count. If the fault came during start-up by design, or
    the network is always lossy, it is enough that the system worked at some time. Trials have no load to measure:
    they start only after a successful warm-up.
    """
    fault = min((row for row in recording.faults if row.phase == "applied"), key=lambda row: row.time, default=None)
    if fault is None or events_of(recording, TrialEnded):
        return

    first_ok_ns = min((row.time for row in recording.operations if row.type == "ok"), default=0)
    start_ns = max(fault.time - STEADY_NS, min(first_ok_ns, fault.time - 1))
    ended = _ended_between(recording, start_ns, fault.time)
    failed = [call for call in ended if call.outcome != "ok"]
    successes = len(ended) - len(failed)

    has_trigger = any(row.phase == "armed" and row.occurrence == fault.occurrence for row in recording.faults)
    is_during_start = (fault.time <= FROM_THE_START_NS or has_trigger) and not successes
    if is_during_start or (recording.info.is_lossy and first_ok_ns < fault.time):
        yield from _never_worked(recording)
        return

    when = f"in the 500 ms before the first fault {at(fault.time)}"
    start_later = _start_later(recording, fault.time, first_ok_ns)
    if not ended and _has_hung_operation(recording, fault.time):  # At a low rate, nothing may have been due.
        yield f"No operation finished {when}. {start_later}"
    if successes < STEADY_SHARE * len(ended):
        advice = timeout_advice(recording) if failed[-1].error == "net-timeout" else start_later
        yield f"Only {successes} of {len(ended)} operations succeeded {when} ({error_text(failed[-1])}). {advice}"
    if recording.info.leader_event is not None and not any(leading_between(recording, start_ns, fault.time - 1)):
        yield f"No node led {when}. {start_later}"


def _never_worked(recording: Recording) -> Iterator[str]:
    if not any(row.type == "ok" for row in recording.operations):
        yield f"No operation succeeded in the whole run. {advice_on_failures(recording)}".strip()
    leader_event = recording.info.leader_event
    if leader_event is not None and not was_emitted(recording, leader_event):
        yield "No node became leader in the whole run. Start the faults later."


def _ended_between(recording: Recording, start_ns: int, end_ns: int) -> list[Call]:
    """Return the operations that ended in an interval, except for refusals that a healthy system also gives."""
    invoked = [call for call in calls_of(recording) if call.invoked.time < end_ns]
    finished = _without_followers([call for call in invoked if call.completed and call.ended_ns < end_ns])
    return [call for call in finished if call.ended_ns >= start_ns and call.error not in ORDINARY_REFUSALS]


def _without_followers(calls: list[Call]) -> list[Call]:
    """Leave out the operations that a node always refused while another node served them."""
    served_by_node = {(call.invoked.node, call.invoked.f) for call in calls if call.outcome == "ok"}
    served_anywhere = {f for _, f in served_by_node}

    def is_refusal_of_follower(call: Call) -> bool:
        is_served_here = (call.invoked.node, call.invoked.f) in served_by_node
        return call.invoked.f in served_anywhere and not is_served_here and call.error != "net-timeout"

    return [call for call in calls if not is_refusal_of_follower(call)]


def _has_hung_operation(recording: Recording, fault_ns: int) -> bool:
    """Return whether an unsuccessful operation had been pending for more than STEADY_NS when the fault started."""
    return any(
        call.invoked.time < fault_ns - STEADY_NS and call.outcome != "ok" and call.ended_ns >= fault_ns
        for call in calls_of(recording)
    )


def _start_later(recording: Recording, fault_ns: int, first_ok_ns: int) -> str:
    """Advise how to let the system become steady before the first fault."""
    if recording.info.is_stepwise:  # The file may have no faults to move.
        return "Reduce workload.rate, or let `ready` answer only when the node can serve."
    later_s = ceil(max(2 * fault_ns, first_ok_ns) / 1e9) + 1
    return f'Start the faults later, such as at = "{later_s}s".'
