"""Decides whether the nodes had enough undisturbed time for an overdue finding.

A finding is *overdue* if something that must happen in the end, such as an election, has not happened yet.
A finite run cannot show that something never happens, only that it took longer than the system may need. The time
counts from the real end of the last fault, without the measured delays of the machine. If it was enough, the check
fails. Otherwise it is unknown and *suspected*, and its reason names the change that gives a verdict.
"""

import math
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.history.downtimes import down_at, downtimes_of
from chaosctl.history.event_types.runner import ServerExited, ServerKilled, ServerStarted
from chaosctl.history.events import events_of
from chaosctl.history.findings import Overdue
from chaosctl.history.phases import occurrences
from chaosctl.history.recording import Recording
from chaosctl.verdict.machine import busy_machine, lost_ns, rate_not_kept
from chaosctl.verdict.result import CheckResult, Verdict

MIN_TIME_SHARE = 0.75
"""This share of a time limit is enough. Limits are generous, and nodes use a part of the grace period to restart."""

MIN_DELAY_SHARE = 0.05
"""The timeouts of your own system are unknown. A delay counts there if it takes this share of the time limit."""

RESTART_NS = 1_000_000_000
"""The time that advice allows for a node to start."""


def decide_overdue(result: CheckResult, recording: Recording) -> CheckResult:
    """Return an overdue result as failed or as suspected, and any other result unchanged.

    If the run was too short, the result has `more_time_s`, which `with_time_advice` puts into words.
    """
    info = recording.info
    finding = result.overdue
    if finding is None:
        return result
    until_ns = info.end_ns if finding.until_ns is None else finding.until_ns
    if advice := short_timeouts(recording):
        return suspected(result, advice)

    recovery_ns = round(info.recovery * 1e9)
    allowed_ns = recovery_ns if finding.needs_ns is None else finding.needs_ns
    down = down_at(recording, until_ns).intersection(finding.waits_for) | _servers_down(recording)
    if down:
        verb = "was" if len(down) == 1 else "were"
        reason = f"{', '.join(sorted(down))} {verb} down at the end."
        missing_ns = RESTART_NS + max(allowed_ns, recovery_ns)
        return _ended_early(result, reason, _more_time(recording, until_ns, missing_ns))

    healed_ns = max(_fault_ends_ns(recording, finding, until_ns), default=0)
    limits = [_TimeLimit(max(healed_ns, finding.since_ns), allowed_ns)]
    if healed_ns:
        limits.append(_TimeLimit(healed_ns, recovery_ns))
    return _apply_time_limits(result, recording, limits, until_ns)


def suspected(result: CheckResult, reason: str) -> CheckResult:
    """Return a finding as unknown: it may be a bug, but `reason` can explain it too."""
    return replace(result, valid=Verdict.UNKNOWN, why=f"{result.why} {reason}", is_suspected=True)


def suspected_on_busy_machine(result: CheckResult, recording: Recording) -> CheckResult:
    """Return a finding as suspected, because the delays of the machine can explain it."""
    busy = busy_machine(recording)
    return replace(suspected(result, busy), disturbance=busy)


def with_time_advice(result: CheckResult, more_time_s: Mapping[str, float]) -> CheckResult:
    """Append the advice to set these times, if the run was too short for this result."""
    return replace(result, why=f"{result.why} {time_advice(more_time_s)}") if result.more_time_s else result


def time_needed_s(results: Iterable[CheckResult]) -> dict[str, float]:
    """Return the values of `grace` and `settle` that give all suspected results enough time."""
    needed: dict[str, float] = {}
    for result in results:
        for key, seconds in result.more_time_s.items():
            needed[key] = max(seconds, needed.get(key, seconds))
    return dict(sorted(needed.items()))


def time_advice(more_time_s: Mapping[str, float]) -> str:
    """Return a sentence such as `Set grace = "2s".`."""
    settings = [f'{key} = "{seconds:g}s"' for key, seconds in more_time_s.items()]
    return f"Set {' and '.join(settings)}."


def short_timeouts(recording: Recording) -> str:
    """Return which timeouts are too short for this network and these disks, and what to do; empty if none is."""
    info = recording.info
    return info.timeout_advice if info.short_timeouts else ""


class _TimeLimit(NamedTuple):
    """The system may take `needs_ns`, counted from `start_ns`."""

    start_ns: int
    needs_ns: int


def _apply_time_limits(
    result: CheckResult, recording: Recording, limits: list[_TimeLimit], until_ns: int
) -> CheckResult:
    """Return the result as suspected, unless the nodes had enough undisturbed time for every limit."""
    # The limit that ends last comes first, so that the advice covers all of them.
    for start_ns, needs_ns in sorted(limits, key=lambda limit: limit.start_ns + limit.needs_ns, reverse=True):
        had_ns = until_ns - start_ns
        if had_ns < MIN_TIME_SHARE * needs_ns:
            more_time = _more_time(recording, until_ns, needs_ns - had_ns)
            reason = f"The system may need {needs_ns / 1e9:.3g} s, but it had only {max(0, had_ns) / 1e9:.3g} s."
            return _ended_early(result, reason, more_time)
        # If chaosctl itself falls behind, short delays add up: it carries each request several times.
        min_delay_ns = 0 if recording.info.pattern or rate_not_kept(recording) else MIN_DELAY_SHARE * needs_ns
        undisturbed_ns = had_ns - lost_ns(recording, start_ns, until_ns, min_delay_ns)
        if undisturbed_ns < MIN_TIME_SHARE * needs_ns:
            return suspected_on_busy_machine(result, recording)
    return result


def _ended_early(result: CheckResult, reason: str, more_time_s: dict[str, float]) -> CheckResult:
    return replace(suspected(result, reason), more_time_s=more_time_s)


def _more_time(recording: Recording, until_ns: int, missing_ns: int) -> dict[str, float]:
    """Return the period to extend, with its new length in seconds. Final reads need time without new writes."""
    info = recording.info
    if until_ns > info.end_ns:
        settle_ns = until_ns - info.end_ns + missing_ns
        return {"settle": math.ceil(settle_ns / 1e9)}
    grace_ns = info.end_ns - info.load_end_ns + missing_ns
    return {"grace": math.ceil(max(info.recovery, grace_ns / 1e9))}


def _fault_ends_ns(recording: Recording, finding: Overdue, until_ns: int) -> Iterator[int]:
    """Yield when each fault really ended. A stalled task and a restart outlast the fault that caused them."""
    stalls = {row.occurrence: row.details["stall_ns"] for row in recording.faults if "stall_ns" in row.details}
    for fault in occurrences(recording, recording.info.load_end_ns):
        if fault.start_ns <= until_ns:  # Trials go on after an outage.
            yield max(fault.end_ns, fault.start_ns + stalls.get(fault.row.occurrence, 0))

    restarts_ns = [event.time for event in events_of(recording, ServerStarted)]
    for node in finding.waits_for:
        restarts_ns += [downtime.ready_ns for downtime in downtimes_of(recording).get(node, ())]
    yield from (time_ns for time_ns in restarts_ns if 0 < time_ns <= until_ns)


def _servers_down(recording: Recording) -> set[str]:
    """Return the database servers and message brokers that were down at the end. Any node may wait for them."""
    events = events_of(recording, ServerStarted, ServerKilled, ServerExited)
    last = {event.server: event for event in events if event.time <= recording.info.end_ns}
    return {server for server, event in last.items() if not isinstance(event, ServerStarted)}
