"""The two properties of an eventually perfect failure detector, with the grace period as the bound for "eventually".

T. Chandra, S. Toueg, "Unreliable Failure Detectors for Reliable Distributed Systems" (1996). How fast and how accurate
a detector is before that is measured in `metrics.failover`.
"""

from typing import ClassVar

from chaosctl.checkers.check import final_window_ns, timed_evidence
from chaosctl.history.recording import Recording
from chaosctl.history.suspicions import Watch, overlaps, watches_of
from chaosctl.verdict.advice import not_applicable
from chaosctl.verdict.liveness import suspected_on_busy_machine
from chaosctl.verdict.machine import lost_ns
from chaosctl.verdict.result import CheckResult, overdue, passed, violated


class StrongCompleteness:
    """Every running monitor suspects a crashed node within the grace period.

    For a restarted monitor, the grace period begins when it starts.
    """

    needs: ClassVar[tuple[str, ...]] = ("complete",)

    def judge(self, recording: Recording) -> CheckResult:
        watches = watches_of(recording)
        if not watches:
            return not_applicable(recording, "No node monitors another node.")
        grace_ns = round(max(recording.info.grace, recording.info.recovery) * 1e9)
        crashes = [
            (watch, down_ns, until_ns)
            for watch in watches
            for down_ns, until_ns in overlaps(watch.down, watch.watching)
            if down_ns + grace_ns < until_ns
        ]
        suspicion = None
        for watch, down_ns, until_ns in crashes:
            due_ns = down_ns + grace_ns
            detected = overlaps(watch.suspecting, [(due_ns, until_ns)])
            if detected == [(due_ns, until_ns)]:
                continue
            finding = _undetected_crash(watch, down_ns, due_ns, until_ns)
            missed_ns = until_ns - due_ns - sum(end - start for start, end in detected)
            if missed_ns >= lost_ns(recording, down_ns, until_ns):  # More than a busy machine explains.
                return finding
            suspicion = suspected_on_busy_machine(finding, recording)
        why = "Every node that stayed down was suspected by all running nodes."
        return suspicion or passed(why, pairs=len(watches), crashes=len(crashes))


class EventualAccuracy:
    """After the grace period, no monitor suspects a running node."""

    needs: ClassVar[tuple[str, ...]] = ("complete",)

    def judge(self, recording: Recording) -> CheckResult:
        watches = watches_of(recording)
        end_ns = recording.info.end_ns
        if not watches:
            return not_applicable(recording, "No node monitors another node.")
        window = (end_ns - max(1, final_window_ns(recording)), end_ns)
        for watch in watches:
            if watch.both_running(window) == [window] and overlaps(watch.suspecting, [window]) == [window]:
                monitor, watched = watch.monitor, watch.watched
                since_ns = next(start for start, end in watch.suspecting if start < end_ns <= end)
                why = f"At the end, {monitor} still suspects {watched}, although {watched} is running."
                began = f"{monitor} began to suspect {watched}"
                evidence = timed_evidence(began, since_ns, ", and never trusted it again")
                return overdue(why, evidence, since_ns=since_ns, waits_for=(monitor, watched))
        return passed("At the end, every node trusted all running nodes.", pairs=len(watches))


def _undetected_crash(watch: Watch, down_ns: int, due_ns: int, until_ns: int) -> CheckResult:
    when = f"from {due_ns / 1e9:.3f} s to {until_ns / 1e9:.3f} s"
    why = f"{watch.monitor} did not always suspect {watch.watched}, which was down, {when}."
    text = f"{watch.watched} was down while {watch.monitor} was running, for longer than the grace period"
    return violated(why, timed_evidence(text, down_ns))
