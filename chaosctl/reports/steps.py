"""What a stepwise run tried: a table of its faults, with notes on those that it left out.

Each row says what the clients saw from the start of a fault until the recovery:

    fault      at      clients saw        afterwards
    crash n1   2.0 s   31 ok, 4 failed    recovered within 1.2 s

Below the table, `untested_notes` says which faults and operations the run left out, and why.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.damaged_files import damaged_nodes, failed_final_reads, nodes_that_stayed_down
from chaosctl.analysis.history.event_types.runner import (
    CallRefused,
    Exited,
    FaultLengthened,
    FileDamaged,
    NoFileDamaged,
    NotRecovered,
    NotTried,
    OutsideTraffic,
    RateChosen,
    ScenarioLearned,
    StepEnded,
    UnlabelledTraffic,
    UnreadTraffic,
)
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.leadership import leader_failures, overlaps_of, terms_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.analysis.history.steps import RecordedStep, recorded_steps
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.analysis.verdict.advice import error_text
from chaosctl.analysis.verdict.decide import skipped_checks
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.node_faults import Crash, Disk
from chaosctl.reports.fault_text import describe_damage
from chaosctl.reports.formatting import join_nonempty
from chaosctl.reports.outages import outage_text
from chaosctl.support.text import printable
from chaosctl.support.units import END_OF_TIME, NS_PER_S


class StepRow(NamedTuple):
    """One fault, and the operations that were due from its start until the system had recovered."""

    fault: str
    at: str
    effect: str
    recovery: str


CLIENT_RESULTS = ("ok", "refused", "late", "failed", "indeterminate")
"""What a client can see, in display order.

"refused" is a proper answer that says no, by a rule of the application. "late" is an answer after the timeout. A
"failed" operation had no effect, and of an "indeterminate" one the client cannot know that.
"""


MAX_LISTED_DAMAGES = 3


def step_headings(recording: Recording) -> StepRow:
    return StepRow("fault", "at", "clients saw" if recording.info.has_clients else "election", "afterwards")


def step_rows(recording: Recording) -> Iterator[StepRow]:
    """Yield a row for each step that had an effect."""
    ineffective = ineffective_faults(recording)
    return (step_row(recording, step) for step in recorded_steps(recording) if step.end.fault not in ineffective)


def step_row(recording: Recording, step: RecordedStep) -> StepRow:
    start_ns, end_ns = step.faults[0].start_ns, max(fault.end_ns for fault in step.faults)
    return StepRow(
        fault=printable(step.end.fault),
        at=f"{start_ns / NS_PER_S:.1f} s",
        effect=effect_text(recording, step.faults, step.end.time),
        recovery=_recovery_text(step.end, end_ns, _unreadable_since_ns(recording)),
    )


def effect_text(recording: Recording, faults: Sequence[FaultPeriod], until_ns: int) -> str:
    """Say what clients saw from the start of these faults until that time, and who took over."""
    calls = calls_between(recording, faults[0].start_ns, until_ns)
    results = results_text(calls) if recording.info.has_clients else ""
    down = outage_text(recording, outages_of(recording).of_faults(faults))
    return join_nonempty("; ", down and f"down {down}", results, _leaders_text(recording, faults[-1], until_ns))


def calls_between(recording: Recording, start_ns: int, until_ns: int) -> list[Call]:
    """Return the operations of this time that count for availability.

    An operation normally belongs to the time at which it was due. If it was under way when a fault began, and suffered
    from it, it counts from the start of that fault.
    """
    times_ns, calls = _calls_by_time(recording)
    return calls[bisect_left(times_ns, start_ns) : bisect_left(times_ns, until_ns)]


@cached_per_recording
def _calls_by_time(recording: Recording) -> tuple[list[int], list[Call]]:
    demand = demand_of(recording)
    calls = sorted(demand.calls, key=demand.attributed_time_ns)
    return list(map(demand.attributed_time_ns, calls)), calls


def _leaders_text(recording: Recording, fault: FaultPeriod, until_ns: int) -> str:
    """Say who took over and whether leaders overlapped. Beside the results of clients, only for a failed leader."""
    failure = next((failure for failure in leader_failures(recording) if failure.fault.row == fault.row), None)
    if recording.info.has_clients and not failure:
        return ""
    new_terms = (term for term in terms_of(recording) if fault.start_ns < term.start_ns <= until_ns)
    if successor := failure.successor if failure else next(new_terms, None):
        text = f"{successor.node} led after {max(0, successor.start_ns - fault.start_ns) / NS_PER_S:.1f} s"
    else:
        text = "no new leader"
    overlaps = [each for each in overlaps_of(recording) if fault.start_ns <= each.start_ns <= until_ns]
    dual_ns = sum(overlap.end_ns - overlap.start_ns for overlap in overlaps)
    return printable(f"{text}, two leaders for {dual_ns / NS_PER_S:.1f} s" if overlaps else text)


def _recovery_text(step_end: StepEnded, fault_end_ns: int, unreadable_ns: int) -> str:
    waited = f"{(step_end.time - fault_end_ns) / NS_PER_S:.1f} s"
    if not step_end.has_recovered:
        return f"not recovered after {waited}"
    if unreadable_ns <= step_end.time:
        return "old data stayed unreadable"
    return f"recovered within {waited}"


@cached_per_recording
def _unreadable_since_ns(recording: Recording) -> int:
    """Return since when some read failed every time until the end of the run, or END_OF_TIME if none did.

    The runner considers a system recovered once it serves new data, and goes on to the next fault. But the fault may
    have made old data unreadable for good. That shows only in the final reads, which clients make at the end of the
    run. We look back from there to find when the failures began, so that the table does not claim a recovery after
    that.
    """
    nodes = {gap.node for outage in events_of(recording, NotRecovered) for gap in outage.unserved}
    # For each request (node, operation, argument), the calls that went unanswered since it last got an answer.
    failures: defaultdict[tuple[str, str, str], list[Call]] = defaultdict(list)
    for call in calls_of(recording):
        request = call.node, call.invoked.f, repr(call.invoked.value)
        if call.is_answered:
            failures.pop(request, None)
        elif call.node in nodes:
            failures[request].append(call)

    failed_to_the_end = [calls for calls in failures.values() if calls[-1].invoked.final]
    return min((calls[0].invoked.time for calls in failed_to_the_end), default=END_OF_TIME)


def ineffective_faults(recording: Recording) -> dict[str, str]:
    """Return why faults of a stepwise run have tested nothing, by name, unless that leaves the verdict unknown."""
    info = recording.info
    reasons = {}
    for row in recording.faults if info.is_stepwise else ():
        if row.met_no_traffic:
            reasons[row.name] = "chaosctl saw no traffic between these nodes"
        elif info.has_drawn_faults and (row.phase == "never" or (row.phase == "healed" and not row.touched)):
            reasons[row.name] = row.why or "it had no effect"
    return reasons


def results_text(calls: list[Call]) -> str:
    """Count calls by their result: "31 ok, 4 failed"."""
    if not calls:
        return "no operation"
    counts = Counter(map(_client_result, calls))
    return ", ".join(f"{counts[result]} {result}" for result in CLIENT_RESULTS if counts[result])


def _client_result(call: Call) -> str:
    if not call.is_answered:
        return "failed" if call.outcome == "fail" else "indeterminate"
    if not call.is_in_time:
        return "late"
    return "ok" if call.outcome == "ok" else "refused"


# The notes below the table.


def untested_notes(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each reason why faults, operations or traffic were left out."""
    yield from _load_notes(recording)
    yield from map(printable, _damage_notes(recording))
    yield from map(printable, _sync_error_notes(recording))
    if not recording.info.has_terms:
        advice = 'If the leader tells its term, add answer = "term" to `leader`.'
        yield f"Not checked: election-safety and terms-grow, which need terms. {advice}"
    for name, why in skipped_checks(recording).items():
        yield f"Not checked: {name}. {why}"
    if lengthened := events_of(recording, FaultLengthened):
        takeover_s, length_s = lengthened[-1].takeover_ns / NS_PER_S, lengthened[-1].length_ns / NS_PER_S
        why = f"A takeover took {takeover_s:.1f} s" if takeover_s else "No step measures a takeover"
        yield f"{why}, so chaosctl made faults last up to {length_s:.1f} s, long enough to be noticed."
    faults_by_reason: defaultdict[str, list[str]] = defaultdict(list)
    for name, why in ineffective_faults(recording).items():
        faults_by_reason[why].append(name)
    for event in events_of(recording, NotTried):
        faults_by_reason[event.why].append(event.fault)
    for why, faults in faults_by_reason.items():
        yield printable(f"Not tried: {', '.join(faults)} ({why.removesuffix('.')}).")

    for traffic in events_of(recording, UnlabelledTraffic):
        yield printable(f"Not seen: {traffic.why}")
    yield from (printable(event.why) for event in events_of(recording, CallRefused, OutsideTraffic, UnreadTraffic))
    if steps := events_of(recording, StepEnded):
        # Clients hold back an operation such as dequeue during faults, so that the queue has a backlog.
        for operation in steps[0].held_back:
            note = f"Not tried: {operation} during faults. Availability there is that of the other operations."
            yield printable(note)


def _damage_notes(recording: Recording) -> Iterator[str]:
    """Yield which files were damaged, and whether their nodes served afterwards, which they need not."""
    for node in sorted(damaged_nodes(recording)):
        damages = [event for event in events_of(recording, FileDamaged) if event.node == node]
        text = f"Damaged: {'; '.join(map(describe_damage, damages[:MAX_LISTED_DAMAGES]))}"
        text += f"; and {len(damages) - MAX_LISTED_DAMAGES} more." if len(damages) > MAX_LISTED_DAMAGES else "."
        if not recording.complete:
            yield text
        elif node in nodes_that_stayed_down(recording):
            exits = [each for each in events_of(recording, Exited) if each.node == node and each.time > damages[0].time]
            cause = next((f": {each.error}" for each in reversed(exits) if each.error), ".")
            yield f"{text} {node} stayed down, which is allowed{cause}"
        elif failed := failed_final_reads(recording, node):
            yield f"{text} {node} did not serve every final read, which is allowed ({error_text(failed[-1])})."
        else:
            yield f"{text} {node} was up at the end."
    spared = {event.node for event in events_of(recording, NoFileDamaged) if event.reason == "no-minority"}
    if spared:
        yield f"Not tried: damage to a file of {', '.join(sorted(spared))} (only a minority may be damaged in a run)."


def _sync_error_notes(recording: Recording) -> Iterator[str]:
    """Yield a note if no power cut could show that a real program has ignored a failed sync."""
    faults = Phases.of(recording).faults if recording.info.subject_kind == "service" else []
    errors = [each for each in faults if isinstance(each.row.fault, Disk) and each.row.fault.mode == "fsync-error"]
    cuts = [each for each in faults if isinstance(each.row.fault, Crash) and each.row.fault.disk == POWER_CUT]
    is_tried = any(
        error.start_ns <= cut.start_ns <= error.end_ns and set(error.row.targets) & set(cut.row.targets)
        for error in errors
        for cut in cuts
    )
    if errors and not is_tried:
        yield (
            f"Not tried: a power cut during {errors[0].row.name}, which shows whether a failed sync was ignored. "
            f'Add a crash with disk = "{POWER_CUT}" and the same `target`'
            + (" and `at`." if recording.info.is_stepwise else ", before that fault ends.")
        )


def _load_notes(recording: Recording) -> Iterator[str]:
    has_scenario = bool(events_of(recording, ScenarioLearned))
    for chosen in events_of(recording, RateChosen):
        unit = "iterations of the scenario" if has_scenario else "operations"
        yield f"From the warm-up, chaosctl chose workload.rate = {chosen.rate:g} ({unit} per second)."
    if has_scenario:
        yield "Not checked: the data and effects of the scenario. To find lost or doubled work, use `chaosctl explore`."
