"""The check `progress`: nodes keep running, and the system serves again after the last fault.

The runner waits for the recovery, and records `NotRecovered` if it gives up. This check decides whether the system or
the experiment is to blame.

A node *serves* a kind of operation if such requests get an answer. That kind is *required* if the run shows that a
healthy system serves it. A *server* is a database or broker that chaosctl starts for the application.

For example, n1 serves writes until its database restarts, and never reconnects. That fails the check. But if the
service was overloaded even before the fault, the result is unknown.
"""

from statistics import median
from typing import ClassVar

from chaosctl.checkers.answers import silence_in_simulation
from chaosctl.checkers.check import timed_evidence
from chaosctl.errors import OWN_ERROR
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
from chaosctl.history.records import Unserved
from chaosctl.verdict.advice import advice_on_failures, timeout_advice
from chaosctl.verdict.liveness import suspected
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated

MAX_EVIDENCE_LINES = 6
MAX_ERROR_CHARS = 200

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
        if failures := [event for event in exits if _is_failure(recording, event)]:
            return _lost_server(recording) or _judge_exits(failures)
        if not recording.complete or any(event.bug is not None for event in exits):
            return untested("The recording is incomplete, so this check has no result.")
        if finding := _lost_server(recording) or _hung_restart(recording) or _outage(recording):
            return finding

        calls = calls_of(recording)
        has_timeouts = any(call.error == "net-timeout" for call in calls)
        if has_timeouts and (silence := silence_in_simulation(recording)):
            return silence
        if not any(call.is_answered for call in calls):
            return untested(f"No node served any operation. {advice_on_failures(recording)}".strip())
        waited_ns = sum(event.waited_ns for event in events_of(recording, RecoveredLate))
        waited = f" chaosctl waited {waited_ns / 1e9:.1f} s for that." if waited_ns else ""
        return passed(f"The system served at the end.{waited}")


def _lost_server(recording: Recording) -> CheckResult | None:
    """Report a server that failed to start and never came back. The application is not to blame for what follows."""
    exits = [event for event in events_of(recording, Exited) if event.was_starting]
    for event in (*exits, *events_of(recording, NoInitOk)):
        if event.node in recording.info.server_nodes and not _became_ready(recording, event):
            advice = "See its stderr.log, or raise its start_timeout."
            return untested(f"chaosctl could not start the server {event.node} again. {advice}")
    return None


def _is_failure(recording: Recording, event: Exited) -> bool:
    """Return whether an exit counts against the system. If nodes may exit, they must still be able to start."""
    if event.expected or event.bug is not None:
        return False
    return not (recording.info.tolerates_exits and _became_ready(recording, event))


def _became_ready(recording: Recording, event: RunnerEvent) -> bool:
    """Return whether the incarnation of this event, or a later one, answered `init`."""
    return any(
        ready.node == event.node and ready.incarnation >= event.incarnation for ready in events_of(recording, Ready)
    )


def _judge_exits(exits: list[Exited]) -> CheckResult:
    first, *others = exits[:MAX_EVIDENCE_LINES]
    needs_fix = first.was_starting or first.error.startswith(OWN_ERROR)
    advice = "" if needs_fix else ' If nodes may exit, set system.on_exit = "restart".'
    evidence = (_exit_evidence(event) for event in others)
    return violated(f"{_exit_evidence(first).text}.{advice}", *evidence, exits=len(exits))


def _exit_evidence(event: Exited) -> Evidence:
    again = " again" if event.incarnation else ""
    what = f"could not start{again}: it exited" if event.was_starting else "exited on its own"
    error = f": {event.error!r}" if event.error else ""
    return timed_evidence(f"{event.node} {what}", event.time, f" with status {event.status}{error}")


def _hung_restart(recording: Recording) -> CheckResult | None:
    for event in events_of(recording, NoInitOk):
        if event.incarnation > 0 and not _became_ready(recording, event):
            since_ns = max(start.time for start in events_of(recording, Started) if start.node == event.node)
            why = f"{event.node} could not start again: init got {event.why}."
            return overdue(why, since_ns=since_ns, waits_for=(), until_ns=last_event_ns(recording))
    return None


def _outage(recording: Recording) -> CheckResult | None:
    """Report the operations that still failed when the runner gave up waiting."""
    if not (outages := events_of(recording, NotRecovered)):
        return None
    outage = outages[0]
    unserved = sorted(outage.unserved, key=lambda operation: not operation.is_required)
    worst = unserved[0]
    until_ns = outage.until_ns or outage.time
    waited_s = (until_ns - outage.since_ns) / 1e9
    what = _unserved_text(unserved) + _step_text(recording, until_ns)
    why = f"{what}, although chaosctl waited {waited_s:.1f} s with no fault active."
    evidence = [
        Evidence(f"{operation.kind} through {operation.node}: {operation.error[:MAX_ERROR_CHARS]}")
        for operation in unserved[:MAX_EVIDENCE_LINES]
    ]

    if advice := _timeout_advice(recording) or _overload_advice(recording):
        return untested(f"{why} {advice}", *evidence)
    if worst.is_required and worst.error == "net-timeout" and _was_never_answered(recording, worst.kind):
        # Nothing shows that clients wait long enough even for a healthy system.
        return suspected(untested(why, *evidence), recording.info.timeout_advice or timeout_advice(recording))

    suggested_s = max(1, round(4 * outage.timeout_ns / 1e9))
    why += f' If it needs longer, set recovery_timeout = "{suggested_s}s".'
    if not worst.is_required:
        return untested(why, *evidence)
    # The timeout is generous, so a busy machine may take half of it. A node that is still down is itself the finding,
    # unless it is one of chaosctl's own servers.
    return overdue(
        why,
        *evidence,
        since_ns=outage.since_ns,
        waits_for=recording.info.server_nodes,
        needs_ns=outage.timeout_ns // 2,
        until_ns=until_ns,
    )


def _unserved_text(unserved: list[Unserved]) -> str:
    """Describe the first operation, with all nodes that fail it alike: "n1, n2 did not serve write"."""
    first = unserved[0]
    alike = [other for other in unserved if other.kind == first.kind and other.is_required == first.is_required]
    nodes = ", ".join(other.node for other in alike)
    operation = f"the final {first.kind}" if first.is_final else first.kind
    return f"{nodes} did not serve {operation}"


def _step_text(recording: Recording, until_ns: int) -> str:
    """Name the last fault before a time, in a run that applies its faults one after the other."""
    earlier = [row for row in recording.faults if row.time < until_ns]
    return f" after {earlier[-1].name}" if recording.info.is_stepwise and earlier else ""


def _was_never_answered(recording: Recording, kind: str) -> bool:
    """Return whether no operation of this kind got an answer. If the history has none, all operations count."""
    return not any(call.is_answered for call in calls_of(recording, kind) or calls_of(recording))


def _overload_advice(recording: Recording) -> str:
    """Return advice if a service could not keep up with its clients even before the first fault."""
    if not (recording.info.is_service and recording.faults):
        return ""
    calls = [call for call in calls_of(recording) if 0 < call.ended_ns < recording.faults[0].time]
    timeouts = sum(call.error == "net-timeout" for call in calls)
    if timeouts <= MAX_TIMEOUT_SHARE * len(calls):
        return ""
    return f"Before any fault, {timeouts} of {len(calls)} operations timed out. Reduce workload.rate."


def _timeout_advice(recording: Recording) -> str:
    """Return advice if clients wait hardly longer than an answer takes. Then many operations fail without a fault."""
    took_ms = [(call.last.time - call.invoked.time) / 1e6 for call in calls_of(recording) if call.outcome == "ok"]
    if not took_ms:
        return ""
    usual_ms = median(took_ms)
    if usual_ms <= recording.info.timeout * 1e3 / 2:
        return ""
    return f'An answer usually took {usual_ms:.0f} ms. Set workload.timeout = "{5 * usual_ms:.0f}ms".'
