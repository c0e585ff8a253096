"""The check `progress`: nodes keep running, and the system serves again after the last fault.

After the last fault, the runner waits up to `recovery_timeout` for every node to serve again. If it gives up, it
records the event `NotRecovered`. This check decides whether the system or the experiment is to blame for that outage.
It also reports nodes that exit on their own or cannot restart. A node has started once it answers the message `init`.

A node *serves* a kind of operation if such requests get an answer. That kind is *required* if the run shows that a
healthy system serves it. A *server* is a database or broker that chaosctl starts for the application. It is not under
test. A *final read* asks a node for its state at the end of the run.

For example, n1 serves writes until its database restarts, and never reconnects. That fails the check. But if the
service was overloaded even before the fault, the result is unknown.
"""

from statistics import median
from typing import ClassVar

from chaosctl.checkers.answers import silence_in_simulation
from chaosctl.checkers.evidence import timed_evidence
from chaosctl.errors import USER_ERROR_PREFIX
from chaosctl.history.calls import calls_of
from chaosctl.history.event_types.runner import (
    Exited,
    NoInitOk,
    NotRecovered,
    Ready,
    RecoveredLate,
    RunnerEvent,
    Started,
)
from chaosctl.history.events import events_of, last_event_ns
from chaosctl.history.recording import Recording
from chaosctl.history.records import UnservedOperation
from chaosctl.units import NS_PER_MS, NS_PER_S
from chaosctl.verdict.advice import MAX_ERROR_CHARS, TIME_FACTOR, TIMEOUT_FACTOR, advice_on_failures, timeout_advice
from chaosctl.verdict.liveness import as_suspected
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated

MAX_EVIDENCE_LINES = 6

MAX_TIMEOUT_SHARE = 0.1
"""If a larger share of operations times out before the first fault, the service is overloaded."""


class Progress:
    """No node exits on its own, and after the last fault every node serves again within `recovery_timeout`.

    chaosctl always checks this. Each kind of operation must work again, and all final reads must be answered. In a
    simulation, a running node must also answer or refuse every request that it reads, even in a partition.
    """

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        exits = events_of(recording, Exited)
        # A failed exit is certain even in an incomplete recording, so it comes first.
        if failures := [event for event in exits if _is_failed_exit(recording, event)]:
            return _find_lost_server(recording) or _judge_exits(failures)
        has_pattern_bug = any(event.bug is not None for event in exits)  # A built-in pattern raised an exception.
        if not recording.complete or has_pattern_bug:
            return untested("The recording is incomplete, so this check has no result.")
        if finding := _find_lost_server(recording) or _find_hung_restart(recording) or _judge_outage(recording):
            return finding

        calls = calls_of(recording)
        # A node that ignores a request makes its client time out. Without a timeout, there is nothing to look for.
        has_timeouts = any(call.error == "net-timeout" for call in calls)
        if has_timeouts and (silence := silence_in_simulation(recording)):
            return silence
        if not any(call.is_answered for call in calls):
            return untested(f"No node served any operation. {advice_on_failures(recording)}".strip())
        waited_ns = sum(event.waited_ns for event in events_of(recording, RecoveredLate))
        wait_remark = f" chaosctl waited {waited_ns / NS_PER_S:.1f} s for that." if waited_ns else ""
        return passed(f"The system served at the end.{wait_remark}")


# Nodes that exit, or do not start.


def _find_lost_server(recording: Recording) -> CheckResult | None:
    """Report a server that failed to start and never came back. The application is not to blame for what follows."""
    exits = [event for event in events_of(recording, Exited) if event.was_starting]
    for event in (*exits, *events_of(recording, NoInitOk)):
        if event.node in recording.info.server_nodes and not _became_ready(recording, event):
            advice = "See its stderr.log, or raise its start_timeout."
            return untested(f"chaosctl could not start the server {event.node} again. {advice}")
    return None


def _is_failed_exit(recording: Recording, event: Exited) -> bool:
    """Return whether an exit counts against the system. If nodes may exit, they must still be able to start."""
    if event.expected or event.bug is not None:
        return False
    return not (recording.info.tolerates_exits and _became_ready(recording, event))


def _became_ready(recording: Recording, event: RunnerEvent) -> bool:
    """Return whether the process of this event, or a later one of its node, answered `init`.

    The `incarnation` of a process is the number of restarts that its node had before it.
    """
    return any(
        ready.node == event.node and ready.incarnation >= event.incarnation for ready in events_of(recording, Ready)
    )


def _judge_exits(exits: list[Exited]) -> CheckResult:
    """Report nodes that exited on their own. The first exit is the reason, and the others are evidence."""
    first, *others = exits[:MAX_EVIDENCE_LINES]
    # A restart would not help a node that cannot start, or whose exit is due to an exception in the user's code.
    needs_fix = first.was_starting or first.error.startswith(USER_ERROR_PREFIX)
    advice = "" if needs_fix else ' If nodes may exit, set system.on_exit = "restart".'
    evidence = (_exit_evidence(event) for event in others)
    return violated(f"{_exit_evidence(first).text}.{advice}", *evidence, exits=len(exits))


def _exit_evidence(event: Exited) -> Evidence:
    again = " again" if event.incarnation else ""
    how_it_ended = f"could not start{again}: it exited" if event.was_starting else "exited on its own"
    error = f": {event.error!r}" if event.error else ""
    return timed_evidence(f"{event.node} {how_it_ended}", event.time, f" with status {event.status}{error}")


def _find_hung_restart(recording: Recording) -> CheckResult | None:
    """Report a restarted node that never answered `init`."""
    for event in events_of(recording, NoInitOk):
        if event.incarnation > 0 and not _became_ready(recording, event):
            since_ns = max(start.time for start in events_of(recording, Started) if start.node == event.node)
            why = f"{event.node} could not start again: init got {event.why}."
            return overdue(why, since_ns=since_ns, waits_for=(), until_ns=last_event_ns(recording))
    return None


# Nodes that run, but do not serve.


def _judge_outage(recording: Recording) -> CheckResult | None:
    """Report the operations that still failed when the runner gave up waiting."""
    outages = events_of(recording, NotRecovered)
    if not outages:
        return None
    outage = outages[0]

    unserved = sorted(outage.unserved, key=lambda operation: not operation.is_required)  # Required ones come first.
    worst = unserved[0]
    until_ns = outage.until_ns or outage.time
    why, evidence = _describe_outage(recording, unserved, outage.since_ns, until_ns)

    # The experiment is to blame if even a healthy system could not have served its clients.
    if advice := _tight_timeout_advice(recording) or _overload_advice(recording):
        return untested(f"{why} {advice}", *evidence)
    if worst.is_required and worst.error == "net-timeout" and _was_never_answered(recording, worst.kind):
        # No such request was ever answered, so the clients' timeout may be too short even for a healthy system.
        # The result is unknown, and marked as a possible bug.
        return as_suspected(untested(why, *evidence), recording.info.timeout_advice or timeout_advice(recording))

    suggested_s = max(1, round(TIME_FACTOR * outage.timeout_ns / NS_PER_S))
    why += f' If it needs longer, set recovery_timeout = "{suggested_s}s".'
    if not worst.is_required:
        return untested(why, *evidence)

    # An overdue finding fails the check only if the system had `needs_ns` of undisturbed time. `recovery_timeout` is
    # generous, so half of it is enough, even if a busy machine took the rest.
    # A node in `waits_for` that is still down makes the result unknown. That applies only to chaosctl's own servers.
    # If a node of the system stays down, that is the very failure that this check looks for.
    return overdue(
        why,
        *evidence,
        since_ns=outage.since_ns,
        waits_for=recording.info.server_nodes,
        needs_ns=outage.timeout_ns // 2,
        until_ns=until_ns,
    )


def _describe_outage(
    recording: Recording, unserved: list[UnservedOperation], since_ns: int, until_ns: int
) -> tuple[str, list[Evidence]]:
    """Return the reason and the evidence for operations that failed throughout the runner's wait."""
    waited_s = (until_ns - since_ns) / NS_PER_S
    symptom = _unserved_text(unserved) + _last_fault_clause(recording, until_ns)
    evidence = [
        Evidence(f"{operation.kind} through {operation.node}: {operation.error[:MAX_ERROR_CHARS]}")
        for operation in unserved[:MAX_EVIDENCE_LINES]
    ]
    return f"{symptom}, although chaosctl waited {waited_s:.1f} s with no fault active.", evidence


def _unserved_text(unserved: list[UnservedOperation]) -> str:
    """Describe the first operation, with all nodes that fail it alike: "n1, n2 did not serve write"."""
    first = unserved[0]
    alike = [other for other in unserved if other.kind == first.kind and other.is_required == first.is_required]
    nodes = ", ".join(other.node for other in alike)
    operation = f"the final {first.kind}" if first.is_final else first.kind
    return f"{nodes} did not serve {operation}"


def _last_fault_clause(recording: Recording, until_ns: int) -> str:
    """Return " after FAULT" with the last fault before a time, or "" if we cannot blame a single fault.

    We can in a *stepwise* run, which applies one fault at a time and waits for the recovery after each.
    """
    earlier = [row for row in recording.faults if row.time < until_ns]
    return f" after {earlier[-1].name}" if recording.info.is_stepwise and earlier else ""


def _was_never_answered(recording: Recording, kind: str) -> bool:
    """Return whether no operation of this kind got an answer. If the history has none, all operations count."""
    return not any(call.is_answered for call in calls_of(recording, kind) or calls_of(recording))


def _overload_advice(recording: Recording) -> str | None:
    """Return advice if a service could not keep up with its clients even before the first fault."""
    if not (recording.info.is_service and recording.faults):
        return None
    # Before time 0 the nodes are still starting, so those calls do not count.
    calls = [call for call in calls_of(recording) if 0 < call.ended_ns < recording.faults[0].time]
    timeouts = sum(call.error == "net-timeout" for call in calls)
    if timeouts <= MAX_TIMEOUT_SHARE * len(calls):
        return None
    return f"Before any fault, {timeouts} of {len(calls)} operations timed out. Reduce workload.rate."


def _tight_timeout_advice(recording: Recording) -> str | None:
    """Return advice if a usual answer takes more than half of the clients' timeout.

    The slower answers then miss the timeout, so many operations fail even without a fault.
    """
    latencies_ms = [
        (call.last.time - call.invoked.time) / NS_PER_MS for call in calls_of(recording) if call.outcome == "ok"
    ]
    if not latencies_ms:
        return None
    usual_ms = median(latencies_ms)
    timeout_ms = recording.info.timeout * 1000
    if usual_ms <= timeout_ms / 2:
        return None
    return f'An answer usually took {usual_ms:.0f} ms. Set workload.timeout = "{TIMEOUT_FACTOR * usual_ms:.0f}ms".'
