"""Liveness: once all has healed, the system serves again within its grace period."""

from statistics import median
from typing import ClassVar

from chaosctl.checkers.answers import ignored_requests, judge_silence
from chaosctl.checkers.check import at, count_text, operation_evidence
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.events import events_of
from chaosctl.history.leadership import leading_between
from chaosctl.history.recording import Recording
from chaosctl.history.records import OWN_RULES
from chaosctl.verdict.result import CheckResult, Rank, overdue, passed, untested, violated

MOST_SHOWN = 3
"""Of operations in vain so many are shown for a node."""


class Progress:
    """After the last fault, every node that receives requests completes one within the grace period.

    Without faults, the node has the whole run. If clients sent no operation, a leader must exist instead. In a
    simulation, a running node must also answer or refuse every request that it reads, even in a partition.
    """

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("complete",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        start_ns, end_ns = _grace_period(recording)
        calls = calls_of(recording)
        ended_ok = [call for call in calls if call.outcome == "ok" and call.last.time >= start_ns]
        load = [call for call in calls if not call.invoked.final and start_ns <= call.invoked.time <= end_ns]
        if load:
            served = {node for call in ended_ok if call.last.time <= end_ns for node in call.nodes}
        else:  # No load in that time: the final reads tell.
            load = [call for call in calls if call.invoked.final]
            served = {node for call in ended_ok for node in call.nodes}
        if not load:
            return _judge_by_leader(recording, start_ns, end_ns)
        if any(call.error == "net-timeout" for call in calls) and (ignored := ignored_requests(recording)):
            return judge_silence(ignored, f"{count_text(len(ignored), 'request')}, although it was running", violated)
        asked = {call.invoked.node for call in load}
        for node in sorted(asked - served):
            in_vain = [call for call in load if call.invoked.node == node and _had_its_time(recording, call, end_ns)]
            if in_vain:
                return _judge_silence(recording, node, in_vain, start_ns)
        if not served & asked:
            return untested(f"No operation had enough time {_since(start_ns)}.")
        return passed(
            "Every node that received requests completed at least one after the last fault.", nodes=len(served & asked)
        )


def _grace_period(recording: Recording) -> tuple[int, int]:
    """Return from when to when the system must make progress (ns); what began with the last heal may have been hurt."""
    declared = recording.declared
    heals = [row.time for row in recording.faults if row.phase == "healed"]
    if not heals:
        return 0, declared.end_ns
    return max(heals) + 1, max(heals) + round(max(declared.grace, declared.recovery) * 1e9)


def _since(start_ns: int) -> str:
    return f"after the last fault ended {at(start_ns)}" if start_ns else "in the whole run"


def _had_its_time(recording: Recording, call: Call, end_ns: int) -> bool:
    """Return whether an operation ended, or had its deadline (half of the grace period at most), in that time."""
    declared = recording.declared
    patience_ns = round(min(declared.timeout, declared.grace / 2) * 1e9)
    is_over = call.completed is not None and call.completed.time <= end_ns
    return call.invoked.final or is_over or call.invoked.time + patience_ns <= end_ns


def _judge_silence(recording: Recording, node: str, in_vain: list[Call], start_ns: int) -> CheckResult:
    """Return what it means that no operation through a node was ok."""
    if any(call.error in OWN_RULES for call in in_vain):
        return untested(f"{node} only refused operations, as its rules require.")
    took_ns = [call.last.time - call.invoked.time for call in calls_of(recording) if call.outcome == "ok"]
    timeout_ns = recording.declared.timeout * 1e9
    if took_ns and median(took_ns) > timeout_ns / 2:  # Then many answers come too late, without any fault.
        usual = f"{median(took_ns) / 1e6:.0f} ms, and clients wait only {timeout_ns / 1e6:g} ms"
        return untested(f"An answer usually took {usual}. Increase workload.timeout.")
    shown = (
        operation_evidence(call.last, f"{call.invoked.f} through {node}: {_ending(call)}")
        for call in in_vain[:MOST_SHOWN]
    )
    why = f"{node} completed no operation {_since(start_ns)}."
    return overdue(why, *shown, since_ns=start_ns, waits_for=recording.declared.nodes, in_vain=len(in_vain))


def _ending(call: Call) -> str:
    return f"{call.outcome} {call.error}".strip() if call.completed else "no answer"


def _judge_by_leader(recording: Recording, start_ns: int, end_ns: int) -> CheckResult:
    if recording.declared.leader_event is None or not events_of(recording):
        return untested("Clients sent no operation after the last fault.")
    if any(leading_between(recording, start_ns, end_ns)):
        return passed("A node led after the last fault.")
    return overdue(f"No node led {_since(start_ns)}.", since_ns=start_ns, waits_for=recording.declared.nodes)
