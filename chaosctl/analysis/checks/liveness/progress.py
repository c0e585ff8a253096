"""The check `progress`: nodes keep running, and the system serves again after the last fault.

Other checks look for wrong answers, which a dead system never gives. This one fails, for example, in these runs:

    n1 exits with status 1, although no fault killed it
    n1 restarts after a crash, and hangs before it answers `init`, the first message to every node
    n1 serves writes until its database restarts, and never reconnects
    a worker takes no job until chaosctl restarts it, or keeps exiting with an error
    a simulated n1 reads a request, and neither answers nor refuses it (see `ignored_requests`)

After the last fault, the runner waits up to `recovery_timeout` for every node to serve again. If it gives up, it
records the event `NotRecovered`. The system or the experiment may be to blame for such an *outage*. Say that writes
through n1 still time out then:

    the rest of the run shows                       result
    answers usually took over half the timeout      unknown: raise the timeout
    many requests timed out before any fault        unknown: lower the rate
    no sign that a healthy system serves writes     unknown
    no write ever got an answer                     unknown, and marked as a possible bug
    few attempts on a network that loses messages   unknown, and marked as a possible bug
    none of these                                   overdue: it fails if the system had enough time to recover
"""

from statistics import median

from chaosctl.analysis.checks.evidence import timed_evidence
from chaosctl.analysis.checks.liveness.ignored_requests import ignored_in_simulation, report_ignored_requests
from chaosctl.analysis.history.calls import calls_of
from chaosctl.analysis.history.event_types.runner import (
    Exited,
    NoInitOk,
    NotRecovered,
    ProgramsRestarted,
    Ready,
    RecoveredLate,
    RunnerEvent,
    Started,
    UnservedOperation,
)
from chaosctl.analysis.history.events import events_of, last_event_ns
from chaosctl.analysis.history.phases import Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import (
    EXTENSION_FACTOR,
    MAX_ERROR_CHARS,
    SLOW_SYSTEM_HEADROOM,
    load_key,
    timeout_advice,
    too_few_answers,
)
from chaosctl.analysis.verdict.liveness import as_suspected
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated
from chaosctl.support.errors import USER_ERROR_PREFIX
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MAX_SHOWN_EXITS = 6
MAX_SHOWN_OPERATIONS = 6

MIN_LOSSY_ATTEMPTS = 30
"""On a network that always loses messages, fewer attempts in a row may all fail by chance."""

MAX_TIMEOUT_SHARE = 0.1
"""If a larger share of operations times out before the first fault, the service is overloaded."""


class Progress:
    """No node exits on its own, and after the last fault every node serves again within `recovery_timeout`.

    chaosctl always checks this. Each kind of operation must work again, for every key, and all final reads must be
    answered. A program must not be stuck until restarted, or keep exiting with an error. In a simulation, a running
    node must also answer or refuse every request that it reads, even in a partition.
    """

    rank = Rank.PROGRESS
    needs = ()

    def judge(self, recording: Recording) -> CheckResult:
        # A failed exit is certain even in an incomplete recording.
        if _is_incomplete(recording) and not _failed_exits(recording):
            return untested("The recording is incomplete, so this check has no result.")

        # Causes come before their effects: a dead database makes a node exit, and a node that exits does not serve.
        for find in (_find_dead_server, _find_failed_exit, _find_hung_restart, _find_outage, _find_silent_node):
            if finding := find(recording):
                return finding

        if not any(call.is_answered for call in calls_of(recording)):
            return too_few_answers(recording, "No node served any operation.")
        waited_ns = sum(event.waited_ns for event in events_of(recording, RecoveredLate))
        wait_remark = f" chaosctl waited {waited_ns / NS_PER_S:.1f} s for that." if waited_ns else ""
        return passed(f"The system served at the end.{wait_remark}")


def _is_incomplete(recording: Recording) -> bool:
    """Return whether the run was cut short, or one of chaosctl's built-in patterns raised an exception."""
    return not recording.complete or any(event.bug is not None for event in events_of(recording, Exited))


def _find_dead_server(recording: Recording) -> CheckResult | None:
    """Find a database or broker that chaosctl could not restart. It is not under test, so the result is unknown."""
    exits_during_start = [event for event in events_of(recording, Exited) if event.was_starting]
    for failed_start in (*exits_during_start, *events_of(recording, NoInitOk)):
        if failed_start.node in recording.info.server_nodes and not _became_ready(recording, failed_start):
            advice = "See its stderr.log, or raise its start_timeout."
            return untested(f"chaosctl could not start the server {failed_start.node} again. {advice}")
    return None


def _find_failed_exit(recording: Recording) -> CheckResult | None:
    """Find nodes that exited on their own. The first exit is the reason, and the others are evidence."""
    exits = _failed_exits(recording)
    if not exits:
        return None
    first, *others = exits[:MAX_SHOWN_EXITS]
    why = f"{_exit_evidence(first).text}."
    restart_may_help = not first.was_starting and not first.error.startswith(USER_ERROR_PREFIX)
    if restart_may_help:
        why += ' If nodes may exit, set system.on_exit = "restart".'
    return violated(why, *map(_exit_evidence, others), exits=len(exits))


def _find_hung_restart(recording: Recording) -> CheckResult | None:
    """Find a restarted node that never answered `init`."""
    for event in events_of(recording, NoInitOk):
        if event.incarnation > 0 and not _became_ready(recording, event):
            since_ns = max(start.time for start in events_of(recording, Started) if start.node == event.node)
            why = f"{event.node} could not start again: init got {event.why}."
            return overdue(why, since_ns=since_ns, waits_for=(), until_ns=last_event_ns(recording))
    return None


def _find_silent_node(recording: Recording) -> CheckResult | None:
    """Find a simulated node that was running, but never answered a request."""
    # An ignored request makes its client time out. Without a timeout, we need not search the message log.
    has_timeouts = any(call.error == "net-timeout" for call in calls_of(recording))
    if not recording.info.is_simulated or not has_timeouts:
        return None
    ignored = ignored_in_simulation(recording)
    return report_ignored_requests(recording, ignored, although="it was running") if ignored else None


def _failed_exits(recording: Recording) -> list[Exited]:
    """Return the exits that count against the system. If nodes may exit, they must still be able to start."""
    unexpected = [event for event in events_of(recording, Exited) if not event.expected and event.bug is None]
    if recording.info.tolerates_exits:
        return [event for event in unexpected if not _became_ready(recording, event)]
    return unexpected


def _became_ready(recording: Recording, event: RunnerEvent) -> bool:
    """Return whether the process of this event, or a later one of its node, answered `init`."""
    return any(
        ready.node == event.node and ready.incarnation >= event.incarnation for ready in events_of(recording, Ready)
    )


def _exit_evidence(event: Exited) -> Evidence:
    again = " again" if event.incarnation > 0 else ""
    how_it_ended = f"could not start{again}: it exited" if event.was_starting else "exited on its own"
    error = f": {event.error!r}" if event.error else ""
    return timed_evidence(f"{event.node} {how_it_ended}", event.time, f" with status {event.status}{error}")


# An outage that does not end.


def _find_outage(recording: Recording) -> CheckResult | None:
    """Judge the operations that still failed when the runner gave up waiting. Return None if the system recovered."""
    outages = events_of(recording, NotRecovered)
    if not outages:
        return None
    outage = outages[0]
    unserved = sorted(outage.unserved, key=lambda operation: not operation.is_required)
    worst = unserved[0]
    symptom = _outage_text(recording, outage, worst)
    evidence = [
        Evidence(f"{operation.kind} through {operation.node}: {operation.error[:MAX_ERROR_CHARS]}")
        for operation in unserved[:MAX_SHOWN_OPERATIONS]
    ]

    if advice := _tight_timeout_advice(recording) or _overload_advice(recording):
        return untested(f"{symptom} {advice}", *evidence)
    if not worst.is_required:
        return untested(f"{symptom} {_longer_wait_advice(outage)}", *evidence)
    if _always_timed_out(recording, worst):
        return as_suspected(untested(symptom, *evidence), recording.info.timeout_advice or timeout_advice(recording))
    if _may_have_lost_each_attempt(recording, outage, worst):
        advice = f"The network may have lost each attempt. {_longer_wait_advice(outage)}"
        return as_suspected(untested(symptom, *evidence), advice)

    return overdue(
        f"{symptom} {_longer_wait_advice(outage)}" if worst.symptom == "fails" else symptom,
        *evidence,
        since_ns=outage.since_ns,
        until_ns=outage.until_ns,
        # A database or broker that is still down excuses the system. One of its own nodes does not.
        waits_for=recording.info.server_nodes,
        # `recovery_timeout` is generous, so half of it is enough, even if a busy machine took the rest.
        needs_ns=outage.timeout_ns // 2,
    )


# Signs that even a healthy system could not have served the clients.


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
    return (
        f'An answer usually took {usual_ms:.0f} ms. Set workload.timeout = "{SLOW_SYSTEM_HEADROOM * usual_ms:.0f}ms".'
    )


def _overload_advice(recording: Recording) -> str | None:
    """Return advice if the system could not keep up with its clients even before the first fault.

    This is only for a system whose messages chaosctl does not see. There, a queued request looks like an ignored one.
    """
    faults_start_ns = Phases.of(recording).faults_start_ns
    if recording.info.sees_messages or faults_start_ns is None:
        return None
    # Before time 0 the nodes are still starting, so those calls do not count.
    calls = [call for call in calls_of(recording) if 0 < call.ended_ns < faults_start_ns]
    timeouts = sum(call.error == "net-timeout" for call in calls)
    if timeouts <= MAX_TIMEOUT_SHARE * len(calls):
        return None
    return f"Before any fault, {timeouts} of {len(calls)} operations timed out. Reduce {load_key(recording)}."


def _always_timed_out(recording: Recording, operation: UnservedOperation) -> bool:
    """Return whether it timed out, and no call of its kind got an answer. If the history has none, all calls count."""
    calls = calls_of(recording, operation.kind) or calls_of(recording)
    return operation.error == "net-timeout" and not any(call.is_answered for call in calls)


def _may_have_lost_each_attempt(recording: Recording, outage: NotRecovered, operation: UnservedOperation) -> bool:
    """Each lost attempt costs a whole timeout, so a few unlucky ones can fill the wait."""
    info = recording.info
    had_few_attempts = outage.until_ns - outage.since_ns < MIN_LOSSY_ATTEMPTS * info.timeout * NS_PER_S
    return operation.error == "net-timeout" and info.is_lossy and not info.repairs_loss and had_few_attempts


# Wording.


def _outage_text(recording: Recording, outage: NotRecovered, worst: UnservedOperation) -> str:
    """Describe the worst operation, with all nodes that fail it alike: "n1, n2 did not serve write, although ..."."""
    alike = [other for other in outage.unserved if other.kind == worst.kind and other.is_required == worst.is_required]
    nodes = ", ".join(dict.fromkeys(other.node for other in alike if other.key == worst.key))
    operation_name = f"the final {worst.kind}" if worst.is_final else worst.kind
    text = {
        "fails": f"{nodes} did not serve {operation_name}" + (f" for key {worst.key}" if worst.key else ""),
        "refuses": f"{nodes} refused every {worst.kind}",
        "exits": f"{nodes} kept exiting with an error",
    }[worst.symptom]

    # A stepwise run applies one fault at a time and waits for the recovery after each, so we know which one it was.
    earlier_faults = [fault.row for fault in Phases.of(recording).faults if fault.start_ns < outage.until_ns]
    if recording.info.is_stepwise and earlier_faults:
        text += f" after {earlier_faults[-1].name}"

    waited_s = (outage.until_ns - outage.since_ns) / NS_PER_S
    text += f", although chaosctl waited {waited_s:.1f} s with no fault active."
    if outage.was_stuck:
        return f"{text} It was stuck until restarted."
    was_restarted = any(event.time >= outage.until_ns for event in events_of(recording, ProgramsRestarted))
    return f"{text} A restart did not help." if was_restarted else text


def _longer_wait_advice(outage: NotRecovered) -> str:
    suggested_s = max(1, round(EXTENSION_FACTOR * outage.timeout_ns / NS_PER_S))
    return f'If it needs longer, set recovery_timeout = "{suggested_s}s".'
