"""The check `progress`: nodes keep running, and the system serves again after the last fault.

The runner does the waiting (runner/recovery.py). If it gives up, it records the event `not_recovered`.
"""

from collections.abc import Iterator
from itertools import chain
from statistics import median
from typing import ClassVar

import msgspec

from chaosctl.checkers.answers import ignored_requests, silence
from chaosctl.checkers.check import at, count_text
from chaosctl.history.calls import calls_of
from chaosctl.history.events import runner_events
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, Unserved
from chaosctl.verdict.advice import advice_on_failures
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated

MAX_SHOWN = 6
MAX_TIMEOUT_SHARE = 0.1
MAX_ERROR_CHARS = 200


class Progress:
    """No node exits on its own, and after the last fault every node serves again within `recovery_timeout`.

    chaosctl always checks this. Each kind of operation must work again, and all final reads must be answered. In a
    simulation, a running node must also answer or refuse every request that it reads, even in a partition.
    """

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ()

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        if exits := _own_exits(recording):
            return _judge_exits(exits)
        if not recording.complete or any("bug" in event.fields for event in runner_events(recording, "exited")):
            return untested("The recording is incomplete, so this check has no result.")
        outages = (_judge_outage(recording, event) for event in runner_events(recording, "not_recovered"))
        for result in chain(_hung_restarts(recording), outages):
            return result
        calls = calls_of(recording)
        if any(call.error == "net-timeout" for call in calls) and (ignored := ignored_requests(recording)):
            return silence(recording, ignored, f"{count_text(len(ignored), 'request')}, although it was running")
        if not any(call.is_answered for call in calls):
            return untested(f"No node served any operation. {advice_on_failures(recording)}".strip())
        waited_ns = sum(event.fields["waited_ns"] for event in runner_events(recording, "recovered_late"))
        waited = f" chaosctl waited {waited_ns / 1e9:.1f} s for that." if waited_ns else ""
        return passed(f"The system served at the end.{waited}")


def _own_exits(recording: Recording) -> list[Event]:
    """Return the exits that no fault caused. If the file allows them, a node must still be able to start."""
    return [
        event
        for event in runner_events(recording, "exited")
        if event.fields.get("expected") is False
        and "bug" not in event.fields
        and not (recording.declared.tolerates_exits and _was_ready_since(recording, event))
    ]


def _was_ready_since(recording: Recording, failure: Event) -> bool:
    ready = (event for event in runner_events(recording, "ready") if event.node == failure.node)
    return any(event.fields["incarnation"] >= failure.fields["incarnation"] for event in ready)


def _judge_exits(exits: list[Event]) -> CheckResult:
    first = exits[0]
    advice = "" if first.fields.get("was_starting") else ' If nodes may exit, set system.on_exit = "restart".'
    others = (Evidence(_exit_text(event), time_ns=event.time) for event in exits[1:MAX_SHOWN])
    return violated(f"{_exit_text(first)}.{advice}", *others, exits=len(exits))


def _exit_text(event: Event) -> str:
    fields, what = event.fields, "exited on its own"
    if fields.get("was_starting"):
        what = f"could not start{' again' if fields.get('incarnation') else ''}: it exited"
    error = f": {fields['error']!r}" if fields.get("error") else ""
    return f"{event.node} {what} {at(event.time)} with status {fields.get('status')}{error}"


def _hung_restarts(recording: Recording) -> Iterator[CheckResult]:
    for event in runner_events(recording, "no-init-ok"):
        if event.fields.get("incarnation") and not _was_ready_since(recording, event):
            since_ns = max(one.time for one in runner_events(recording, "started") if one.node == event.node)
            why = f"{event.node} could not start again: init got {event.fields['why']}."
            yield overdue(why, since_ns=since_ns, waits_for=(), until_ns=recording.events[-1].time)


def _judge_outage(recording: Recording, event: Event) -> CheckResult:
    unserved = sorted(msgspec.convert(event.fields["unserved"], list[Unserved]), key=lambda one: not one.is_required)
    first, since_ns, timeout_ns = unserved[0], event.fields["since_ns"], event.fields["timeout_ns"]
    nodes = ", ".join(one.node for one in unserved if (one.kind, one.is_required) == (first.kind, first.is_required))
    what = f"{nodes} did not serve {'the final ' * first.is_final}{first.kind}"
    if recording.declared.is_stepwise and recording.faults:
        what += f" after {recording.faults[-1].name}"
    why = f"{what}, although chaosctl waited {(event.time - since_ns) / 1e9:.1f} s with no fault active."
    shown = [Evidence(f"{one.kind} through {one.node}: {one.error[:MAX_ERROR_CHARS]}") for one in unserved[:MAX_SHOWN]]
    if advice := _short_timeout(recording) or _overload(recording):
        return untested(f"{why} {advice}", *shown)
    why += f' If it needs longer, set recovery_timeout = "{max(1, round(4 * timeout_ns / 1e9))}s".'
    if not first.is_required:
        return untested(why, *shown)
    # The timeout is generous, so a busy machine may take half of it. A node that is still down is itself the finding.
    return overdue(why, *shown, since_ns=since_ns, waits_for=(), needs_ns=timeout_ns // 2, until_ns=event.time)


def _overload(recording: Recording) -> str:
    """Return advice if a service could not keep up with its clients even before the first fault."""
    if not (recording.declared.is_service and recording.faults):
        return ""
    calls = [call for call in calls_of(recording) if 0 < call.ended_ns < recording.faults[0].time]
    timeouts = sum(call.error == "net-timeout" for call in calls)
    if timeouts <= MAX_TIMEOUT_SHARE * len(calls):
        return ""
    return f"Before any fault, {timeouts} of {len(calls)} operations timed out. Reduce workload.rate."


def _short_timeout(recording: Recording) -> str:
    """Return advice if clients wait hardly longer than an answer takes: then many fail without any fault."""
    took_ms = [(call.last.time - call.invoked.time) / 1e6 for call in calls_of(recording) if call.outcome == "ok"]
    if not took_ms or (usual_ms := median(took_ms)) <= recording.declared.timeout * 1e3 / 2:
        return ""
    return f'An answer usually took {usual_ms:.0f} ms. Set workload.timeout = "{5 * usual_ms:.0f}ms".'
